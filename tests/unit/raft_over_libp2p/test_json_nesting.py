"""Each version of Python accepts and refuses the same depths of JSON."""

from functools import reduce
from typing import Any

import pytest

from raft_over_libp2p import JSONCodec, JSONState, LocalProtocolError
from raft_over_libp2p.json_nesting import check_nesting


class Anything(JSONState):
    value: Any = None

    def apply(self, op: Any, now_s: float) -> None:
        self.value = [self.value]


@pytest.mark.parametrize(
    "text",
    [
        "[" * 500 + "]" * 499 + ",[]]",
        "[" + "{}," * 600 + "{}]",
        '"' + "[" * 600 + '"',
        '"\\"' + "{" * 600,
    ],
    ids=["at the limit", "wide", "string", "string with a quote and no end"],
)
def test_shallow_json_with_many_brackets_is_accepted(text: str) -> None:
    check_nesting(text)


@pytest.mark.parametrize(
    "text",
    ["[" * 501, '{"a":' * 501, '["]",' * 501, '["\\\\",' * 501],
    ids=["lists", "objects", "bracket in strings", "backslash in strings"],
)
def test_json_above_the_limit_of_nesting_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="nested too deeply"):
        check_nesting(text)


def test_operation_cannot_hide_its_depth_behind_a_duplicated_key() -> None:
    """Without the refusal, the log could get an entry that is too deeply nested for a follower to decode."""
    op = {1: reduce(lambda inner, _: [inner], range(600), 0), "1": 0}

    with pytest.raises(LocalProtocolError, match="more than 100 levels"):
        JSONCodec(Anything().apply).encode(op)


def test_entry_of_an_earlier_release_with_a_hidden_depth_is_still_applied() -> None:
    data = b'{"1":' + b"[" * 600 + b"]" * 600 + b',"1":0}'

    assert {"1": 0} == JSONCodec(Anything().apply).decode(data)


def test_no_snapshot_is_taken_that_python_3_11_could_not_decode() -> None:
    state = Anything()
    for _ in range(900):
        state.apply(None, 0)

    with pytest.raises(ValueError, match="cannot be encoded as JSON"):
        state.snapshot()
