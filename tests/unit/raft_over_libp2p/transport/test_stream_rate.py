"""The token bucket that limits how fast a peer can open streams."""

from raft_over_libp2p.transport.stream_rate import StreamRate


def test_stream_rate_allows_one_burst() -> None:
    rate = StreamRate(per_s=10, burst=3)

    assert [True, True, True, False] == [rate.allows(5.0) for _ in range(4)]


def test_stream_rate_recovers_up_to_its_burst() -> None:
    rate = StreamRate(per_s=10, burst=3)
    for _ in range(3):
        rate.allows(5.0)

    assert [True, False] == [rate.allows(5.11) for _ in range(2)]
    assert [True, True, True, False] == [rate.allows(100.0) for _ in range(4)]


def test_stream_rate_of_an_idle_peer_can_be_discarded() -> None:
    rate = StreamRate(per_s=10, burst=3)
    rate.allows(5.0)

    assert (False, True) == (rate.is_full(5.05), rate.is_full(5.2))


def test_refund_returns_one_token_and_never_exceeds_the_burst() -> None:
    rate = StreamRate(per_s=1, burst=2)
    assert rate.allows(0)
    rate.refund()
    rate.refund()

    assert [True, True, False] == [rate.allows(0) for _ in range(3)]
