"""No code of the libraries takes a thread from the event loop of its program."""

import ast
from collections.abc import Iterator

import pytest

from tests.support.paths import PROJECT


def _shared_threads(source: str) -> Iterator[int]:
    """Yield the lines that use ``run_in_executor``, or ``to_thread.run_sync`` without a limiter."""
    nodes = list(ast.walk(ast.parse(source)))
    limited = [
        call.func
        for call in nodes
        if isinstance(call, ast.Call) and "limiter" in {each.arg for each in call.keywords}
    ]
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and (node.module or "").endswith("to_thread"):
            yield node.lineno
        elif isinstance(node, ast.Attribute) and node not in limited:  # noqa: SIM102
            if ast.unparse(node).endswith(("to_thread.run_sync", ".run_in_executor")):
                yield node.lineno


def test_check_finds_each_way_to_the_shared_threads() -> None:
    source = """trio.to_thread.run_sync(work)
nursery.start_soon(anyio.to_thread.run_sync, work)
from trio.to_thread import run_sync
loop.run_in_executor(None, work)
trio.to_thread.run_sync(work, limiter=own)"""

    assert [1, 2, 3, 4] == sorted(_shared_threads(source))


@pytest.mark.slow
def test_each_call_in_a_thread_names_its_limiter() -> None:
    paths = (
        path for name in ("node", "raft_over_libp2p") for path in (PROJECT / name).rglob("*.py")
    )
    sources = {path: path.read_text() for path in paths}

    assert [] == [
        f"{path}:{line}"
        for path, source in sources.items()
        if "to_thread" in source or "run_in_executor" in source
        for line in _shared_threads(source)
    ]
