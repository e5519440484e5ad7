"""``raft-node add``: upload files and folders to the cluster."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from node import limits
from node.api.pin_query import SHOW_REPLACED, query_of
from node.api.search_query import SEARCH_PATH, PageInJSON
from node.api.upload import Added, Upload, part_of_stream
from node.api.upload_parts import (
    Part,
    empty_warnings,
    left_out,
    left_out_text,
    parts_of_path,
    peer_folder_warnings,
)
from node.api.upload_stream import BlockingStream
from node.api.without_loop import run_now
from node.cli.console import print_answer, progress_bar, warn
from node.cli.options import Options, api_options
from node.cli.pin_list import find_pin
from node.cli.pin_options import (
    WAIT_TIMEOUT,
    fields_for,
    fields_of,
    pin_options,
    tell_other_names,
    warn_of_replaced,
    warn_of_unused_allocations,
)
from node.cli.waiting import until_pinned
from node.errors import NodeError
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.api.changed_files import Changes
    from node.cli.ignore_rules import Rules
    from node.client.json_client import JSONClient

_ADDER_FLAGS: Final = (
    "recursive", "hidden", "wrap_with_directory", "no_pin", "local", "layout", "chunker", "raw_leaves",
    "cid_version", "hash", "format",
)  # fmt: skip
"""Flags that are sent under their own names."""
_NAMELESS: Final = re.compile(r"-|/dev/stdin|/(dev|proc/self)/fd/\d+")
"""Paths that say nothing about their content."""
_SEARCH_S: Final = 1.0
"""The longest delay for the warning about a name that other content has."""
_SCREEN_LINES: Final = 20
"""After more lines of output, a terminal gets the warnings of rules again. They have scrolled away."""


class _AddCommand(click.Command):
    """Suggests this command's flags to those who know the ``--exclude`` of tar, rsync or restic."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name.startswith("--exclude"):
                is_file = error.option_name.endswith(("-file", "-from"))
                flag = "--ignore-rules-path" if is_file else "--ignore"
                raise click.UsageError(f"{error.message} Did you mean '{flag}'?", ctx) from error
            raise


@click.command("add", cls=_AddCommand)
@click.argument(
    "paths",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, allow_dash=True),
    metavar="PATH...",
)
@click.option("--recursive", "-r", is_flag=True, help="Add folders with everything in them.")
@click.option(
    "--hidden",
    "-H",
    is_flag=True,
    help="Include entries whose names begin with a dot, such as .env.",
)
@click.option(
    "--ignore",
    multiple=True,
    metavar="RULE",
    help="Leave out the entries of folders that match this rule, as in .gitignore. May be repeated.",
)
@click.option(
    "--ignore-rules-path",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False),
    metavar="FILE",
    help="Read such rules from a file, before those of --ignore. May be repeated.",
)
@click.option("--wrap-with-directory", "-w", is_flag=True, help="Put the files into a new folder.")
@click.option(
    "--skip-unchanged",
    is_flag=True,
    help="Do not read the files whose size, inode and times are those of the folder's last such upload.",
)
@click.option("--quiet", "-q", is_flag=True, help="Print only CIDs.")
@click.option("--quieter", "-Q", is_flag=True, help="Print only the last CID.")
@pin_options
@click.option(
    "--replication", type=int, metavar="N", help="Number of peers: sets --rmin and --rmax."
)
@click.option("--no-pin", is_flag=True, help="Upload only.")
@click.option("--local", is_flag=True, help="Pin at the contacted peer, if possible.")
@click.option("--wait", is_flag=True, help="Return when the peers hold the content.")
@WAIT_TIMEOUT
@click.option(
    "--format",
    type=click.Choice(["unixfs", "car"]),
    help="With car, PATH is a CAR file, whose blocks are stored as they are. [unixfs]",
)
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
    ignore: tuple[str, ...],
    ignore_rules_path: tuple[str, ...],
    quiet: bool,
    quieter: bool,
    wait: bool,
    wait_timeout: float | None,
    **flags: object,
) -> None:
    """Upload files or folders to IPFS, and pin them in the cluster.

    A PATH may be a pipe, or - for standard input. Several PATHs are put into a new folder, so their
    last names must differ. The last CID in the output is the pinned one.

    Without -H, the hidden entries of folders are left out, and a warning counts them. The peer's own
    folder is left out, too, unless it is a PATH. A PATH without data is stored with a warning.

    With --skip-unchanged, the CID is that of a whole upload. The output omits the skipped files.

    Without --name or --keep-options, the pin is named after its files or folders. --name "" gives it no name.
    A warning tells if other content has that name.

    If that CID is pinned already, it keeps its names, its copies and its life, and gets your name as well.
    Only `raft-node pin add` can take copies or time away.
    """
    _check_paths(paths, flags)
    flags["wrap_with_directory"] = flags["wrap_with_directory"] or len(paths) > 1
    if flags["hash"] not in (None, "sha2-256"):
        flags["cid_version"] = "1"
    query = {
        name.replace("_", "-"): str(flags[name]).lower() for name in _ADDER_FLAGS if flags[name]
    }
    fields = fields_of(flags)
    chosen_name = ""
    if flags["name"] is None and (flags["keep_names"] or not flags["keep_options"]):
        chosen_name = fields["name"] = _default_name(paths)
    rules = _rules_of(ignore_rules_path, ignore, paths)
    peer_folder = _peer_folder(options) if flags["recursive"] else None
    try:
        parts = _parts_of_all(paths, flags, rules, peer_folder)
    finally:
        # Warn before the upload, so that the user can abort it. A wrong rule may also explain an error.
        _warn_of_rules(rules)
    with options.client() as client:
        fields = fields_for(client, fields)
        # Errors that follow the first line of a streamed answer could not be read.
        query |= {"stream-channels": "false", SHOW_REPLACED: "true"} | query_of(fields)
        changes = (
            _send_changes(client, flags, paths, query, parts) if flags["skip_unchanged"] else None
        )
        added, empty_parts, _ = (
            changes.added if changes else _send(client, flags, "/add", query, parts)
        )
        if changes and (options.is_for_terminal or not (quiet or quieter)):
            click.echo(changes.summary, err=True)
        _warn_of_options(client, added, flags)
        for item in added[-1:] if quieter else added:
            text = f"added {item['cid']} {item['name']}"
            print_answer(item, item["cid"] if quiet or quieter else text, is_json=options.is_json)
        # Before a long list of files, the warnings would scroll out of sight.
        tell_other_names(added[-1] if added else {}, flags)
        if options.is_for_terminal and len(added) > _SCREEN_LINES and not quieter:
            _warn_of_rules(rules)
        _report_left_out(parts, has_rules=rules is not None)
        _warn_of_empty_input(parts, empty_parts)
        if changes and changes.warning:
            warn(changes.warning)
        if chosen_name and added and not flags["no_pin"]:
            _warn_of_shared_name(client, chosen_name, added[-1]["cid"])
        if wait and added and not flags["no_pin"]:
            if flags["keep_options"]:
                fields = find_pin(client, added[-1]["cid"]) or fields
            until_pinned(client, fields | added[-1], None, wait_timeout)


def _send(
    client: JSONClient,
    flags: dict[str, object],
    path: str,
    query: Mapping[str, str],
    parts: Sequence[Part],
) -> Added:
    has_stream = any(isinstance(part.content, BlockingStream) for part in parts)
    total_bytes = None if has_stream else sum(part.expected_bytes for part in parts)
    with progress_bar(total_bytes, is_bytes=True) as advance:
        body = Upload(parts, client.daemons.transport.run_blocking, advance)
        # The changed files go first, without a pin. After them, Ctrl-C must not report a change as done.
        is_probe = "no-pin" in query and not flags["no_pin"]
        lines = client.upload(path, query, body, is_probe=is_probe)
    return Added(lines, body.empty_parts, body.stamps)


def _send_changes(
    client: JSONClient,
    flags: dict[str, object],
    paths: tuple[str, ...],
    query: Mapping[str, str],
    parts: Sequence[Part],
) -> Changes:
    from node.api.changed_files import ChangedFiles
    from node.api.known_files import KnownFiles

    async def send(path: str, query: Mapping[str, str], parts: Sequence[Part]) -> Added:
        return _send(client, flags, path, query, parts)

    known = KnownFiles(paths, " ".join(sorted(client.daemons.urls)), query)
    return run_now(
        ChangedFiles(parts, query, known, send, client.daemons.transport.run_blocking).upload()
    )


def _warn_of_options(
    client: JSONClient, added: list[dict[str, Any]], flags: dict[str, object]
) -> None:
    """Warn if the upload has replaced options of a pin, or if options had no effect."""
    for item in added:
        warn_of_replaced(item)
    if flags["allocations"] and added and not flags["no_pin"]:
        with suppress(NodeError):  # The pin is added all the same.
            warn_of_unused_allocations(find_pin(client, added[-1]["cid"]) or {}, flags)
    is_new = not (flags["no_pin"] or any("replaced" in item for item in added))
    if kept := added and added[-1].get("kept"):
        warn(
            f"{added[-1]['cid']} was pinned already, and an upload takes nothing away. So the pin keeps "
            f"its {', '.join(kept)}. `raft-node pin add` with the pin's only name can change that"
        )
    if flags["keep_options"] and added and is_new:
        warn(
            f"{added[-1]['cid']} is a new pin, so no options were kept. To heal an older pin, "
            "give its import options, such as --cid-version"
        )


def _check_paths(paths: tuple[str, ...], flags: dict[str, object]) -> None:
    if paths.count("-") > 1:
        raise click.UsageError("standard input can be read only once, so give - only once")
    if flags["format"] == "car" and (len(paths) > 1 or Path(paths[0]).is_dir()):
        raise click.UsageError("--format car takes one file")
    if flags["skip_unchanged"] and (flags["format"] == "car" or flags["no_pin"]):
        raise click.UsageError("--skip-unchanged works neither with --format car nor with --no-pin")


def _rules_of(
    files: tuple[str, ...], rules: tuple[str, ...], paths: tuple[str, ...]
) -> Rules | None:
    if not (files or rules):
        return None
    from node.cli.ignore_rules import Rules

    return Rules(files, rules, paths)


def _warn_of_rules(rules: Rules | None) -> None:
    for text in rules.warnings() if rules else ():
        warn(text)


def _peer_folder(options: Options) -> Path | None:
    """Return the folder of the local peer, or None if there is no such peer.

    --host makes no difference, because the folder contains a secret whichever peer takes the upload.
    """
    folder = options.folder()
    # A folder that this user cannot enter is no reason to fail an upload of something else.
    return folder.path if os.path.exists(folder.service_json) else None  # noqa: PTH110


def _parts_of_all(
    paths: tuple[str, ...], flags: dict[str, object], rules: Rules | None, peer_folder: Path | None
) -> list[Part]:
    """Refuse two paths with one last name. IPFS would silently merge two such folders."""
    parts: list[Part] = []
    path_by_name: dict[str, str] = {}
    for path in dict.fromkeys(paths):
        new = _parts_of(path, flags, rules, peer_folder)
        if (other := path_by_name.setdefault(new[0].name, path)) != path:
            raise click.UsageError(
                f"{other!r} and {path!r} would have the same name, {new[0].name!r}, in the new folder. "
                "Add them one by one, or add a folder that contains both"
            )
        parts += new
    return parts


def _report_left_out(parts: list[Part], *, has_rules: bool) -> None:
    if has_rules:  # A count of 0 shows that a rule is mistyped.
        click.echo(left_out_text(left_out(parts, "ignored"), "ignored"), err=True)
    if hidden := left_out(parts, "hidden"):
        pronoun = "it" if len(hidden) == 1 else "them"
        warn(f"{left_out_text(hidden, 'hidden')}; use -H to include {pronoun}")
    for text in peer_folder_warnings(parts):
        warn(text)


def _warn_of_empty_input(parts: list[Part], empty_parts: list[Part]) -> None:
    stored = []
    for part in empty_parts:
        path = "-" if isinstance(part.content, BlockingStream) else str(part.content)
        if part.is_pipe or _NAMELESS.fullmatch(path):
            source = "standard input" if path == "-" else path
            warn(
                f"{source} was empty, so an empty file is stored. Check the command that writes it"
            )
        else:
            stored.append(part)
    for text in empty_warnings(parts, stored):
        warn(text)


def _warn_of_shared_name(client: JSONClient, name: str, cid: str) -> None:
    """Warn if a pin of another CID has ``name``. Say nothing if the daemon cannot search.

    The peer's own copy is fresh enough, because the peer applies a pin before it answers the upload.
    """
    with suppress(NodeError):
        hurried = replace(client, timeout_s=min(client.timeout_s, _SEARCH_S))
        page = hurried.get_as(PageInJSON, SEARCH_PATH, {"name": name, "limit": "2"})
        if others := [hit.pin.get("cid") for hit in page.hits if hit.pin.get("cid") != cid]:
            warn(
                f"other content ({others[0]}) has the name {name!r} too, so both count as versions "
                "of one thing. Give each file or folder its own name with --name"
            )


def _parts_of(
    text: str, flags: dict[str, object], rules: Rules | None, peer_folder: Path | None
) -> list[Part]:
    if text == "-":
        if sys.stdin is None or sys.stdin.isatty():
            raise click.UsageError(
                "- needs a pipe or a file as standard input, as in `echo hello | raft-node add -`"
            )
        # A buffered read would wait for a whole chunk, and the peer would give up on a slow pipe.
        return [part_of_stream("stdin", getattr(sys.stdin.buffer, "raw", sys.stdin.buffer))]
    path = Path(text)
    if path.is_dir() and not flags["recursive"]:
        raise click.UsageError(f"{escape_controls(str(path))} is a folder; use --recursive")
    return parts_of_path(
        path,
        has_hidden=bool(flags["hidden"]),
        is_ignored=rules.is_ignored if rules else None,
        peer_folder=peer_folder,
    )


def _default_name(paths: tuple[str, ...]) -> str:
    """Return the names of the files and folders, as valid UTF-8 that fits into the name of a pin."""
    names = [
        Path(os.path.abspath(path)).name  # noqa: PTH100 - resolve() would follow links
        for path in paths
        if not _NAMELESS.fullmatch(path)
    ]
    text = os.fsencode(", ".join(names)).decode(errors="replace")
    return text.encode()[: limits.MAX_PIN_NAME_BYTES].decode(errors="ignore")
