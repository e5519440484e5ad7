"""``raft-node``, which appends the name of each query parameter that it looks up to ``$QUERY_LOG``."""

import os
from pathlib import Path

from starlette.datastructures import QueryParams

from node.cli.main import main


def _record(method: str) -> None:
    look_up = getattr(QueryParams, method)

    def recording(query: QueryParams, name: str, *others: object) -> object:
        if query:  # The pinning service takes its defaults from an empty query of its own.
            with Path(os.environ["QUERY_LOG"]).open("a") as log:
                log.write(f"{name}\n")
        return look_up(query, name, *others)

    setattr(QueryParams, method, recording)


if __name__ == "__main__":
    for each in ("get", "getlist", "__getitem__", "__contains__"):
        _record(each)
    main()
