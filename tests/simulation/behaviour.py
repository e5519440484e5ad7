"""Compare the behaviour of the code before and after a restructuring.

  python -m tests.simulation.behaviour record before.json      # on the old code
  python -m tests.simulation.behaviour compare before.json     # on the new code

The digests cover the traces of 300 simulator seeds, all scenarios, and Go's recorded values as this
code encodes them. Texts for people (errors, alarms) are excluded.
"""

import argparse
import hashlib
import json
import multiprocessing
import re
import sys
from pathlib import Path
from typing import Final

from tests.simulation.core.seeds import run_seed
from tests.simulation.transcripts import transcript
from tests.support.raft.recorded import GO_TYPES, NEW_TIME, recorded, value_of

_SEEDS: Final = range(300)
_STEPS: Final = 2000
_TEXTS: Final = re.compile(
    r"""((?:error|message|reason)=)(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|VIOLATION.*"""
)


def _seed(seed: int) -> tuple[str, str]:
    digest = hashlib.sha256()

    def tell(line: str) -> None:
        digest.update(_TEXTS.sub(r"\1", line).encode() + b"\n")

    outcome = run_seed(seed, _STEPS, story=tell, is_judged=False)
    digest.update(f"{outcome.steps} {outcome.committed}".encode())
    return f"seed {seed}", digest.hexdigest()


def _transcripts() -> dict[str, str]:
    return {
        f"transcript {path.stem}": _digest(transcript.replayed(path.read_text()).encode())
        for path in transcript.files()
    }


def _wire() -> dict[str, str]:
    found = {}
    for vector in recorded()["codec_vectors"]:
        value = value_of(vector["value"], new_time=NEW_TIME in vector["codec"])
        name = f"wire {vector['type']}: {vector['name']} [{vector['codec']}]"
        found[name] = _digest(GO_TYPES[vector["type"]].write(value))
    return found


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def _now() -> dict[str, str]:
    with multiprocessing.Pool() as pool:
        seeds = dict(pool.imap_unordered(_seed, _SEEDS, chunksize=4))
    return seeds | _transcripts() | _wire()


def main() -> int:
    """Record digests or compare them. Return 1 if a digest differs."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation.behaviour", description=__doc__
    )
    parser.add_argument("action", choices=("record", "compare"))
    parser.add_argument("file", type=Path)
    arguments = parser.parse_args()
    now = _now()
    if arguments.action == "record":
        arguments.file.write_text(json.dumps(now, indent=0, sort_keys=True))
        sys.stdout.write(f"recorded {len(now)} digests\n")
        return 0
    before = json.loads(arguments.file.read_text())
    different = sorted(name for name in before | now if before.get(name) != now.get(name))
    sys.stdout.write("".join(f"different: {name}\n" for name in different))
    sys.stdout.write(f"compared {len(before)}: {len(different)} different\n")
    return 1 if different else 0


if __name__ == "__main__":
    raise SystemExit(main())
