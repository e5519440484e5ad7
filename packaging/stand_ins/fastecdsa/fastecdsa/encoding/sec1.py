"""libp2p imports this name."""

SEC1Encoder = None
