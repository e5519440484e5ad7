"""Tests of what a daemon reports to its operator."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.monitoring.events import Events
from node.monitoring.start_report import report_start
from tests.support.node.fakes import A, B

PLACE = '"secret" in service.json'


@dataclass
class Peer:
    """The part of a consensus and of an address book that is asked."""

    members: tuple[str, ...] = (A, B)
    own: tuple[str, ...] = ("/ip4/10.0.0.5/tcp/9096", "/ip4/127.0.0.1/tcp/9096")

    @property
    def peer_id(self) -> PeerID:
        return PeerID.parse(A)

    def peers(self) -> list[PeerID]:
        return [PeerID.parse(member) for member in self.members]

    def lines(self) -> tuple[str, ...]:
        return (f"/ip4/10.0.0.6/tcp/9096/p2p/{B}",)

    def own_lines(self) -> Iterator[str]:
        return (f"{address}/p2p/{A}" for address in self.own)


def _config(folder: Path, **settings: object) -> NodeConfig:
    service = ServiceJSON.default(folder / "service.json")
    for key, value in settings.items():
        service.set(("cluster",), key, value)  # type: ignore[arg-type]
    service.write()
    return load_config(Folder(folder), {})


def _told(peer: Peer, config: NodeConfig, secret_is_in: str | None = PLACE) -> list[str]:
    told: list[str] = []
    events = Events()
    report_start(
        peer,  # type: ignore[arg-type]
        peer,  # type: ignore[arg-type]
        config,
        lambda name, value: told.append(f"{name}: {value}"),
        events,
        urls={"API": ["http://127.0.0.1:9094"], "pin API": []},
        secret_location=secret_is_in,
    )
    return [*(f"{event.level}: {event.text}" for event in events.latest()), *told]


def test_daemon_reports_the_command_that_joins_another_machine(tmp_path: Path) -> None:
    told = _told(Peer(), _config(tmp_path))

    assert (
        f"to join: raft-node init --ipfs /ip4/127.0.0.1/tcp/5001 --join /ip4/10.0.0.5/tcp/9096/p2p/{A}"
        in told
    )
    assert "run this on another machine" in told[-1]
    assert told[-1].endswith(PLACE)


def test_daemon_on_loopback_reports_that_no_other_machine_can_join(
    tmp_path: Path,
) -> None:
    told = _told(Peer(own=("/ip4/127.0.0.1/tcp/9096",)), _config(tmp_path))

    assert "run this on this machine: no other one can connect" in told[-1]


@pytest.mark.parametrize(("members", "secret_is_in"), [((), PLACE), ((B,), PLACE), ((A, B), None)])
def test_daemon_that_cannot_be_joined_reports_no_join_command(
    tmp_path: Path, members: tuple[str, ...], secret_is_in: str | None
) -> None:
    told = _told(Peer(members), _config(tmp_path), secret_is_in)

    assert [] == [line for line in told if "--join" in line]


def test_settings_without_effect_are_named_in_a_warning(tmp_path: Path) -> None:
    told = _told(Peer(), _config(tmp_path, connection_manager={"high_water": 5}, peername="ann"))

    assert ["warning: no effect on this peer: cluster.connection_manager"] == [
        line for line in told if line.startswith("warning")
    ]


def test_an_api_that_is_open_to_everybody_is_named_in_a_warning(tmp_path: Path) -> None:
    config = _config(tmp_path)
    told = _told(Peer(), replace(config, api=replace(config.api, is_open=True)))

    assert [
        "warning: the HTTP API has no password: whoever can connect to it may change the cluster"
    ] == [line for line in told if line.startswith("warning")]


GUARDED = {"basic_auth_credentials": {"ann": "secret"}}


@pytest.mark.parametrize(
    ("apis", "is_open", "expected"),
    [
        ({"restapi": GUARDED, "pinsvcapi": {}}, False, ["Set api.pinsvcapi.basic_auth"]),
        ({"restapi": {}, "pinsvcapi": GUARDED}, False, ["Set api.restapi.basic_auth"]),
        ({"restapi": GUARDED, "pinsvcapi": GUARDED}, False, []),
        ({"restapi": GUARDED, "pinsvcapi": {"http_listen_multiaddress": []}}, False, []),
        ({"restapi": GUARDED}, False, []),
        ({"pinsvcapi": {}}, True, ["the pinning service has no password"]),
        ({}, True, []),
    ],
)
def test_daemon_warns_about_each_served_api_that_lacks_a_password(
    tmp_path: Path, apis: dict, is_open: bool, expected: list[str]
) -> None:
    own = {"raft_node": {"api_without_password": is_open}}
    ServiceJSON(tmp_path / "service.json", {"api": apis, "consensus": own}).write()

    told = _told(Peer(), load_config(Folder(tmp_path), {}))

    warnings = [line for line in told if line.startswith("warning")]
    assert len(expected) == len(warnings)
    assert all(part in line for part, line in zip(expected, warnings, strict=True))
