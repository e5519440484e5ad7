"""The cluster secret, which must never appear in output."""

import copy
import pickle
import traceback

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keys import ClusterSecret, InvalidClusterSecret

SECRET = bytes(range(200, 232))


@pytest.mark.slow
@given(st.binary(min_size=32, max_size=32))
def test_cluster_secret_survives_hex_round_trip(secret: bytes) -> None:
    assert secret == ClusterSecret.from_hex(ClusterSecret(secret).reveal_hex()).reveal()


def test_cluster_secret_accepts_upper_case_hex() -> None:
    assert ClusterSecret(SECRET) == ClusterSecret.from_hex(SECRET.hex().upper())


def test_generated_cluster_secrets_differ() -> None:
    assert ClusterSecret.generate() != ClusterSecret.generate()


def test_equal_cluster_secrets_have_equal_hashes() -> None:
    assert len({ClusterSecret(SECRET), ClusterSecret(SECRET)}) == 1


@pytest.mark.parametrize(
    "text", ["", "ab" * 31, "ab" * 33, "a" * 63, "zz" * 32, " " + "ab" * 31 + "a"]
)
def test_malformed_cluster_secret_is_rejected_without_showing_it(text: str) -> None:
    with pytest.raises(InvalidClusterSecret, match="64 hex digits") as caught:
        ClusterSecret.from_hex(text)
    assert not text or text not in str(caught.value)


@pytest.mark.parametrize("length", [0, 31, 33])
def test_cluster_secret_of_wrong_length_is_rejected(length: int) -> None:
    with pytest.raises(InvalidClusterSecret, match=f"32 bytes, not {length}"):
        ClusterSecret(bytes(length))


def test_repr_hides_the_cluster_secret() -> None:
    assert repr(ClusterSecret(SECRET)) == "ClusterSecret(<hidden>)" == str(ClusterSecret(SECRET))


@pytest.mark.parametrize(
    "way", [pickle.dumps, copy.copy, copy.deepcopy, vars, ClusterSecret.__getstate__]
)
def test_cluster_secret_cannot_be_pickled_or_copied(way: object) -> None:
    with pytest.raises(TypeError):
        way(ClusterSecret(SECRET))  # type: ignore[operator]


@pytest.mark.parametrize("text", [SECRET.hex() + "0", SECRET.hex()[:-1] + "x"])
def test_rejected_cluster_secret_is_not_in_traceback_locals(text: str) -> None:
    with pytest.raises(InvalidClusterSecret) as caught:
        ClusterSecret.from_hex(text)
    frames = [f for f, _ in traceback.walk_tb(caught.value.__traceback__)]
    ours = [f.f_locals for f in frames if "keys/cluster_secret" in f.f_code.co_filename]
    assert ours
    assert SECRET.hex()[:20] not in repr(ours)
