"""Tests of finding the links in a block."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.ipfs.links import links_in_steps
from pinstate.cid import check_cid_bytes, cid_text, raw_sha256_cid, varint

A, B = raw_sha256_cid(b"a"), raw_sha256_cid(b"b")


def _links(codec: int, data: bytes) -> list[bytes]:
    return list(filter(None, links_in_steps(b"\x01" + varint(codec) + A[2:], data)))


def _cbor_link(cid: bytes) -> bytes:
    return b"\xd8\x2a\x58%c\x00%b" % (len(cid) + 1, cid)


def test_link_inside_a_string_is_no_link() -> None:
    quoted, number = b"\x58%c%b" % (len(_cbor_link(B)), _cbor_link(B)), b"\x19\xd8\x2a"
    assert [A] == _links(0x71, b"\x83" + quoted + number + _cbor_link(A))
    text = f'[{{"/":"{cid_text(A)}"}},"{{\\"/\\":\\"{cid_text(B)}\\"}}",{{"/":{{"bytes":"YQ"}}}}]'
    assert [A] == _links(0x0129, text.encode())
    assert [] == _links(0x55, _cbor_link(A))


@pytest.mark.slow
@given(
    st.sampled_from([0x70, 0x71, 0x78, 0x85, 0x0129]),
    st.lists(st.binary(max_size=8) | st.sampled_from([_cbor_link(A), b"\xd8\x2a", b'{"/":"a"}'])),
)
def test_any_block_gives_only_valid_cids(codec: int, parts: list[bytes]) -> None:
    links = []
    with suppress(ValueError):
        links = _links(codec, b"".join(parts))
    for link in links:
        check_cid_bytes(link)
