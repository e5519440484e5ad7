"""State machines and FSMs with ``apply(ops)`` and ``restore(chunks)``."""

from collections.abc import Iterable, Iterator, Sequence
from fractions import Fraction
from itertools import accumulate

import pytest

from raft_over_libp2p import DecodingFSM, LocalProtocolError, Raft, StateMachine, recover_cluster
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.memory import MemoryStores
from raft_over_libp2p.testing import ContractBroken, check_state_machine
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Configuration, LogEntry
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.unit.raft_over_libp2p.raft.sums import ENTRIES, N1, Decimal, disk, single


class OldSum:
    total = Fraction()

    def apply(self, ops: Sequence[Fraction]) -> list[Fraction]:
        totals = list(accumulate(ops, initial=self.total))
        self.total = totals[-1]
        return totals[1:]

    def snapshot(self) -> Iterator[bytes]:
        return iter([str(self.total).encode()])

    def restore(self, chunks: Iterable[bytes]) -> Fraction:
        return Fraction(int(b"".join(chunks)))

    def adopt(self, image: Fraction) -> None:
        self.total = image


class Derived(OldSum, StateMachine):
    pass


class OldFSM(OldSum):
    def apply(self, entries: Sequence[LogEntry]) -> list[Fraction]:
        return super().apply([int(entry.data) for entry in entries])


@pytest.mark.parametrize("make", [OldSum, Derived])
async def test_batch_machine_restarts_from_its_snapshot(autojump_clock, make) -> None:
    fs = disk()
    for expected in ([1, 3], [4, 6]):
        with pytest.deprecated_call(match=r"use apply\(op, now_s\)") as warned:
            async with single(make(), fs) as raft:
                assert expected == await raft.apply_many([1, 2])
                await raft.snapshot()
        assert warned[0].filename.endswith("sums.py")


def test_snapshot_of_a_batch_machine_has_only_its_own_bytes() -> None:
    with pytest.deprecated_call():
        assert b"0" == b"".join(DecodingFSM(OldSum(), Decimal()).snapshot())


def test_batch_machine_without_a_result_stops_the_server() -> None:
    class Silent(OldSum):
        def apply(self, ops: Sequence[int]) -> list[int]:
            return []

    with pytest.deprecated_call(), pytest.raises(LocalProtocolError, match="0 results"):
        DecodingFSM(Silent(), Decimal()).apply(ENTRIES[:1])


async def test_fsm_with_restore_is_recovered_and_restarted(autojump_clock) -> None:
    stores, alone = MemoryStores(N1), Configuration.of_voters(N1)
    bootstrap_cluster(stores, alone)
    for expected in (5, 10):
        transport = MemoryNetwork().transport(N1)
        with pytest.deprecated_call(match="OldFSM.restore"):
            async with Raft.open_fsm(
                folder=stores, transport=transport, fsm=OldFSM(), sync_inline=True
            ) as raft:
                assert expected == await raft.propose(b"5")
        with pytest.deprecated_call(match="OldFSM.restore"), pytest.deprecated_call(match="codec"):
            recover_cluster(stores, OldFSM(), alone, codec=GoConfigurationCodec())


@pytest.mark.parametrize("codec", [None, Decimal()])
def test_batch_machine_is_checked_with_and_without_a_codec(codec) -> None:
    class Forgetful(OldSum):
        def adopt(self, image: Fraction) -> None: ...

    ops = [Fraction(1), Fraction(2), Fraction(3)]
    with pytest.deprecated_call():
        check_state_machine(OldSum, ops, codec=codec)
    with pytest.deprecated_call(), pytest.raises(ContractBroken, match="adopted state differs"):
        check_state_machine(Forgetful, ops, codec=codec)
