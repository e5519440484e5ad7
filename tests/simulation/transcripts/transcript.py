"""Replays transcript files. Each block contains commands, ``----``, and their results.

Blank lines separate the blocks. Lines that begin with ``#`` are comments. The first comment says
what the file shows, and ends with the source.
"""

import difflib
from pathlib import Path

from tests.simulation.transcripts.commands import BadCommand, run
from tests.simulation.transcripts.world import World

FOLDER = Path(__file__).parent
_RULE = "----"
_NOTHING = "nothing happens"


def files() -> list[Path]:
    """Return all transcripts, sorted by name."""
    return sorted(FOLDER.glob("*.txt"))


def difference(name: str, written: str, played: str) -> str:
    """Return the differences between a transcript and its replay."""
    texts = (written.splitlines(), played.splitlines())
    return "\n".join(difflib.unified_diff(*texts, f"{name} as written", "played now", lineterm=""))


def replayed(text: str) -> str:
    """Run the commands in ``text``, and return it with the new results.

    Raises:
        BadCommand: a command is invalid. The message contains its line number.

    """
    world = World()
    blocks: list[str] = []
    line = 1
    for block in text.rstrip("\n").split("\n\n"):
        blocks.append(_block(world, block, line))
        line += block.count("\n") + 2
    return "\n\n".join(blocks) + "\n"


def _block(world: World, block: str, first_line: int) -> str:
    lines = block.split("\n")
    commands = lines[: lines.index(_RULE)] if _RULE in lines else lines
    if all(line.startswith("#") for line in commands):
        return block
    for number, line in enumerate(commands, first_line):
        try:
            if not line.startswith("#"):
                run(world, line)
        except BadCommand as error:
            raise BadCommand(f"line {number}: {error}") from error
    told, world.lines = world.lines or [_NOTHING], []
    return "\n".join([*commands, _RULE, *told])
