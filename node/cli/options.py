"""Options that several commands share. They may stand before or after the command's name."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass, fields
from functools import wraps
from typing import TYPE_CHECKING, TypeAlias

import click

from node.cli.invocation import current_invocation
from node.cli.pipes import guard_pipes
from node.cli.startup import import_blocking_httpcore
from node.config.file_status import exists

if TYPE_CHECKING:
    from ssl import SSLContext

    from httpx import Response

    from node.client.json_client import JSONClient
    from node.config import Folder
    from node.config.settings import APIConfig


_Command: TypeAlias = Callable[..., None]
_Decorator: TypeAlias = Callable[[_Command], _Command]

_KEY = "raft-node"


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The shared options of one command line; None where an option was not given."""

    config: str | None = None
    host: str | None = None
    basic_auth: str | None = None
    timeout: str | None = None
    enc: str | None = None
    json: bool = False
    force: bool = False
    """Whether ``--force`` was given before the command's name. Only ``init`` and ``state`` use it."""
    debug: bool = False
    loglevel: str | None = None

    @property
    def is_json(self) -> bool:
        return self.json or self.enc == "json"

    @property
    def is_for_terminal(self) -> bool:
        """Whether a person reads the output."""
        return not self.is_json and bool(sys.stdout and sys.stdout.isatty())

    def folder(self) -> Folder:
        """Return the peer's folder."""
        from node.config import Folder

        return Folder.find(self.config)

    def client(self, *, is_local: bool = False) -> JSONClient:
        """Return a client for ``--host``, else for the folder's own daemon, else for port 9094.

        Another peer may have the folder's address, so the client checks the daemon's peer ID.

        The password in service.json is sent only to the address in the same file. A command that
        ``is_local`` changes the contacted peer only, so it must not go to another one.

        Raises:
            ConfigError: service.json is malformed.
            click.UsageError: an option is malformed.

        """
        import_blocking_httpcore()
        from node.api.errors import Unsupported
        from node.client.answers import Unanswered, Unreachable
        from node.client.daemons import Daemons, Misdirected
        from node.client.json_client import JSONClient
        from node.client.transport import BlockingTransport

        credentials, timeout_s = _credentials(self.basic_auth), self._timeout_s()
        trust, peer_id = None, ""
        hosts = self.host or "127.0.0.1"
        is_named = bool(self.config or os.environ.get("RAFT_NODE_PATH"))
        if self.host is None and (is_named or exists(self.folder().service_json)):
            peer_id, api = self.folder().peer_id(), self._own_api()
            hosts, trust = api.listen_multiaddrs[0], _trust(api)
            for anywhere, here in (("/ip4/0.0.0.0/", "/ip4/127.0.0.1/"), ("/ip6/::/", "/ip6/::1/")):
                hosts = hosts.replace(anywhere, here)
            credentials = credentials or _highest_user(api)
        urls = _urls(hosts, is_list=self.host is not None)
        if is_local and len(urls) > 1:
            raise click.UsageError("--host: this command concerns one peer; give one address")
        start = self.folder().command("daemon") if self.config else "raft-node daemon"
        daemons = Daemons(
            urls,
            BlockingTransport,
            basic_auth=credentials,
            trust=trust,
            peer_id=peer_id,
            advice={
                Unreachable: f". Start it with `{start}`, or use --host for another address.",
                Misdirected: f". The peer of {self.folder().path} does not run there. Give it another "
                "address in its service.json, or use --host.",
                Unanswered: ". It may be waiting for other members: see `raft-node status`, or "
                "raise --timeout.",
                Unsupported: "; use --host",
            },
            on_response=_response_watcher(),
            around_change=current_invocation().sending,
        )
        return JSONClient(daemons, timeout_s)

    def _own_api(self) -> APIConfig:
        from node.config import load_config

        api = load_config(self.folder()).api
        if not api.is_enabled:
            raise click.UsageError(
                'this peer\'s HTTP API is off: service.json has no api.restapi. Add "restapi": {} to '
                '"api" and restart the daemon, or ask another peer with --host'
            )
        if not api.listen_multiaddrs:
            raise click.UsageError("service.json has no address for the HTTP API; use --host")
        return api

    def _timeout_s(self) -> float:
        from node.config.durations import parse_duration

        text = self.timeout or "30s"
        try:
            seconds = parse_duration(text if not text.isdigit() else f"{text}s", has_days=True)
        except ValueError as error:
            raise click.UsageError(f"--timeout: {error}") from error
        # 0 means no limit in ipfs-cluster-ctl. Here every command ends.
        return min(seconds, 600.0) if seconds > 0 else 600.0


def combined(*options: _Decorator) -> _Decorator:
    """Return one decorator that adds ``options`` in their order."""

    def add(command: _Command) -> _Command:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def time_option(*names: str, text: str) -> _Decorator:
    """Return an option with a duration such as ``12h`` or ``30d``, in seconds."""
    return click.option(*names, type=_seconds, metavar="TIME", help=text)


def split_commas(text: str) -> tuple[str, ...]:
    """Return the items of a comma-separated list, without empty ones."""
    return tuple(part.strip() for part in text.split(",") if part.strip())


def _seconds(text: str) -> float:
    from node.config.durations import parse_duration

    try:
        return parse_duration(text, has_days=True)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


class _LevelsText(click.Choice[str]):
    """Offers the plain levels for completion, and accepts any text. The daemon checks it."""

    def convert(self, value: object, param: object, ctx: object) -> str:  # noqa: ARG002 - click's signature
        return str(value)


_NAMES = {field.name for field in fields(Options)} - {"force"}
"""The names of the shared options.

``force`` is left out, because some commands have their own ``--force``.
"""
_FOLDER = click.option(
    "-c",
    "--config",
    type=click.Path(file_okay=False),
    metavar="FOLDER",
    help="The peer's folder [RAFT_NODE_PATH, else a peer in ~/.raft-node, else IPFS_CLUSTER_PATH, "
    "else a peer without data of Go in ~/.ipfs-cluster, else ~/.raft-node].",
)
_OUTPUT = (
    click.option("--enc", type=click.Choice(["text", "json"]), help="Output format [text]."),
    click.option("--json", is_flag=True, help="Same as --enc json."),
)
_API = (
    click.option(
        "--host",
        "-l",
        metavar="ADDR",
        help="HTTP API of the peer to ask: a multiaddr or URL, or several with commas, which are "
        "tried in turn [from the peer's folder]. Before `daemon`, -l means --loglevel.",
    ),
    click.option(
        "--basic-auth",
        metavar="USER:PASS",
        help="User of the HTTP API, with the password or a token. Other accounts can see an argument, "
        "but no variable [CLUSTER_CREDENTIALS, else the highest role in the peer's folder].",
    ),
    click.option(
        "--timeout", "-t", metavar="TIME", help='Give up after this time, such as "5s" [30s].'
    ),
)

_LOG = (
    click.option(
        "--loglevel",
        type=_LevelsText(["debug", "info", "warning", "error"]),
        metavar="LEVELS",
        help="Log level of the daemon: debug, info, warning or error, also for single components, as "
        "in error,raft:debug [IPFS_CLUSTER_LOG_LEVEL, else service.json].",
    ),
    click.option("--debug", "-d", is_flag=True, help="Same as --loglevel debug."),
)


def global_options(command: _Command) -> _Command:
    """Add the options that may stand before the name of any command."""

    def keep_force(context: click.Context, _option: click.Parameter, value: object) -> None:
        context.meta.setdefault(_KEY, {})["force"] = value

    force = click.option(
        "--force",
        "-f",
        is_flag=True,
        expose_value=False,
        callback=keep_force,
        help="Before `init` or `state`: same as --force after it.",
    )
    return _with(command, _FOLDER, *_API, *_OUTPUT, *_LOG, force)


def daemon_options(command: _Command) -> _Command:
    """Add ``-c`` and the log levels."""
    return _with(command, _FOLDER, *_LOG)


def api_options(command: _Command) -> _Command:
    """Add the options of a command that talks to a daemon. Its errors get ``node.cli.advice``."""

    @wraps(command)
    def run(options: Options, **arguments: object) -> None:
        from node.errors import NodeError

        try:
            command(options, **arguments)
        except (click.UsageError, NodeError) as error:
            from node.cli.advice import add_advice

            has_changed = current_invocation().may_have_changed
            add_advice(error, arguments, options.client, has_changed=has_changed)
            raise

    return _with(run, _FOLDER, *_API, *_OUTPUT)


def folder_options(command: _Command) -> _Command:
    """Add the options of a command that works on a folder."""
    return _with(command, _FOLDER, *_OUTPUT)


def folder_option(command: _Command) -> _Command:
    """Add ``-c`` only."""
    return _with(command, _FOLDER)


def _with(command: _Command, *options: _Decorator) -> _Command:
    """Add ``options`` to ``command``, which gets their values as its first argument.

    Options after the command's name override those before it.
    """

    @wraps(command)
    def run(**arguments: object) -> None:
        context = click.get_current_context()
        guard_pipes(context)
        given = {name: arguments.pop(name) for name in _NAMES & arguments.keys()}
        # A script's variable may be unset. The command must not go to the default peer then.
        for name in ("config", "host"):
            if given.get(name) == "":
                raise click.UsageError(f"--{name} is empty")
        shared = context.meta.setdefault(_KEY, {})
        shared.update({name: value for name, value in given.items() if value})
        command(Options(**shared), **arguments)

    return combined(*options)(run)


def _urls(hosts: str, *, is_list: bool) -> list[str]:
    from node.client.addresses import base_url

    if not is_list:  # The path of a socket may contain a comma.
        return [base_url(hosts)]
    # Checked first, because a password may contain a comma.
    if "@" in hosts and not hosts.startswith(("/unix/", "unix://")):
        raise click.UsageError(
            "--host: user and password belong in --basic-auth, not in the address"
        )
    try:
        return [base_url(host.strip()) for host in hosts.split(",")]
    except ValueError as error:
        raise click.UsageError(f"--host: {error}") from error


def _trust(api: APIConfig) -> SSLContext | None:
    from node.client.addresses import trust_only
    from node.errors import ConfigError

    try:
        return None if api.ssl_cert_file is None else trust_only(api.ssl_cert_file)
    except ValueError as error:
        raise ConfigError("API", "ssl_cert_file", str(error)) from error


def _response_watcher() -> Callable[[Response], None]:
    """Return a function that warns once of a peer that is not in sync."""
    from node.cli.console import warn
    from node.client.daemons import is_out_of_sync

    has_warned = False

    def check(response: Response) -> None:
        nonlocal has_warned
        if is_out_of_sync(response) and not has_warned:
            has_warned = True
            warn("the peer is not in sync, so its pins may be out of date; see `raft-node status`")

    return check


def _highest_user(api: APIConfig) -> tuple[str, str] | None:
    """Return the name and the password of the first user with the highest role."""
    name, user = max(api.users.items(), key=lambda each: each[1].role, default=("", None))
    return (name, user.password) if user else None


def _credentials(text: str | None) -> tuple[str, str] | None:
    source = "--basic-auth" if text else "CLUSTER_CREDENTIALS"
    if not (text := text or os.environ.get(source)):
        return None
    user, colon, password = text.partition(":")
    if not colon or not user:
        raise click.UsageError(f"{source} must have the form USER:PASS")
    return user, password
