"""Failed operations and differing states make a benchmark run invalid."""

import socket

import pytest

from benchmarks.http_load import PinClient, random_cid
from benchmarks.validity import InvalidRun, State, check_states
from pinstate.cid import cid_text, parse_cid


def test_equal_states_with_all_acknowledged_writes_are_valid() -> None:
    check_states("Go", [State(5, "a")] * 3, acknowledged=5)


@pytest.mark.parametrize(
    "states",
    [[State(5, "a"), State(5, "b")], [State(4, "a")] * 2, [State(6, "a")] * 2, []],
    ids=["different", "lost write", "repeated write", "no peers"],
)
def test_wrong_states_make_a_run_invalid(states) -> None:
    with pytest.raises(InvalidRun):
        check_states("Go", states, acknowledged=5)


@pytest.mark.parametrize(
    ("response", "message"),
    [(b"HTTP/1.1 500 Error\r\nContent-Length: 4\r\n\r\nbusy", "500: busy"), (b"", "closed")],
)
def test_failed_pin_makes_a_run_invalid(response, message) -> None:
    near, far = socket.socketpair()
    with far:
        far.sendall(response)
    with near, pytest.raises(InvalidRun, match=message):
        PinClient(near).receive()


def test_pin_counts_only_when_its_response_is_complete() -> None:
    near, far = socket.socketpair()
    with near, far:
        client = PinClient(near)
        far.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{")
        assert not client.receive()
        far.sendall(b"}")
        assert client.receive()


def test_load_generator_makes_canonical_cids() -> None:
    text = random_cid().decode()

    assert text == cid_text(parse_cid(text))
