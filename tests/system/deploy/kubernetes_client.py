"""The client of the Kubernetes cases. It runs in the sandbox, and calls the service as ``URL`` names it.

``write`` uploads files until the file ``stop`` exists, and appends each result to ``uploads.jsonl``.
``read`` fetches every acknowledged file, and exits with 1 if one is missing or differs.
"""

import json
import os
import random
import sys
import time
from pathlib import Path

import httpx

_JOURNAL = Path("uploads.jsonl")
_SIZES = (100, 20_000, 600_000)
_OPTIONS = ({}, {"replication": 2})
"""Every other file is for all pods. The others have no copy to spare."""


def results(folder):
    """Return what ``write`` has recorded in ``folder``. An acknowledged upload has a ``cid``."""
    journal = folder / _JOURNAL
    lines = journal.read_text().split("\n")[:-1] if journal.exists() else []
    return list(map(json.loads, lines))


def _content(number):
    return random.Random(number).randbytes(_SIZES[number % len(_SIZES)])


def _write(client):
    number = len(results(Path()))
    while not Path("stop").exists():
        result = {"number": number, "at": time.time()}
        try:
            options = _OPTIONS[number % len(_OPTIONS)]
            answer = client.post("/add", params=options, files={"file": ("f", _content(number))})
            if answer.status_code == 200:
                result["cid"] = answer.json()["cid"]
            else:
                result["error"] = f"{answer.status_code} {answer.text}"
        except httpx.TransportError as error:
            result["error"] = repr(error)
        with _JOURNAL.open("a") as journal:
            journal.write(json.dumps(result | {"took_s": time.time() - result["at"]}) + "\n")
        number += 1
        time.sleep(1)


def _read(client):
    for upload in results(Path()):
        if "cid" in upload:
            answer = client.get(f"/ipfs/{upload['cid']}")
            if (answer.status_code, answer.content) != (200, _content(upload["number"])):
                sys.exit(f"{upload}: {answer.status_code} {answer.content[:300]}")


if __name__ == "__main__":
    # Each request has a connection of its own, so that the service can choose a pod that is ready.
    with httpx.Client(
        base_url=os.environ["URL"],
        auth=("admin", os.environ["PASSWORD"]),
        headers={"Connection": "close"},
        timeout=httpx.Timeout(120, connect=5),
    ) as service:
        {"write": _write, "read": _read}[sys.argv[1]](service)
