"""``raft-node init``: create the folder of a new peer."""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from node.cli.console import print_fields, print_json, warn
from node.cli.folder_owner import owned
from node.cli.invocation import Effect, current_invocation
from node.cli.options import Options, folder_options, split_commas
from node.config.file_status import exists
from node.escaping import escape_controls
from node.manual_pages import page_path

if TYPE_CHECKING:
    from node.config import NodeConfig
    from node.maintenance.folder_setup import NewPeer

_READERS: Final = "whoever knows a CID, unless that daemon is private"
_NEW_USER: Final = (
    "of the user `owner`, in service.json, because this system cannot tell a client's account"
)


@click.command("init")
@click.option(
    "--founders",
    metavar="ADDR,ADDR",
    help="Found a cluster of the peers at these multiaddrs, or join it. They need no /p2p/ID.",
)
@click.option(
    "--join",
    default="",
    metavar="ADDR,ADDR",
    help="Join a running cluster: multiaddrs of some members.",
)
@click.option(
    "--non-voter",
    is_flag=True,
    help="With --join or --founders: store content and accept writes, but do not vote.",
)
@click.option(
    "--wait", is_flag=True, help="Join a running cluster: wait until a member adds this peer."
)
@click.option(
    "--peers",
    default="",
    metavar="ADDR,ADDR",
    help="Start a new cluster with these other peers: multiaddrs ending in /p2p/ID.",
)
@click.option(
    "--custom-secret",
    "-s",
    is_flag=True,
    help="Use an existing cluster secret: CLUSTER_SECRET, or ask.",
)
@click.option("--peername", default="", help="A name for people [the host's name].")
@click.option(
    "--listen",
    multiple=True,
    metavar="MULTIADDR",
    help="Address for other peers [/ip4/0.0.0.0/tcp/9096].",
)
@click.option(
    "--api-listen",
    multiple=True,
    metavar="MULTIADDR",
    help="Address of the HTTP API [/ip4/127.0.0.1/tcp/9094].",
)
@click.option(
    "--pinning-listen",
    metavar="MULTIADDR",
    help='Address of the pinning service API, or "none" [/ip4/127.0.0.1/tcp/9097].',
)
@click.option(
    "--proxy-listen",
    multiple=True,
    metavar="MULTIADDR",
    help="Run the IPFS proxy at this address, such as /ip4/127.0.0.1/tcp/9095 [no proxy].",
)
@click.option(
    "--ipfs",
    metavar="managed|none|MULTIADDR",
    help='HTTP API of your own Kubo, which is to hold the content. With "managed", the peer runs a Kubo '
    'itself, and with "none" it stores nothing [managed].',
)
@click.option(
    "--ipfs-network",
    type=click.Choice(["private", "public"]),
    help="For a managed Kubo: only the members' Kubos, or the public IPFS network [private].",
)
@click.option(
    "--consensus",
    type=click.Choice(["raft", "crdt"]),
    metavar="raft",
    help="As in ipfs-cluster-service. The default of --ipfs is then Go's: /ip4/127.0.0.1/tcp/5001.",
)
@click.option(
    "--datastore",
    type=click.Choice(["pebble", "badger", "badger3", "leveldb"]),
    expose_value=False,
    help="No effect, as in ipfs-cluster-service under Raft.",
)
@click.option(
    "--randomports", is_flag=True, help="Listen on ports that are free now, not on the usual ones."
)
@click.option(
    "--force",
    "-f",
    is_flag=True,
    help="Replace the configuration; keep identity, secret, API passwords and the choice of Kubo.",
)
@click.argument("source", required=False, metavar="")
@folder_options
def init_command(
    options: Options,
    *,
    founders: str | None,
    join: str,
    non_voter: bool,
    wait: bool,
    peers: str,
    custom_secret: bool,
    peername: str,
    listen: tuple[str, ...],
    api_listen: tuple[str, ...],
    pinning_listen: str | None,
    proxy_listen: tuple[str, ...],
    ipfs: str | None,
    ipfs_network: str | None,
    consensus: str | None,
    randomports: bool,
    force: bool,
    source: str | None,
) -> None:
    """Create the folder of a new peer: identity, cluster secret and service.json.

    The peer runs its own Kubo, the IPFS daemon, in a private network of the members. It downloads Kubo
    if necessary.

    Without --founders, --join, --wait or --peers, the peer starts as a cluster of one.

    With --founders, every machine runs the same command with the same secret. The listed peers found a
    cluster when all of them run. Other peers join it, and so does one that has lost its folder.

    To add another machine, run the `raft-node init --join ...` command there that a member's daemon
    prints when it starts. It asks for the cluster's secret. With --force, it asks only in a terminal,
    and an empty answer keeps the folder's secret.

    To start a new cluster beside Go peers, run `raft-node init --ipfs ADDRESS` on each machine, which
    prints its peer ID. Then run it again on each with --force, --custom-secret and --peers.
    Use the same secret on all machines, and name all other peers.

    The CLUSTER_... variables are saved, also CLUSTER_ID with CLUSTER_PRIVATEKEY. In a new folder, an empty
    CLUSTER_SECRET means a cluster without a secret, which needs --ipfs or --ipfs-network.
    """
    from node.config import load_config
    from node.config.sections.proxy import PROXY_LISTEN
    from node.config.settings import NON_VOTER
    from node.maintenance.folder_setup import NewPeer, check_unused, create_folder

    _refuse_unsupported(consensus, source)
    force = force or options.force
    if founders is not None and not split_commas(founders):  # A script's variable may be unset.
        raise click.UsageError("--founders names no address")
    has_founders = bool(founders or split_commas(os.environ.get("CLUSTER_RAFTNODE_FOUNDERS", "")))
    if non_voter and not (split_commas(join) or has_founders):
        raise click.UsageError("--non-voter needs --join or --founders")
    folder = options.folder()
    keeps_secret = force and exists(folder.service_json)
    owned(folder, only_warns=not keeps_secret, effect=Effect.NONE)
    needs_secret = bool(join or wait or has_founders or (peers and keeps_secret))
    peer = NewPeer(
        peers=split_commas(peers),
        join=split_commas(join),
        founders=split_commas(founders or ""),
        is_waiting=wait,
        peername=peername,
        listen_multiaddrs=listen,
        api_listen_multiaddrs=api_listen,
        pinning_listen_multiaddrs=_addresses(pinning_listen),
        ipfs_multiaddr="" if ipfs == "none" else ipfs,
        ipfs_network=ipfs_network,
        is_like_go=bool(consensus) or Path(sys.argv[0]).name == "ipfs-cluster-service",
        environ={**(_random_ports() if randomports else {}), **os.environ},
        is_rewritten=force,
        settings={
            **({NON_VOTER: True} if non_voter else {}),
            **({PROXY_LISTEN: [*proxy_listen]} if proxy_listen else {}),
        },
    )
    check_unused(folder, peer)  # Do not ask for a secret that cannot be used.
    secret = _read_secret(is_asked=custom_secret, is_needed=needs_secret, can_keep=keeps_secret)
    peer = replace(peer, secret_hex=secret)
    was_member = exists(folder.member_file)
    current_invocation().effect = Effect.FILES
    made = create_folder(
        folder, peer, tell=lambda text: click.echo(escape_controls(text), err=True)
    )
    config = load_config(folder)
    if unsaved := [name for name in made.unsaved_variables if name in os.environ]:
        warn(f"not saved in service.json: {', '.join(unsaved)}")
    _warn_of_secrets(config)
    if was_member and made.members:
        warn(
            "this peer was a member of a cluster, and will found a new one. If the old one still "
            "exists, run this command again with --join or --wait."
        )
    if options.is_json:
        print_json({"id": made.peer_id, "folder": str(folder.path), "cluster_peers": made.members})
        return
    is_ordinary_kubo = config.ipfs.node_multiaddr and not config.ipfs.managed
    print_fields(
        {
            "peer ID": made.peer_id,
            "folder": str(folder.path),
            "cluster": _describe_cluster(made.members, peer, config.founders)
            + (", as a non-voter" + " unless it founds it" * has_founders if non_voter else ""),
            "secret": _describe_secret(secret, is_kept=keeps_secret, is_shared=needs_secret),
            "content": config.ipfs.summary,
            **({"readers": _READERS} if is_ordinary_kubo else {}),
            **({"password": _NEW_USER} if made.has_new_password else {}),
            "next": folder.command("daemon") if options.config else "raft-node daemon",
        }
    )


def _warn_of_secrets(config: NodeConfig) -> None:
    from node.config.overrides import override_warnings
    from node.maintenance.folder_setup import NO_SECRET_WARNING

    if not config.cluster.secret_hex:
        warn(NO_SECRET_WARNING)
    if config.cluster.previous_secret_hex:
        warn(
            "CLUSTER_RAFTNODE_PREVIOUSSECRET was saved in service.json, so removing the variable does "
            "not revoke that secret. Set the variable to an empty value instead"
        )
    for warning in override_warnings(config):
        warn(warning)


def _refuse_unsupported(consensus: str | None, source: str | None) -> None:
    if consensus == "crdt":
        raise click.UsageError(
            "--consensus crdt is not supported: this peer speaks only Raft. For a new cluster, use "
            "--consensus raft (in a container, IPFS_CLUSTER_CONSENSUS=raft). To convert a CRDT cluster, "
            f"use `raft-node migrate from-crdt` ({page_path('docs/guide/beside-go.md')})"
        )
    if source is not None:
        # The argument is not shown, because a URL may contain a password.
        raise click.UsageError(
            "unexpected extra argument. A configuration at a URL is not supported: run `raft-node "
            "init`, and replace service.json with a copy of that file. To name the folder, use -c"
        )


def _random_ports() -> dict[str, str]:
    """Return the variables that move the usual listeners to ports that are free now."""
    import socket
    from contextlib import ExitStack

    hosts = {
        "CLUSTER_LISTENMULTIADDRESS": "0.0.0.0",  # noqa: S104 - the default of this setting
        "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": "127.0.0.1",
        "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS": "127.0.0.1",
    }
    variables = {}
    with ExitStack() as bound:  # Keep every socket bound until the end, so that the ports differ.
        for name, host in hosts.items():
            probe = bound.enter_context(socket.socket())
            probe.bind((host, 0))
            variables[name] = f"/ip4/{host}/tcp/{probe.getsockname()[1]}"
    return variables


def _describe_cluster(members: list[str], peer: NewPeer, founders: tuple[str, ...]) -> str:
    if founders:
        return f"that of the peers at {', '.join(founders)}"
    if peer.join:
        return f"will join through {', '.join(peer.join)}"
    if not members:
        return "none until `raft-node peers add` is run on a member"
    if len(members) == 1:
        return "new, with this peer as its only member"
    return f"new, with {len(members)} members"


def _describe_secret(given: str | None, *, is_kept: bool, is_shared: bool) -> str:
    if given and os.environ.get("CLUSTER_SECRET"):
        return "as given in CLUSTER_SECRET"
    if given is not None:
        return "as given" if given else "none"
    if is_kept and is_shared:
        return "kept; if the other members have another one, repeat this with --custom-secret"
    return "kept" if is_kept else "new, in service.json; all members need the same one"


def _read_secret(*, is_asked: bool, is_needed: bool, can_keep: bool) -> str | None:
    """Return the given secret, "" for no secret, or None if nothing is given.

    The secret is never an argument, which other users could read.
    """
    given = os.environ.get("CLUSTER_SECRET")
    if can_keep:  # A script's unset variable must not remove the folder's secret.
        given = given or None
    if given or (not is_asked and (given is not None or not is_needed)):
        return given
    has_terminal = sys.stdin is not None and sys.stdin.isatty()
    if can_keep and not is_asked:
        if not has_terminal:
            return None
        # The folder's secret may be that of another cluster, such as one that the peer founded alone.
        text = "Cluster secret (64 hexadecimal digits, or Enter to keep this peer's)"
        typed: str = click.prompt(text, default="", show_default=False, hide_input=True, err=True)
        return typed.strip() or None
    if not is_asked and not has_terminal:
        raise click.UsageError(
            "a peer that joins a cluster needs its secret: set CLUSTER_SECRET, or run this command in "
            'a terminal, where it asks for the secret. If the cluster has none, set CLUSTER_SECRET=""'
        )
    return click.prompt("Cluster secret (64 hexadecimal digits)", hide_input=True, err=True)


def _addresses(text: str | None) -> tuple[str, ...] | None:
    """Return the address in ``text``, nothing for "none", and None if the option is not given."""
    if text is None:
        return None
    return () if text == "none" else (text,)
