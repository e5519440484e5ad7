"""``make other-libp2p``: our host against go-libp2p and js-libp2p."""
