"""The public names of each package. A change of these lists is a change of the API."""

import importlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import PROJECT

PUBLIC = {
    "keys": [
        "ClusterSecret",
        "Identity",
        "InvalidClusterSecret",
        "InvalidIdentity",
        "InvalidPeerID",
        "PeerID",
    ],
    "node": [
        "Allocator",
        "AsyncClusterClient",
        "AsyncContentStore",
        "AsyncioClusterPeer",
        "AsyncioConsensus",
        "BlockingCluster",
        "BlockingClusterPeer",
        "BlockingConsensus",
        "Candidate",
        "Cluster",
        "ClusterClient",
        "ClusterError",
        "ClusterPeer",
        "ConfigError",
        "Consensus",
        "ConsensusConfig",
        "ContentStore",
        "Entry",
        "Event",
        "EventsMissed",
        "FolderError",
        "IPFSInfo",
        "InvalidRequest",
        "LargePin",
        "LeaderChanged",
        "ListenFailed",
        "MemberShare",
        "MemberUsage",
        "MembersChanged",
        "MoveProgress",
        "NodeError",
        "NotDone",
        "NotFound",
        "OutcomeUnknown",
        "PeerInfo",
        "PeerStatus",
        "PinAdded",
        "PinOutcome",
        "PinRemoved",
        "PinStatus",
        "RpcClient",
        "SearchHit",
        "SearchPage",
        "Space",
        "StatusChanged",
        "Unavailable",
        "Unfinished",
        "UnfinishedPins",
        "Unsupported",
        "Usage",
        "Verification",
        "VerifiedCopy",
        "VerifiedPin",
        "WaitFailed",
        "open_host",
        "open_swarm",
    ],
    "pinstate": [
        "InvalidCid",
        "LogOp",
        "LogOpType",
        "MalformedOperation",
        "MalformedPin",
        "MalformedSnapshot",
        "OpCodec",
        "Pin",
        "PinMode",
        "PinState",
        "PinType",
        "UnstorablePin",
        "cid_text",
        "parse_cid",
        "pin_from_json",
        "pin_to_json",
        "raw_sha256_cid",
    ],
    "raft_over_libp2p": [
        "FSM",
        "Alarm",
        "ConfigurationChanged",
        "HeartbeatFailed",
        "HeartbeatResumed",
        "LeaderChanged",
        "Removed",
        "Role",
        "RoleChanged",
        "TransferEnded",
        "Observer",
        "PeerChanged",
        "AppliedOnce",
        "AsyncioRaft",
        "BlockingRaft",
        "ClusterExists",
        "DecodingFSM",
        "JSONCodec",
        "JSONState",
        "Operation",
        "Change",
        "ChangeConflict",
        "Changes",
        "ChangeInProgress",
        "Configuration",
        "CorruptLog",
        "CorruptSnapshot",
        "DataDirLocked",
        "DataFolder",
        "DiskFull",
        "DurabilityLost",
        "FilesLost",
        "Durations",
        "ForwardingUnsupported",
        "InconsistentState",
        "Index",
        "InvariantViolation",
        "Libp2pTransport",
        "LocalProtocolError",
        "LogEntry",
        "LogType",
        "MemberFile",
        "MemoryStores",
        "NoLeader",
        "NoState",
        "NotAMember",
        "NotLeader",
        "NotReady",
        "PeerNotAdded",
        "OpCodec",
        "OpLog",
        "OutcomeUnknown",
        "PeerFailure",
        "PeerStatus",
        "ProposalRefused",
        "Raft",
        "RaftConfig",
        "RaftError",
        "RaftMetrics",
        "RaftStatus",
        "ReadIndexUnsupported",
        "ReloadableConfig",
        "RemoteProtocolError",
        "RequestExpired",
        "RequestID",
        "RequestOutcome",
        "RequestState",
        "Server",
        "ServerID",
        "State",
        "StateLost",
        "LogForked",
        "StateMachine",
        "StorageError",
        "TooManyOpenFiles",
        "TransferInProgress",
        "Stores",
        "Suffrage",
        "Term",
        "UnauthorisedPeer",
        "bootstrap_cluster",
        "get_configuration",
        "has_existing_state",
        "read_peers_json",
        "recover_cluster",
    ],
}


@pytest.mark.parametrize("package", PUBLIC)
def test_package_exports_only_its_public_names(package: str) -> None:
    assert sorted(PUBLIC[package]) == sorted(importlib.import_module(package).__all__)


@pytest.mark.parametrize("package", PUBLIC)
def test_every_public_name_can_be_imported(package: str) -> None:
    module = importlib.import_module(package)

    assert [] == [name for name in module.__all__ if not hasattr(module, name)]


@pytest.mark.parametrize("package", PUBLIC)
def test_unknown_name_raises_attribute_error(package: str) -> None:
    with pytest.raises(AttributeError, match="Nope"):
        _ = importlib.import_module(package).Nope


def test_raft_over_libp2p_can_be_imported_beside_a_foreign_module_named_keys(
    tmp_path: Path,
) -> None:
    """An embedding application may have a ``keys`` module of its own."""
    (tmp_path / "keys.py").write_text("API_KEY = 'secret'\n")
    program = (
        "import keys, raft_over_libp2p as package\n"
        "assert keys.API_KEY\n"
        "for name in package.__all__: getattr(package, name)\n"
    )
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(tmp_path), str(PROJECT)])}

    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=environment, check=True)


WITHOUT_CLI = "import sys; sys.modules.update(dict.fromkeys(['click', 'rich']))\n"


def test_libraries_import_no_package_of_the_command_line() -> None:
    imports = "".join(f"from {package} import *\n" for package in PUBLIC)
    program = f"{WITHOUT_CLI}{imports}import raft_over_libp2p.raft.serving"

    subprocess.run([sys.executable, "-c", program], check=True)
