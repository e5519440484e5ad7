"""Fuzz targets of what starts a daemon: log levels, the identity in the environment, and founders."""

import json
import logging

from keys.identity import Identity
from keys.peer_id import PeerID
from node.config.founders import MAX_ADDRESS_CHARS, is_dns_name
from node.config.identity_variables import identity_of_environment
from node.errors import ConfigError
from node.monitoring.log_levels import LogLevels
from node.peers.founder_calls import CLAIM_PLACE, REPORT_FOUNDING, Report
from node.peers.places import Holder
from node.rpc.wire import decode_bytes, encode_bytes
from raft_over_libp2p.errors import MalformedMessage
from raft_over_libp2p.raft.founding import ListReport, Seat
from raft_over_libp2p.transport.founders import Stage
from tests.simulation.fuzz.target import Target

_STORED = Identity(bytes(32))


def log_levels(data: bytes) -> None:
    """Every accepted level is one of Python's."""
    levels = LogLevels.parse(data.decode(errors="surrogateescape"))
    for level in (levels.overall or "info", *levels.by_logger.values()):
        assert level.upper() in logging.getLevelNamesMapping()


def identity_variables(data: bytes) -> None:
    """An accepted identity has the given ID."""
    peer_id, _, key = data.decode(errors="surrogateescape").partition("=")
    environ = {"CLUSTER_ID": peer_id, "CLUSTER_PRIVATEKEY": key}
    if identity := identity_of_environment(environ, lambda: _STORED):
        assert str(identity.peer_id) == ("".join(peer_id.split()) or str(_STORED.peer_id))


def founder_report(data: bytes) -> None:
    """The seats of an accepted report can be the voters of a first configuration."""
    report = REPORT_FOUNDING.reply.decode(encode_bytes(data))
    ids = [PeerID.parse(seat.server_id) for seat in report.founding.seats]
    assert len(ids) == len(set(ids))
    assert report == REPORT_FOUNDING.reply.decode(REPORT_FOUNDING.reply.encode(report))


def founder_claim(data: bytes) -> None:
    """An accepted claim is short, and its address can be tested for being a place."""
    claim = CLAIM_PLACE.argument.decode(encode_bytes(data))
    assert len(claim.address) <= MAX_ADDRESS_CHARS
    assert claim.address.startswith("/dns") or not is_dns_name(claim.address)


def _reports() -> list[bytes]:
    seat, entry = Seat(str(_STORED.peer_id), "ab"), "/dns4/a/tcp/1"
    founding = ListReport(seat, Stage.BOOTSTRAPPED, (entry,), (seat,))
    return [
        decode_bytes(
            REPORT_FOUNDING.reply.encode(Report(founding, {entry: Holder(seat.server_id)}))
        )
    ]


def _identities() -> list[bytes]:
    key = json.loads(_STORED.to_json())["private_key"]
    return [f"{_STORED.peer_id}={key}".encode(), f"={key}\n".encode(), b"="]


TARGETS = (
    Target("log-levels", log_levels, lambda: [b"WARN", b"error,raft:debug,x:info"], (ValueError,)),
    Target("identity-variables", identity_variables, _identities, (ConfigError,)),
    Target("founder-report", founder_report, _reports, (MalformedMessage,)),
    Target(
        "founder-claim",
        founder_claim,
        lambda: [b'{"address":"/dns4/a/tcp/1"}'],
        (MalformedMessage,),
    ),
)
