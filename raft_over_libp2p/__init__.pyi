# ruff: noqa: I001 - isort would put each name into a statement of its own
# The public names. ``__init__.py`` reads them from here and imports each one when it is first used.

from .changes import (
    Change as Change,
    Changes as Changes,
)
from .config import (
    RaftConfig as RaftConfig,
    ReloadableConfig as ReloadableConfig,
)
from .core.ready import (
    Alarm as Alarm,
    ConfigurationChanged as ConfigurationChanged,
    HeartbeatFailed as HeartbeatFailed,
    HeartbeatResumed as HeartbeatResumed,
    LeaderChanged as LeaderChanged,
    Removed as Removed,
    Role as Role,
    RoleChanged as RoleChanged,
    TransferEnded as TransferEnded,
)
from .errors import (
    ChangeConflict as ChangeConflict,
    ChangeInProgress as ChangeInProgress,
    ClusterExists as ClusterExists,
    CorruptLog as CorruptLog,
    CorruptSnapshot as CorruptSnapshot,
    DataDirLocked as DataDirLocked,
    DiskFull as DiskFull,
    DurabilityLost as DurabilityLost,
    FilesLost as FilesLost,
    ForwardingUnsupported as ForwardingUnsupported,
    InconsistentState as InconsistentState,
    InvariantViolation as InvariantViolation,
    LocalProtocolError as LocalProtocolError,
    NoLeader as NoLeader,
    NoState as NoState,
    NotAMember as NotAMember,
    NotReady as NotReady,
    NotLeader as NotLeader,
    OutcomeUnknown as OutcomeUnknown,
    PeerNotAdded as PeerNotAdded,
    ProposalRefused as ProposalRefused,
    RaftError as RaftError,
    ReadIndexUnsupported as ReadIndexUnsupported,
    RemoteProtocolError as RemoteProtocolError,
    RequestExpired as RequestExpired,
    StateLost as StateLost,
    LogForked as LogForked,
    StorageError as StorageError,
    TooManyOpenFiles as TooManyOpenFiles,
    TransferInProgress as TransferInProgress,
    UnauthorisedPeer as UnauthorisedPeer,
)
from .json_state import (
    JSONCodec as JSONCodec,
    JSONState as JSONState,
    Operation as Operation,
)
from .oplog import (
    OpLog as OpLog,
    State as State,
)
from .raft.metrics import (
    Durations as Durations,
    RaftMetrics as RaftMetrics,
)
from .raft.observers import (
    Observer as Observer,
    PeerChanged as PeerChanged,
)
from .raft.raft import Raft as Raft
from .raft.recover_cluster import recover_cluster as recover_cluster
from .raft.request_ids import (
    AppliedOnce as AppliedOnce,
    RequestID as RequestID,
    RequestOutcome as RequestOutcome,
    RequestState as RequestState,
)
from .raft.state_machine import (
    FSM as FSM,
    DecodingFSM as DecodingFSM,
    OpCodec as OpCodec,
    StateMachine as StateMachine,
)
from .raft.status import (
    PeerFailure as PeerFailure,
    PeerStatus as PeerStatus,
    RaftStatus as RaftStatus,
)
from .storage.bootstrap import (
    bootstrap_cluster as bootstrap_cluster,
    get_configuration as get_configuration,
    has_existing_state as has_existing_state,
)
from .storage.cluster_store import MemberFile as MemberFile
from .storage.data_folder import DataFolder as DataFolder
from .storage.interface import Stores as Stores
from .storage.memory import MemoryStores as MemoryStores
from .storage.peers_json import read_peers_json as read_peers_json
from .threaded.asyncio_raft import AsyncioRaft as AsyncioRaft
from .threaded.blocking_raft import BlockingRaft as BlockingRaft
from .transport.libp2p_transport import Libp2pTransport as Libp2pTransport
from .types import (
    Configuration as Configuration,
    Index as Index,
    LogEntry as LogEntry,
    LogType as LogType,
    Server as Server,
    ServerID as ServerID,
    Suffrage as Suffrage,
    Term as Term,
)
