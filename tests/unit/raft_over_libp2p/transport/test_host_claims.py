"""The rules for two servers on one host. ``node/consensus/test_shared_host.py`` has them on real hosts."""

from contextlib import nullcontext
from itertools import product

import pytest

from raft_over_libp2p import LocalProtocolError
from raft_over_libp2p.transport.host_claims import HostClaim

ALONE, WITH_ANOTHER, REMOVED, WAITING = ["own"], ["own", "other"], ["other"], []


def two_claims(*members: list[str]) -> list[HostClaim]:
    of_host: set[HostClaim] = set()
    claims = [HostClaim("own", of_host) for _ in members]
    for claim, known in zip(claims, members, strict=True):
        claim.note_members(known)
        claim.note_members([])  # A founder's driver starts with an empty folder.
    return claims


@pytest.mark.parametrize(
    "members", list(product([ALONE, WITH_ANOTHER, REMOVED, WAITING], repeat=2))
)
def test_only_two_clusters_of_one_share_a_host(members) -> None:
    first, second = two_claims(*members)
    outcome = nullcontext() if members == (ALONE, ALONE) else pytest.raises(LocalProtocolError)

    with first.held(), first.held(), outcome, second.held():
        pass
    with second.held():
        second.check_may_add("other")


def test_neither_of_two_servers_adds_a_member(caplog: pytest.LogCaptureFixture) -> None:
    first, second = two_claims(ALONE, ALONE)
    with first.held():
        with second.held(), second.held():
            for claim in (first, second):
                claim.check_may_add("own")
                with pytest.raises(LocalProtocolError, match="other was not added"):
                    claim.check_may_add("other")
        first.check_may_add("other")

    assert 1 == len(caplog.records)
