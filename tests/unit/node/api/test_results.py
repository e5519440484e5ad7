"""Errors, results and events as plain Python values."""

import copy
import inspect
import json
import pickle
import pkgutil
from collections.abc import Iterator
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, get_args

import pytest

from keys.peer_id import PeerID
from node.api import events
from node.api.errors import InvalidRequest
from node.api.pin_query import checked_cid, checked_fields, checked_path, checked_peer_id, query_of
from node.api.results import PeerInfo, PeerStatus, PinStatus, Result, SearchHit
from node.errors import ConfigError, NodeError
from pinstate import Pin, cid_text, raw_sha256_cid
from pinstate.origins import parse_origin
from raft_over_libp2p.errors import RaftError

CID = cid_text(raw_sha256_cid(b"a"))
PEER = PeerID.of_ed25519_public_key(bytes(32))
ORIGIN = f"/ip4/127.0.0.1/tcp/4001/p2p/{PEER}"
PIN = Pin.of(CID, name="a\x1b\u202e", allocations=[PEER], metadata={"a": "b"}).replace(
    origins=(parse_origin(ORIGIN),)
)
STATUS = PinStatus(cid=CID, peers={str(PEER): PeerStatus(status="pinned")})
HIT = SearchHit(pin=PIN, created=datetime(2026, 1, 2, tzinfo=UTC), holders={str(PEER): "ann"})
EXAMPLES = {"Pin": PIN, "PinStatus": STATUS, "int": 3, "float": 1.5, "datetime": HIT.created}
EXAMPLES["Migration"] = SimpleNamespace(journal="journal", command="migrate")


def import_all(package: str) -> None:
    for module in pkgutil.walk_packages(pkgutil.resolve_name(package).__path__, f"{package}."):
        if not module.name.endswith("__main__"):
            pkgutil.resolve_name(module.name)


def kinds_of(base: type) -> Iterator[type]:
    if not base.__module__.startswith("tests."):
        yield base
    for kind in base.__subclasses__():
        yield from kinds_of(kind)


def example_of(kind: type) -> Any:
    """Return an instance. An argument whose type has no example gets its own name as its value."""
    is_error = issubclass(kind, Exception)
    if is_error and not inspect.isfunction(kind.__init__):
        return kind("message")
    if is_error and "reasons" in inspect.signature(kind).parameters:
        return kind([ConfigError("file", "key", "problem")])
    return kind(
        **{
            name: EXAMPLES.get(getattr(each.annotation, "__name__", str(each.annotation)), name)
            for name, each in inspect.signature(kind).parameters.items()
            if each.default is each.empty
            and each.kind not in {each.VAR_POSITIONAL, each.VAR_KEYWORD}
        }
    )


def copies_of(value: object) -> list[Any]:
    return [pickle.loads(pickle.dumps(value)), copy.copy(value), copy.deepcopy(value)]  # noqa: S301


@pytest.mark.slow
def test_each_error_keeps_its_text_and_attributes_in_a_copy() -> None:
    import_all("node")
    import_all("raft_over_libp2p")
    for kind in [*kinds_of(NodeError), *kinds_of(RaftError)]:
        error = example_of(kind)
        for other in copies_of(error):
            assert (kind, str(error)) == (type(other), str(other))
            assert repr(vars(error)) == repr(vars(other))


def test_each_result_and_event_can_be_copied_and_converted_to_json() -> None:
    import_all("node.api")
    kinds = [*kinds_of(Result), *get_args(events.Event)]
    for value in [PIN, STATUS, HIT, *map(example_of, kinds)]:
        assert [value] * 3 == copies_of(value)
        assert value.to_json() == json.loads(json.dumps(value.to_json()))
    assert CID == HIT.to_json()["pin"]["cid"]


def test_metadata_equals_a_dict_and_is_immutable() -> None:
    assert PIN.metadata == {"a": "b"}
    assert PIN.metadata != {"a": "c"}
    assert json.dumps(PIN.metadata) == '{"a": "b"}'
    assert {PIN} == set(copies_of(PIN))
    with pytest.raises(TypeError, match="immutable"):
        PIN.metadata["a"] = "c"


def test_pin_prints_its_ids_as_text_and_escapes_controls() -> None:
    for text in (repr(PIN), str(PIN), str(HIT), str(events.PinAdded(PIN))):
        assert f"cid='{CID}'" in text
        assert f"allocations=['{PEER}']" in text
        assert text.isprintable()


def test_results_are_accepted_as_arguments() -> None:
    for value in (PIN, PIN.cid, STATUS, HIT, events.PinAdded(PIN), events.StatusChanged(STATUS)):
        assert CID == checked_cid(value) == checked_path(value)
    info = PeerInfo(id=str(PEER))
    assert str(PEER) == checked_peer_id(info)
    for holders in (PIN.allocations, STATUS.holders, HIT.holders, [info], {PEER}):
        query = query_of(checked_fields("", None, holders, None, None, PIN.origins))
        assert {"user-allocations": str(PEER), "origins": ORIGIN} == query
    for wrong in (b"", b"\x01", info, None):
        with pytest.raises(InvalidRequest):
            checked_cid(wrong)
