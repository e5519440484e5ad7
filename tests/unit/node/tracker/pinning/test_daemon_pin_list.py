"""The list of the IPFS daemon is read beside the pinset, whichever of the two is longer."""

from random import Random

import pytest

from node.pinset.reader import Reader
from node.tracker import limits
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS
from node.tracker.pinning.daemon_comparison import DaemonPinList, _side_by_side
from pinstate.cid import identity_multiaddr_cid, raw_sha256_cid
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState


@pytest.mark.parametrize(("pinned", "held"), [(0, 0), (0, 90), (600, 0), (5, 500), (600, 500)])
async def test_each_range_has_all_pins_of_both_lists(tmp_path, monkeypatch, pinned, held) -> None:
    for name, value in {"SORTED_RUN_PINS": 40, "SORTED_BLOCK_PINS": 7, "PAGE_PINS": 4}.items():
        monkeypatch.setattr(limits, name, value)
    rng = Random(0)
    cids = [raw_sha256_cid(b"%d" % n) for n in range(600)]
    cids += [identity_multiaddr_cid(b"\xff" * n) for n in range(20)]
    state = PinState(map(Pin.of, rng.sample(cids, pinned)))
    listed, expected = DaemonPinList(tmp_path), {}
    for mode in PinMode:
        chosen = rng.sample(cids, held)
        expected = dict.fromkeys(chosen, mode) | expected
        for start in range(0, held, 30):
            await listed.add(chosen[start : start + 30], mode, Reader(is_inline=False))

    after = b""
    for page, modes, last in _side_by_side(state, listed):
        assert [cid for cid, _ in page] == sorted(
            c for c in cids if after < c <= last and c in state
        )
        assert len(modes) <= 8
        modes.pop(after, None)  # The second entry of a CID may begin the next range.
        assert modes == {cid: mode for cid, mode in expected.items() if after < cid <= last}
        after = last
    assert after == AFTER_ALL_CIDS
    await listed.aclose()
