"""What the daemon does, and tells its operator, when a member has lost its Raft folder."""

from contextlib import suppress
from pathlib import Path

from node.config import NodeConfig
from node.config.file_status import exists
from node.errors import FolderError
from node.maintenance.folder_setup import is_fresh_for
from node.maintenance.raft_folder import has_files
from node.manual_pages import page_path
from node.swarm.addresses import Peerstore
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.storage.data_folder import RESCUED_SUFFIX


def member_file_of(config: NodeConfig, own: str) -> MemberFile:
    """Return the member file of the peer ``own``, with the commands that return it to its cluster."""
    is_joining = bool(config.join_multiaddrs or config.founders)
    if config.is_bootstrapped:
        no_peers = " CLUSTER_RAFT_INITPEERSET=" if config.init_peerset else ""
        then = (
            f"Then start this peer once with `CLUSTER_RAFTNODE_BOOTSTRAP=false{no_peers} raft-node daemon` "
            "(or after `raft-node init --force --wait`, which resets its settings), and add it with "
            "`raft-node peers add`."
        )
    elif is_joining:
        then = "This peer then joins again by itself."
    else:
        then = "Then add it again with `raft-node peers add`."
    if not is_joining:
        then += " Among Go peers only, use `raft-node init --force --join ADDRESS` instead."
    return MemberFile(
        str(config.folder.member_file),
        advice=f"To continue, run `raft-node peers rm {own}` on a member. {then} If the other voters are "
        "no majority, run `raft-node recover-cluster` on them instead of `peers rm`.",
        refounding_advice="Stop the one with the wrong list, correct its init_peerset and peerstore, run "
        "`raft-node state cleanup --forget-cluster`, and start it",
        fork_advice=_fork_advice(config, own),
        old_copy_advice=_old_copy_advice(config, own),
        program_checks_peers=True,
        is_joining=is_joining and not config.is_bootstrapped,
    )


def _steps_to_return(config: NodeConfig, own: str) -> str:
    command = config.folder.command
    bootstrap = f"{command('daemon --bootstrap ADDRESS')}    # the address of that member"
    return (
        f"  raft-node peers rm {own}    # on a running member\n"
        f"  {command('daemon') if config.founders else bootstrap}\n"
    )


def _without_majority() -> str:
    return (
        "If the running voters are no majority, recover them instead of `peers rm`: "
        f"see {page_path('docs/guide/recover.md')}"
    )


def _fork_advice(config: NodeConfig, own: str) -> str:
    command = config.folder.command
    return (
        "Its content stays pinned. To bring this peer and its pins back:\n"
        f"  {command('state export -f pins.json')}\n"
        f"  {command('state cleanup')}\n"
        f"{_steps_to_return(config, own)}"
        "  raft-node pin import pins.json    # on any member; --dry-run shows the changes first\n"
        f"{_without_majority()}"
    )


def _old_copy_advice(config: NodeConfig, own: str) -> str:
    command = config.folder.command
    return (
        "Otherwise, to return this peer to the other members:\n"
        f"  {command('state cleanup')}\n"
        f"{_steps_to_return(config, own)}"
        f"{_without_majority()}\n"
        "If no other member is left, go on with the pins of the copy. Later content stays as leftovers:\n"
        f"  {command('state export -f pins.json')}\n"
        f"  {command('state import pins.json')}"
    )


def had_logged_address(config: NodeConfig, own: str, stored: Peerstore) -> bool:
    """Tell whether the peer ``own`` took its address in ``stored`` from the log of a cluster.

    Configuration tools write such an address, too. But only a peer that has run has a record of pins.
    """
    records = (config.folder.ipfs_pins, config.folder.store_pins)
    return own in stored.addresses and any(exists(record) for record in records)


def proof_of_membership(config: NodeConfig, own: str) -> Path | None:
    """Return the file that shows that the peer ``own`` was a member.

    Release 0.2 wrote no member file, so the peerstore counts too.
    """
    if exists(config.folder.member_file):
        return config.folder.member_file
    peerstore = config.cluster.peerstore
    return peerstore if had_logged_address(config, own, Peerstore.read(peerstore)) else None


def seems_restored(config: NodeConfig) -> bool:
    """Tell whether a founder without a log would have only its key and settings, as from a backup.

    Every ``init`` writes a peerstore, even an empty one, so that file tells a first start from a restored
    one. Go's settings are exempt, because charts and tools for Go provide just the two files.
    """
    has_peerstore = exists(config.folder.peerstore) or exists(config.cluster.peerstore)
    return config.is_bootstrapped and not has_peerstore and config.folder.has_own_settings()


def check_not_restored(config: NodeConfig, own: str) -> None:
    """Raise ``FolderError`` if the peer ``own`` :func:`seems_restored`, and would found a second cluster."""
    folder, data = config.folder, config.data_folder
    if not seems_restored(config) or (exists(data) and not is_fresh_for(own, data)):
        return
    # With this file, the peer founds no cluster even if an attempt to join leaves a peerstore.
    with suppress(OSError):
        folder.member_file.touch(0o600)
    raise FolderError(
        f"{folder.path} has no Raft log, and lacks the file peerstore that `raft-node init` writes. So "
        "this peer seems to be restored from its key and settings, and would found a second cluster. "
        "To return it to its cluster:\n"
        f"{_steps_to_return(config, own)}"
        f"{_without_majority()}\n"
        "If the peer is new, or its cluster is gone for good, use `raft-node snapshot restore FILE`, or "
        "let it found an empty cluster:\n"
        f"  {folder.command('state cleanup --forget-cluster')}"
    )


def check_for_loss(config: NodeConfig, own: str, stored: Peerstore) -> None:
    """Notice that the peer has no Raft data, although the log once had its address.

    Release 0.2 wrote no ``raft.member``, so only the address shows that its peer was a member.

    Raises:
        FolderError: the peer would found a second cluster.

    """
    data = config.data_folder
    is_rescued = exists(data.with_name(data.name + RESCUED_SUFFIX))  # The library names the cure.
    if not had_logged_address(config, own, stored) or has_files(data) or is_rescued:
        return
    if config.is_bootstrapped:
        raise FolderError(
            f"this peer has lost its Raft state: {data} is empty, but {config.cluster.peerstore} says "
            f"that it was a member of a cluster. If the path or a mount is wrong, correct it. "
            f"{member_file_of(config, own).advice} If the old cluster is gone for good, found a new one "
            "with `raft-node snapshot restore FILE`, or an empty one with `raft-node init --force`. "
            "`raft-node state cleanup --forget-cluster` does the latter, and keeps the settings."
        )
    with suppress(OSError):  # The library warns if it cannot write there.
        config.folder.member_file.touch(0o600)
