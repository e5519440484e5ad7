"""Several members are polled until their verifications end."""

from node.rpc.errors import CallNotSent
from node.tracker.verification import Finding
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.unit.node.content.upkeep_rig import CIDS

QUICK, SLOW = CIDS[:2]


async def findings(member: Member, asked: dict) -> list[dict]:
    rounds = member.trackers().verifications(asked, 0)
    return [{copy: each.finding for copy, each in found.items()} async for found in rounds]


async def test_only_pending_copies_are_asked_about_again(autojump_clock) -> None:
    member = Member(verify_s={SLOW: 3}, findings={(OTHER, SLOW): Finding.DAMAGED})
    answer = member.answer_statuses().client.call

    async def call(peer, *arguments, **options) -> bytes:
        if peer == THIRD:
            raise CallNotSent("connection refused")
        return await answer(peer, *arguments, **options)

    member.client.call = call

    assert [
        {
            (OWN, QUICK): Finding.WHOLE,
            (OTHER, QUICK): Finding.WHOLE,
            (OTHER, SLOW): Finding.PENDING,
            (THIRD, SLOW): Finding.NOT_CHECKED,
        },
        {(OTHER, SLOW): Finding.PENDING},
        {(OTHER, SLOW): Finding.DAMAGED},
    ] == await findings(member, {OWN: [QUICK], OTHER: [QUICK, SLOW], THIRD: [SLOW]})
    assert 3 == len(member.verifications)


async def test_member_without_the_method_ends_at_once(autojump_clock) -> None:
    assert [{(OTHER, SLOW): Finding.UNSUPPORTED}] == await findings(Member(), {OTHER: [SLOW]})
