"""Runs clusters of real peers in network namespaces under faults, and checks them with porcupine."""
