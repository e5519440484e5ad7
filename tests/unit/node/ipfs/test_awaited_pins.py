"""A holder remembers a Go upload until its pin is committed, with limits on time and memory."""

import trio

from keys.identity import Identity
from node.ipfs.awaited_pins import AWAITED_S, MAX_UPLOADS, AwaitedPins

GO = Identity(bytes([1]) * 32).peer_id


async def test_pin_ends_the_wait_only_for_its_own_upload() -> None:
    awaited = AwaitedPins()
    awaited.note_pins([b"second"])
    awaited.note_upload(GO, [b"leaf", b"first"])
    awaited.note_upload(GO, [b"leaf", b"second"])

    awaited.note_pins([b"first", b"other"])

    assert [[b"leaf", b"second"]] == [upload.possible_roots for upload in awaited.uploads()]


async def test_uploads_that_do_not_fit_are_awaited_for_the_whole_time(autojump_clock) -> None:
    awaited, roots = AwaitedPins(), [b"%d" % number for number in range(3 * MAX_UPLOADS)]
    for root in roots:
        awaited.note_upload(GO, [root])
    assert len(awaited.uploads()) <= MAX_UPLOADS

    awaited.note_pins(roots[1:])
    await trio.sleep(AWAITED_S - 1)
    assert awaited.uploads()
    await trio.sleep(2)
    assert [] == awaited.uploads()
