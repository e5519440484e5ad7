"""Simulates members with their IPFS daemons, and checks that no content is lost."""
