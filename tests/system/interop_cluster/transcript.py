"""Transcripts: commands of ``ipfs-cluster-ctl`` and their output in a cluster of Go peers.

A transcript consists of blocks with a blank line between them::

    # A comment
    pin ls CID1
    ----
    the output; its last line is the exit code, if that is not 0
    ---- Title of a row in docs/internals/divergences.md
    the output of a Python peer, which differs for the reason in that row

Values that differ from run to run have names, such as ``PEER1`` or ``TIME``. The parts of an output
are sorted, because IPFS Cluster returns most lists in random order.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tests.support.processes.cluster import Cluster
from tests.support.processes.daemons import Daemon

FOLDER: Final = Path(__file__).parent / "transcripts"

_RULE: Final = re.compile(r"^----(?: (.+))?\n", re.MULTILINE)
_PART: Final = re.compile(r"^.+(?:(?:\n .+)+(?:\n[}\]])?)?", re.MULTILINE)
"""A line with all indented lines below it, and the bracket that ends them."""
_UNORDERED: Final = re.compile(r"(?:^ +(?:- .+|\"[^\"]+\",?)\n)+", re.MULTILINE)
_VARYING: Final = (
    (r"12\*\w{6}", "ID"),  # Before the sizes, because an ID can end in "7B".
    (r"/ip4/[\d.]+/tcp/\d+", "ADDRESS"),
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?Z?|\b\d{19}\b", "TIME"),
    (r"\d+ seconds? (from now|ago)|\bnow\b", "TIME"),
    (r"^ *\S*: In: .*", "PROTOCOL: In: SIZE. Out: SIZE. RateIn: SIZE/s. RateOut: SIZE/s"),
    (r"\d+(\.\d+)? ?[kMGT]?B\b", "SIZE"),
    # Go peers give a pin the shard size of the pin before it.
    (r"(?<=\"shard_size\": )\d+", "SIZE"),
    (r"^\d+\.\d+\.\d+$|(?<=\"version\": \")[^\"]+", "VERSION"),
)


def replayed(text: str, cluster: Cluster, names: Mapping[str, str]) -> str:
    """Return the transcript ``text`` with what the first member answers to its commands now.

    The commands may contain ``names``. Each one waits until the members have done what the last one
    asked for, except that content of the name NOWHERE stays missing.
    """
    played = []
    for block in text.rstrip("\n").split("\n\n"):
        cluster.wait_until_settled(missing=names["NOWHERE"])
        played.append(_replayed_block(block, cluster.members[0], names))
    return "\n\n".join(played) + "\n"


def _replayed_block(block: str, member: Daemon, names: Mapping[str, str]) -> str:
    head, _, go, title, python = [*_RULE.split(f"{block}\n"), None, "", None, ""][:5]
    command = head.rstrip("\n").rpartition("\n")[2]
    if command.startswith("#"):
        return block
    output = _run_ctl(member, command, names)
    if title is None:
        return f"{head}----\n{output}".rstrip("\n")
    go, python = (output, python) if member.is_go else (go, output)
    return f"{head}----\n{go}---- {title}\n{python}".rstrip("\n")


def titles(text: str) -> set[str]:
    """Return the rows of docs/internals/divergences.md that the transcript ``text`` refers to."""
    return {title for title in _RULE.findall(text) if title}


def _run_ctl(member: Daemon, command: str, names: Mapping[str, str]) -> str:
    """Run a command, and return its output as transcripts show it."""
    arguments = re.sub(r"\b[A-Z]+\d?\b", lambda word: names.get(word[0], word[0]), command).split()
    done = member.ctl(*arguments)
    output = done.stdout + done.stderr
    for name, value in names.items():
        output = output.replace(value, name)
    for pattern, name in _VARYING:
        output = re.sub(pattern, name, output, flags=re.MULTILINE)
    output = _UNORDERED.sub(_sorted_lines, output)
    lines = sorted(set(_PART.findall(output)))
    if done.returncode:
        lines.append(f"exit code {done.returncode}")
    return "".join(f"{line}\n" for line in lines)


def _sorted_lines(lines: re.Match[str]) -> str:
    """Sort the elements of a list, which may be JSON."""
    elements = sorted(line.rstrip(",") for line in lines[0].splitlines())
    comma = "," if "," in lines[0] else ""
    return f"{comma}\n".join(elements) + "\n"
