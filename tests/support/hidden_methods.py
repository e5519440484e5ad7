"""The released methods that have no underscore, although ``:meta private:`` hides them from the Python API."""

from typing import Final

_BY_CLASS: Final = {
    "node.Consensus": (
        "check_removal", "database", "history", "index", "serve_log_if_unchanged", "take_folder_lock",
        "until_applied",
    ),
    "raft_over_libp2p.Changes": ("add", "including_replay"),
    "raft_over_libp2p.OpLog": ("open_persistent",),
    "raft_over_libp2p.Raft": (
        "apply_chosen", "has_partial_state", "judge_conditions_by", "may_apply_soon", "observed",
        "propose_if", "replay", "send_commit_promptly",
    ),
}  # fmt: skip
HIDDEN_METHODS: Final = frozenset(
    f"{owner}.{name}" for owner, names in _BY_CLASS.items() for name in names
)
"""Those of release 0.7. A program can call them, so they stay. Add none."""
