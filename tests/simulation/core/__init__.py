"""A deterministic simulator of Raft clusters under random faults."""
