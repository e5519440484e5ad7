"""Each deprecated form does what it did, and warns at its caller."""

import dataclasses
import json
import logging
import pkgutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import trio
from multiaddr import Multiaddr

from keys import Identity
from node import Consensus, open_swarm
from node.config import load_config
from node.errors import FolderError
from node.swarm.quiet import keep_libp2p_off_stderr
from pinstate import LogOp, OpCodec, Pin, PinState
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p import (
    Configuration,
    JSONState,
    LocalProtocolError,
    MemoryStores,
    ProposalRefused,
    Raft,
    RaftConfig,
)
from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.oplog import new_fsm
from raft_over_libp2p.raft.state_machine import BytesCodec
from raft_over_libp2p.testing import ClusterServer, MemoryCluster, MemoryNetwork, memory_cluster
from raft_over_libp2p.wire.outcomes import Outcome, outcome_of
from tests.support.cluster_vectors import LOG_OPS, cases
from tests.support.node import cli_runner
from tests.support.node.cli_runner import Run
from tests.support.node.recovered_peer import Peer

run = cli_runner.run
PIN = Pin.of(raw_sha256_cid(b"a"), name="a", metadata={"k": "v"})
LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")


class Sum(JSONState):
    total: int = 0

    def apply(self, op: int, now_s: float) -> int:
        self.total += op
        return self.total


@contextmanager
def replaced_by(replacement: str) -> Iterator[None]:
    with pytest.warns(DeprecationWarning, match=f"is deprecated; use .*{replacement}") as caught:
        yield
    assert {__file__} == {warning.filename for warning in caught}


@pytest.mark.parametrize(
    ("module", "name", "home"),
    [
        ("raft_over_libp2p.raft", "StateMachine", "raft_over_libp2p"),
        ("raft_over_libp2p.raft.server", "Raft", "raft_over_libp2p"),
        ("raft_over_libp2p.wire", "encode_entry", "raft_over_libp2p.wire.log_entry"),
        ("node.addresses", "SwarmAddresses", "node.swarm.addresses"),
        ("node.rpc.services", "consensus_methods", "node.consensus.services"),
    ],
)
def test_old_import_path_gives_the_same_object(module: str, name: str, home: str) -> None:
    with replaced_by(f"{home}.{name}"):
        found = getattr(__import__(module, fromlist=[name]), name)

    assert found is pkgutil.resolve_name(f"{home}:{name}")
    assert not hasattr(pkgutil.resolve_name(module), name[:-1])


@pytest.mark.parametrize(
    ("text", "may_have_retried", "outcome"),
    [
        ("node is not the leader", False, Outcome.NOT_DONE),
        ("node is not the leader", True, Outcome.UNKNOWN),
        ("configuration changed since 3", False, Outcome.NOT_DONE),
        ("rpc: can't find method X", True, Outcome.NOT_DONE),
        ("leadership lost while committing log", False, Outcome.UNKNOWN),
    ],
)
def test_error_of_go_is_classified(text: str, may_have_retried: bool, outcome: Outcome) -> None:
    assert outcome is outcome_of(text, may_have_retried=may_have_retried)


def test_from_seed_returns_the_identity_of_the_seed() -> None:
    with replaced_by("Identity"):
        assert Identity(bytes(32)).peer_id == Identity.from_seed(seed=bytes(32)).peer_id


def test_with_timestamp_changes_only_the_timestamp() -> None:
    with replaced_by("replace"):
        assert PIN.replace(timestamp=7) == PIN.with_timestamp(7)


def test_replace_and_fields_of_dataclasses_take_pins_and_operations() -> None:
    with replaced_by("structs"):
        assert PIN.replace(name="b") == dataclasses.replace(PIN, name="b")
        assert LogOp.unpin(PIN) == dataclasses.replace(LogOp.pin(PIN), type=2)
        assert ["type", "subject"] == [field.name for field in dataclasses.fields(LogOp)]


def test_asdict_keeps_a_pin_in_a_dataclass_whole() -> None:
    holder = dataclasses.make_dataclass("Holder", ["pin"])

    assert {"pin": Pin(name="a")} == dataclasses.asdict(holder(Pin(name="a")))


@cases([vector for vector in LOG_OPS if "traced" not in vector["name"]])
def test_go_form_is_the_entry_of_go_and_explicit_form_is_ours(vector: dict) -> None:
    op = LogOp.decode(bytes.fromhex(vector["msgpack"]))

    with replaced_by("encode"):
        assert vector["msgpack"] == op.go_form().hex()
    with replaced_by("encode"):
        assert op.encode() == op.explicit_form()


def test_new_fsm_starts_with_the_given_state() -> None:
    state = PinState()

    with replaced_by("OpFSM"):
        assert state is new_fsm(state, OpCodec()).state


async def test_reads_with_lease_reads_need_a_majority(autojump_clock) -> None:
    with replaced_by("read_index"):
        config = RaftConfig(lease_reads=True)
    async with memory_cluster(3, state_machine=Sum, config=config) as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(1)
        assert leader.raft.last_index == await leader.raft.read_index()

        cluster.isolate(leader)
        with pytest.raises(ProposalRefused):
            await leader.raft.read_index(timeout_s=0.1)


async def test_change_membership_commits_the_change_if_prev_index_matches(autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Sum) as cluster:
        raft = (await cluster.leader()).raft
        change = MembershipChange(ChangeKind.ADD_NONVOTER, "n2", "there")
        with replaced_by("add_nonvoter"):
            with pytest.raises(ProposalRefused):
                await raft.change_membership(change, timeout_s=5, prev_index=99)
            index = await raft.change_membership(change, timeout_s=5, prev_index=1)

        assert (index, "there") == (raft.commit_index, raft.configuration().address("n2"))


@pytest.mark.parametrize("add", [Raft.add_voter, Raft.add_nonvoter])
async def test_address_of_an_added_member_is_stored_unless_too_long(add, autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Sum) as cluster:
        raft = (await cluster.leader()).raft
        await cluster.add_server("n2")
        with replaced_by("join"):
            await add(raft, "n2", address="there")
            with pytest.raises(LocalProtocolError, match="exceeds"):
                await add(raft, "n2", address="x" * 100_000)

        assert "there" == raft.configuration().address("n2")


async def test_raft_encodes_with_the_codec_of_its_constructor(autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Sum) as cluster:
        driver = (await cluster.leader()).raft._driver
        with replaced_by("Raft.open"):
            raft = Raft(driver, BytesCodec())

        assert 5 == await raft.apply(driver.codec.encode(5))


async def test_request_id_that_was_not_awaited_is_refused_with_advice(autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Sum) as cluster:
        raft = (await cluster.leader()).raft
        with closing(raft.new_request_id()) as request:
            with pytest.raises(LocalProtocolError, match="= await raft"):
                await raft.apply_once(5, request)
            with pytest.raises(LocalProtocolError, match="= await raft"):
                await raft.outcome(request)

        assert 1 == await raft.apply(1)


async def test_crashed_server_restarts_with_its_log(autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Sum) as cluster:
        server = await cluster.leader()
        await server.raft.apply(5)
        with replaced_by("stop"):
            await cluster.crash(server)
        await cluster.start(server)

        assert await cluster.catch_up() == server.raft.applied_index
        assert 5 == server.state_machine.total


async def test_catch_up_among_some_servers_ignores_the_others(autojump_clock) -> None:
    async with memory_cluster(3, state_machine=Sum) as cluster:
        leader = await cluster.leader()
        near, far = cluster.others(leader)
        cluster.isolate(far)
        await leader.raft.apply(5)
        with replaced_by("wait_until"):
            assert leader.raft.applied_index == await cluster.catch_up(among=[leader, near])

        assert (5, 0) == (near.state_machine.total, far.state_machine.total)


async def test_old_constructors_make_a_working_cluster(autojump_clock) -> None:
    founders, config = Configuration.of_voters("n1"), RaftConfig(trailing_logs=7)
    async with trio.open_nursery() as nursery:
        with replaced_by("memory_cluster"):
            cluster = MemoryCluster(nursery, MemoryNetwork(), Sum, None, config, 0, [], tracer=None)
        with replaced_by("initial_configuration"):
            server = ClusterServer("n1", founders=founders)
            assert founders == server.founders
        await cluster.start(server)

        assert 5 == await server.raft.propose(5)
        assert 7 == server.raft.reloadable_config().trailing_logs
        await cluster.stop(server)


@pytest.mark.parametrize("announced", [[], ["/ip4/127.0.0.2/tcp/9096"]])
async def test_host_announces_only_announce_multiaddrs(announced: list[str]) -> None:
    with replaced_by("advertise"):
        async with open_swarm(
            Identity.generate(), None, [LOOPBACK], announce_multiaddrs=[*map(Multiaddr, announced)]
        ) as swarm:
            assert announced == [str(each).partition("/p2p")[0] for each in swarm.host.get_addrs()]


async def test_swarm_probes_and_forgets_an_address() -> None:
    async with (
        open_swarm(Identity.generate()) as swarm,
        open_swarm(Identity.generate(), None, [LOOPBACK]) as other,
    ):
        with replaced_by("check_address"):
            await swarm.probe(other.peer_id, other.listen_addrs[0])
            with pytest.raises(DialFailed):
                await swarm.probe(Identity.generate().peer_id, other.listen_addrs[0])
        swarm.remember(other.peer_id, other.listen_addrs)
        with replaced_by("set_addresses"):
            swarm.forget(str(other.peer_id))

        assert not swarm.addresses(other.peer_id)


def test_keep_libp2p_off_stderr_adds_one_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    logger = logging.getLogger("libp2p")
    monkeypatch.setattr(logger, "handlers", [])
    with replaced_by("NullHandler"):
        keep_libp2p_off_stderr()
        keep_libp2p_off_stderr()

    assert [logging.NullHandler] == [type(handler) for handler in logger.handlers]


def test_hidden_command_recover_replaces_the_members(run: Run, tmp_path: Path) -> None:
    peer = Peer(run, tmp_path)

    rehearsed = run("--json", "recover", str(peer.file), "-n")
    assert json.loads(rehearsed.out)["dry_run"]
    assert 3 == len(peer.members().servers)

    ran = run("recover", str(peer.file), "-c", str(peer.folder.path))
    assert (0, Configuration.of_voters(peer.id)) == (ran.code, peer.members())
    assert "use `raft-node recover-cluster`" in ran.err
    assert "recover " not in run("--help").out


def test_moved_settings_have_their_values(run: Run, tmp_path: Path) -> None:
    config = load_config(Peer(run, tmp_path).folder, {"CLUSTER_DIALPEERTIMEOUT": "7s"})

    assert 7 == config.cluster.dial_timeout_s
    with replaced_by("NodeConfig.consensus"):
        assert config.consensus is config.consensus_config()
        assert config.consensus.raft is config.raft
        assert config.consensus.commit_retries == config.commit_attempts


def test_check_in_one_hand_refuses_an_unfinished_migration(run: Run, tmp_path: Path) -> None:
    folder = Peer(run, tmp_path).folder
    (folder.path / "migration.json").touch()

    with replaced_by("check_no_migration"), pytest.raises(FolderError):
        folder.check_in_one_hand()


def test_newest_returns_the_last_snapshot_or_none(run: Run, tmp_path: Path) -> None:
    peer = Peer(run, tmp_path)
    peer.recover()

    with peer.open() as stores, replaced_by("list"):
        assert 3 == stores.snapshots.newest().meta.index
        assert MemoryStores("n1").snapshots.newest() is None


async def test_open_on_needs_neither_config_nor_addresses(tmp_path: Path) -> None:
    peer = Identity.generate().peer_id
    transport = MemoryNetwork().transport(str(peer))
    async with Consensus.open_on(transport, [], peer, tmp_path / "raft") as consensus:
        await consensus.log_pin(PIN)

        assert (1, 0) == (len(consensus.state()), consensus.status().core.lease_left_s)
