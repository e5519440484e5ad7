"""hashicorp/raft's messages and log entries as bytes. Import each name from its module."""

from raft_over_libp2p.deprecation import moved_names

__getattr__ = moved_names(
    __name__,
    {
        f"{__name__}.configuration": "GoConfigurationCodec decode_configuration encode_configuration",
        f"{__name__}.framing": "DecodedRequest DecodedResponse RequestReader ResponseReader "
        "UnknownRPCType",
        f"{__name__}.go_time": "unix_ns",
        f"{__name__}.header": "PROTOCOL_VERSION RPCHeader RPCType check_protocol_version "
        "check_snapshot_version",
        f"{__name__}.log_entry": "decode_entry encode_entry",
        f"{__name__}.outcomes": "Outcome outcome_of",
        f"{__name__}.requests": "encode_request",
        f"{__name__}.responses": "encode_response",
    },
)
