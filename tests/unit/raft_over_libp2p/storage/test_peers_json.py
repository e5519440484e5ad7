"""Both forms of hashicorp/raft's ``peers.json``, and invalid files."""

import json
from pathlib import Path

import pytest

from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.storage.peers_json import parse_peers_json, read_peers_json
from raft_over_libp2p.types import Configuration, Server, ServerID, Suffrage

A = {"id": "a", "address": "a"}


def test_peers_json_objects_are_voters_by_default(tmp_path: Path) -> None:
    """As in ``ReadConfigJSON``. The file is hashicorp's own example with other addresses."""
    file = tmp_path / "peers.json"
    file.write_text(
        '[{"id": "adf4238a", "address": "10.1.0.1:8300"},'
        ' {"id": "8b6dda82", "address": "10.1.0.2:8300", "non_voter": true}]\n'
    )
    expected = (
        Server(ServerID("adf4238a"), "10.1.0.1:8300"),
        Server(ServerID("8b6dda82"), "10.1.0.2:8300", Suffrage.NONVOTER),
    )
    assert Configuration(expected) == read_peers_json(file)


def test_peers_json_strings_are_voters() -> None:
    """As in ``ReadPeersJSON``."""
    expected = Configuration.of_voters(ServerID("a:1"), ServerID("b:1"))
    assert expected == parse_peers_json(b'["a:1", "b:1"]')


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ({}, "not a JSON list of peers"),
        (None, "not a JSON list of peers"),
        ([], "need at least one voter"),
        ([{**A, "non_voter": True}], "need at least one voter"),
        ([A, A], "found duplicate ID in configuration: a"),
        ([A, {"id": "b", "address": "a"}], "found duplicate address in configuration: a"),
        (["a", "a"], "found duplicate ID in configuration: a"),
        (["a", A], "peer 2 is not a string, but others are"),
        ([A, "a"], "peer 1 is not a string, but others are"),
        ([""], "empty ID"),
        ([7], "peer 1 is not an object"),
        ([{"id": "a"}], "peer 1 has no address"),
        ([{"address": "a"}], "peer 1 has no id"),
        ([{**A, "id": ""}], "peer 1 has no id"),
        ([{**A, "id": 7}], "peer 1 has no id"),
        ([{**A, "nonvoter": True}], "peer 1 has the unknown key 'nonvoter'"),
        ([{**A, "non_voter": 1}], "peer 1: its non_voter is neither true nor false"),
        ([{**A, "id": "\ud800"}], "peer 1: .* contains an unpaired surrogate"),
        (["\ud800"], "peer 1: .* contains an unpaired surrogate"),
        ([f"p{n}" for n in range(1025)], "at most 1024 servers"),
    ],
)
def test_peers_json_with_an_invalid_configuration_is_rejected(value: object, why: str) -> None:
    with pytest.raises(ProposalRefused, match=why):
        parse_peers_json(json.dumps(value).encode())


@pytest.mark.parametrize("data", [b"", b"[", b"\xff", b"[" * 100_000, b'["a"] ["b"]'])
def test_peers_json_that_is_not_json_is_rejected(data: bytes) -> None:
    with pytest.raises(ProposalRefused, match="not JSON"):
        parse_peers_json(data)


def test_too_large_peers_json_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "peers.json"
    file.write_bytes(b" " * ((1 << 20) + 1))
    with pytest.raises(ProposalRefused, match=rf"{file}: it exceeds 1048576 bytes"):
        read_peers_json(file)


def test_error_names_the_missing_peers_json(tmp_path: Path) -> None:
    with pytest.raises(ProposalRefused, match=r"peers\.json cannot be read: No such file"):
        read_peers_json(tmp_path / "peers.json")
