"""The lines that a daemon sends during a drain, a repair or a rebalance."""

from dataclasses import asdict

from node.content.replication.progress import Progress
from tests.support.node.fakes import C


def line_of(*, is_complete: bool = True, **fields: object) -> dict[str, object]:
    is_done = is_complete and not fields.get("unfinished")
    ending = {"is_complete": is_complete, "is_done": is_done}
    return asdict(Progress(total=5, checked=5)) | fields | ending


def shares(before_mb: int, after_mb: int) -> list[dict[str, object]]:
    sizes = {
        "limit_bytes": 10**8,
        "before_bytes": before_mb * 10**6,
        "after_bytes": after_mb * 10**6,
    }
    return [{"id": C, "name": "a\x1b[2J", **sizes}]
