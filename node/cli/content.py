"""``raft-node cat``, ``ls`` and ``get``: read the files and folders below pinned CIDs."""

import codecs
import errno
import os
import signal
import stat
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

import click

from node.api.content_calls import check_is_file
from node.api.content_request import FILE, ContentPath, ContentRequest
from node.api.content_results import Entry
from node.api.without_loop import run_now
from node.cli.console import print_answer, print_json, print_table, progress_bar
from node.cli.invocation import Effect, current_invocation
from node.cli.options import Options, api_options
from node.client.http_content import HTTPContent
from node.client.json_client import JSONClient
from node.errors import ExitCode, NodeError
from node.escaping import escape_controls


@click.command("cat")
@click.argument("path")
@api_options
def cat_command(options: Options, *, path: str) -> None:
    """Write the file at PATH to standard output.

    PATH is CID, CID/a/b or /ipfs/CID/a/b, and the CID must be pinned. A terminal gets control
    characters as escapes; a pipe or a file gets the exact bytes. The output is complete only if the exit
    code is 0. --timeout limits the time without progress.
    """
    place, output = ContentPath.of(path), _Output()
    try:
        with options.client() as client, _progress(is_shown=output.is_file) as progress:
            run_now(_Content(client).copy(place, output.write, progress))
        output.write(b"")
    except BrokenPipeError:  # The reader has all that it wants, as in `cat PATH | head`.
        sys.stdout = None  # Python would report the unwritten bytes at exit.


@click.command("ls")
@click.argument("path")
@api_options
def ls_command(options: Options, *, path: str) -> None:
    """List the folder at PATH, with the sizes of its files in bytes.

    PATH is CID, CID/a/b or /ipfs/CID/a/b, and the CID must be pinned.
    """
    with options.client() as client:
        entries = run_now(_Content(client).ls(path))
    if options.is_json:
        for entry in entries:
            print_json(entry.to_json())
    else:
        print_table(("cid", "kind", "size", "name"), list(map(_row, entries)), right=("size",))


@click.command("get")
@click.argument("path")
@click.option(
    "--output",
    "-o",
    "target",
    type=click.Path(readable=False),
    metavar="TARGET",
    help="Becomes the file or folder itself [the last name in PATH].",
)
@click.option(
    "--force",
    "-f",
    is_flag=True,
    help="Replace existing files. An existing folder keeps its other entries.",
)
@click.option(
    "--car",
    is_flag=True,
    help="Save the DAG as one CAR file, also if it is no file or folder. The default TARGET ends with .car.",
)
@api_options
def get_command(options: Options, *, path: str, target: str | None, force: bool, car: bool) -> None:
    """Save the file or folder at PATH.

    PATH is CID, CID/a/b or /ipfs/CID/a/b, and the CID must be pinned. Nothing gets its final name
    before the whole download is on the disk. --timeout limits the time without progress.
    """
    place = ContentPath.of(path)
    if target == "-" and car:
        raise click.UsageError(
            "--car writes only to a file; give its name, or -o ./- for that name"
        )
    if target == "-":
        raise click.UsageError("use `raft-node cat` for standard output, or -o ./- for that name")
    if target is None:
        target = path.rstrip("/").rpartition("/")[2] + (".car" if car else "")
    with options.client() as client, _stopping_on_signals() as ignore_signals, _progress() as show:

        def progress(done_bytes: int, total_bytes: int | None) -> None:
            show(done_bytes, total_bytes)
            if done_bytes == total_bytes:  # An abort could now leave a folder half replaced.
                ignore_signals()
                current_invocation().effect = Effect.FILES

        timeout_s = client.timeout_s if options.timeout else None
        download = _Content(client).download(
            path, target, force=force, car=car, progress=progress, timeout_s=timeout_s
        )
        saved = str(run_now(download))
    answer = {"path": str(place), "saved": saved}
    print_answer(answer, f"saved {_printable(saved)}", is_json=options.is_json)


class _Content(HTTPContent):
    """The methods that read content, on the connections of a command."""

    def __init__(self, client: JSONClient) -> None:
        self._daemons, self._timeout_s = client.daemons, client.timeout_s

    async def copy(
        self,
        path: ContentPath,
        write: Callable[[bytes], None],
        progress: Callable[[int, int | None], None],
    ) -> None:
        """Pass a file of any size to ``write``, in pieces that are not empty."""
        async with self._answer(ContentRequest(path), None) as (head, chunks):
            check_is_file(path, head.kind)
            done_bytes = 0
            async for chunk in chunks:
                write(chunk)
                done_bytes += len(chunk)
                progress(done_bytes, head.body_bytes)


class _Output:
    """Standard output, as it is before a progress bar redirects it."""

    def __init__(self) -> None:
        self._stream = sys.stdout.buffer
        self._is_terminal = sys.stdout.isatty()
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        self.is_file = False
        """A bar would mix with the content, or with the output of the next program in a pipe."""
        with suppress(OSError):
            self.is_file = stat.S_ISREG(os.fstat(self._stream.fileno()).st_mode)

    def write(self, data: bytes) -> None:
        """Write ``data``. An empty piece is the last."""
        if self._is_terminal:
            lines = self._decoder.decode(data, final=not data).replace("\r\n", "\n").split("\n")
            cells = (map(escape_controls, line.split("\t")) for line in lines)
            data = "\n".join(map("\t".join, cells)).encode()
        try:
            self._write_all(memoryview(data))
        except BrokenPipeError:
            raise
        except OSError as error:
            sys.stdout = None  # Python would report the unwritten bytes once more at exit.
            message = f"cannot write to standard output: {error.strerror}"
            raise NodeError(message, ExitCode.DURABILITY_LOST) from error

    def _write_all(self, rest: memoryview) -> None:
        while rest:  # With PYTHONUNBUFFERED, a write may take only a part, or return None.
            if not (count := self._stream.write(rest)):
                raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            rest = rest[count:]
        self._stream.flush()


@contextmanager
def _progress(*, is_shown: bool = True) -> Iterator[Callable[[int, int | None], None]]:
    """Yield a callback that opens the progress bar at its first call. The total may be unknown."""
    with ExitStack() as stack:
        advance: Callable[[int], None] | None = None
        shown_bytes = 0

        def show(done_bytes: int, total_bytes: int | None) -> None:
            nonlocal advance, shown_bytes
            if is_shown and total_bytes != 0:
                advance = advance or stack.enter_context(progress_bar(total_bytes, is_bytes=True))
                advance(done_bytes - shown_bytes)
                shown_bytes = done_bytes

        yield show


@contextmanager
def _stopping_on_signals() -> Iterator[Callable[[], None]]:
    """Treat SIGTERM and SIGHUP as Ctrl-C, so that a download removes its hidden folder.

    Yields a function after whose call all three are ignored.
    """
    is_ignoring = threading.Event()

    def stop(_number: int, _frame: object) -> None:
        if not is_ignoring.is_set():
            raise KeyboardInterrupt

    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            is_default = signal.getsignal(number) in {signal.SIG_DFL, signal.default_int_handler}
            if is_default and threading.current_thread() is threading.main_thread():
                stack.callback(signal.signal, number, signal.signal(number, stop))
        yield is_ignoring.set


def _row(entry: Entry) -> list[str]:
    name = entry.name if entry.target is None else f"{entry.name} -> {entry.target}"
    size = str(entry.size_bytes) if entry.kind == FILE else "-"
    return [_printable(cell) for cell in (entry.cid, entry.kind, size, name)]


def _printable(text: str) -> str:
    """Escape the bytes that are not UTF-8. A terminal may take them for control characters."""
    return text.encode(errors="backslashreplace").decode()
