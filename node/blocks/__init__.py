"""Moves blocks between members over the cluster's connections, so their IPFS daemons need not be connected.

- ``sources`` asks the members for blocks. It keeps their order, their failures and the pace of the calls.
  ``BlockSearch`` fetches blocks in any order, to complete a stalled pin or to heal a damaged copy.
- ``read_search`` takes the blocks in order, for a read.
- ``dag_repair`` walks through a DAG, and searches for its missing and altered blocks.
- ``lacking`` counts the bytes of a DAG that the daemon would have to fetch.
- ``upload_content`` reads the blocks of an upload. ``fan_out`` shares that read between the holders.
- ``block_stream`` sends blocks to a holder, and stores them there.
- ``serving`` hands out the blocks that a member asks for.
- ``private_content`` decides which members get the blocks of a private Kubo.

Invariants:

1. This peer checks the hash of each block that it has asked for, and of each that it sends unasked.
2. A member that is silent, or that hands out no blocks, never counts as one that lacks a block.
3. Nothing here makes or removes a pin.
4. Only a few batches of a DAG's data are in memory at a time.
"""
