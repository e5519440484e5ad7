"""``raft-node add``: upload files and folders to the cluster."""

from __future__ import annotations

import os
import secrets
import stat
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote_plus

import click

from node import limits
from node.cli.console import print_answer, progress_bar
from node.cli.options import Options, api_options
from node.cli.pin_options import WAIT_TIMEOUT, fields_of, pin_options, query_of
from node.cli.pin_status import wait_until
from node.errors import ExitCode, NodeError

_FILE: Final = "application/octet-stream"
_ADDER_FLAGS: Final = (
    "recursive", "hidden", "wrap_with_directory", "no_pin", "local", "layout", "chunker", "raw_leaves",
    "cid_version", "hash",
)  # fmt: skip
"""Flags that are sent under their own names."""


class _Part(NamedTuple):
    """One file, folder or symbolic link of the upload."""

    head: bytes
    """What precedes the file's content."""
    path: Path | None
    """None for a folder or link."""
    expected_bytes: int
    """The size before the upload. A file may grow, and pipes and virtual files have no true size."""


@click.command("add")
@click.argument("paths", nargs=-1, required=True, type=click.Path(exists=True), metavar="PATH...")
@click.option("--recursive", "-r", is_flag=True, help="Add folders with everything in them.")
@click.option("--hidden", "-H", is_flag=True, help="Include hidden files in folders.")
@click.option("--wrap-with-directory", "-w", is_flag=True, help="Put the files into a new folder.")
@click.option("--quiet", "-q", is_flag=True, help="Print only CIDs.")
@click.option("--quieter", "-Q", is_flag=True, help="Print only the last CID.")
@pin_options
@click.option("--no-pin", is_flag=True, help="Upload only.")
@click.option("--local", is_flag=True, help="Pin at the contacted peer, if possible.")
@click.option("--wait", is_flag=True, help="Return when the peers hold the content.")
@WAIT_TIMEOUT
@click.option(
    "--layout",
    type=click.Choice(["balanced", "trickle"]),
    help="Shape of the tree of blocks. [balanced]",
)
@click.option("--chunker", "-s", metavar="CHUNKER", help="How files are cut. [size-262144]")
@click.option("--raw-leaves", is_flag=True, help="Store the files' data in raw blocks.")
@click.option("--cid-version", type=click.Choice(["0", "1"]), help="1 implies --raw-leaves. [0]")
@click.option(
    "--hash", metavar="NAME", help="Hash function. Others imply --cid-version 1. [sha2-256]"
)
@api_options
def add_command(
    options: Options,
    *,
    paths: tuple[str, ...],
    quiet: bool,
    quieter: bool,
    wait: bool,
    wait_timeout: float | None,
    **flags: object,
) -> None:
    """Upload files or folders to IPFS, and pin them in the cluster.

    A PATH may be a pipe, such as /dev/stdin. Several PATHs are put into a new folder.
    The last CID in the output is the pinned one.
    """
    flags["wrap_with_directory"] = flags["wrap_with_directory"] or len(paths) > 1
    if flags["hash"] not in (None, "sha2-256"):
        flags["cid_version"] = "1"
    query = {
        name.replace("_", "-"): str(flags[name]).lower() for name in _ADDER_FLAGS if flags[name]
    }
    fields = fields_of(flags)
    boundary = secrets.token_hex(16)
    parts = [part for path in paths for part in _parts_of(Path(path), boundary, flags)]
    end = f"--{boundary}--\r\n".encode()
    headers = {"Content-Type": f"multipart/form-data; boundary={boundary}"}
    with options.client() as client:
        with progress_bar(sum(part.expected_bytes for part in parts), is_bytes=True) as advance:
            # Errors that follow the first line of a streamed answer could not be read.
            query |= {"stream-channels": "false"} | query_of(fields)
            added = client.upload("/add", query, headers, _body(parts, end, advance))
        for item in added[-1:] if quieter else added:
            text = f"added {item['cid']} {item['name']}"
            print_answer(item, item["cid"] if quiet or quieter else text, is_json=options.is_json)
        if wait and added and not flags["no_pin"]:
            wait_until(client, fields | added[-1], "pinned", None, wait_timeout)


def _parts_of(path: Path, boundary: str, flags: dict[str, object]) -> Iterator[_Part]:
    """Yield the parts for one argument of the command, which may be a link to a file or folder."""
    if path.is_dir() and not flags["recursive"]:
        raise click.UsageError(f"{path} is a folder; use --recursive")
    name = Path(os.path.abspath(path)).name  # noqa: PTH100 - resolve() would follow links
    if path.is_dir():
        yield from _walk(path.resolve(), name, boundary, is_complete=bool(flags["hidden"]))
    elif path.is_file() or path.is_fifo():  # Not resolved: the target of /dev/stdin has no path.
        yield _Part(_head(name, _FILE, boundary), path, path.stat().st_size)
    else:
        raise NodeError(f"{path} is neither a file, a folder nor a pipe", ExitCode.USAGE)


def _walk(path: Path, name: str, boundary: str, *, is_complete: bool) -> Iterator[_Part]:
    kind, link, size, children = _FILE, b"", 0, []
    try:
        if path.is_symlink():
            kind, link = "application/symlink", os.fsencode(path.readlink())
        elif path.is_dir():
            kind, children = "application/x-directory", sorted(path.iterdir())
        elif path.is_file():
            size = path.stat().st_size
        else:
            raise NodeError(f"{path} is neither a file nor a folder", ExitCode.USAGE)
    except OSError as error:
        raise _unreadable(path, error) from error
    yield _Part(_head(name, kind, boundary) + link, path if kind == _FILE else None, size)
    for child in children:
        if is_complete or not child.name.startswith("."):
            yield from _walk(child, f"{name}/{child.name}", boundary, is_complete=is_complete)


def _head(name: str, kind: str, boundary: str) -> bytes:
    return (
        f'--{boundary}\r\nContent-Disposition: form-data; name="file"; '
        f'filename="{quote_plus(os.fsencode(name))}"\r\nContent-Type: {kind}\r\n\r\n'
    ).encode()


def _body(parts: Iterable[_Part], end: bytes, advance: Callable[[int], None]) -> Iterator[bytes]:
    for part in parts:
        yield part.head
        if part.path is not None:
            yield from _content(part.path, part.expected_bytes, advance)
        yield b"\r\n"
    yield end


def _content(path: Path, expected_bytes: int, advance: Callable[[int], None]) -> Iterator[bytes]:
    """Yield the file up to its end. A file that was cut meanwhile is an error."""
    try:
        with path.open("rb", buffering=0) as file:
            while chunk := file.read(limits.CLIENT_UPLOAD_CHUNK_BYTES):
                yield chunk
                advance(len(chunk))
            status = os.fstat(file.fileno())
            if stat.S_ISREG(status.st_mode) and status.st_size < expected_bytes:
                raise NodeError(f"{path} became shorter during the upload; nothing is pinned")
    except OSError as error:
        raise _unreadable(path, error) from error


def _unreadable(path: Path, error: OSError) -> NodeError:
    return NodeError(f"cannot read {path}: {error.strerror}. Nothing is pinned.", ExitCode.USAGE)
