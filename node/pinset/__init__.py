"""The pinset of a peer in a database, and searches in it.

A daemon or a ``ClusterPeer`` keeps the pinset in SQLite. A bare ``Consensus`` keeps it in memory
(``pinstate/state.py``). Both pinsets are immutable, so a listing or a snapshot reads one state while the
peer applies more entries.

- ``machine.py``: decides at the start whether the database is intact and fits the log; holds entries back
  if the disk is slow or full.
- ``stored_state.py``: a pinset: one version of the database, and the changes since then in memory.
- ``writer.py``: writes those changes in a thread, about once a second, and gives each pin its ``created``.
- ``database.py``: the tables; keeps replaced rows while a version needs them; verifies checksums.
- ``digest.py``: the digest of the stored pins, and its checkpoints by log index;
  ``node/monitoring/digest_check.py`` compares them between members.
- ``loading.py``: builds a new file from a snapshot.
- ``backfill.py``, ``completion.py``: add the indexes of that file in the background; make searches wait or
  fail until then.
- ``reader.py``, ``lookahead.py``: read in threads; look up the pins of committed entries before these are
  applied.
- ``search.py``, ``terms.py``, ``index.py``: what a search asks for, what the index holds, and how it is
  read.
- ``date_order.py``: cuts a search into pages, and sorts the pins of one name by their dates.
- ``pin_clock.py``: the clock that gives pins those dates.

Threads read the pages of listings, searches and counts. A lookup by CID costs less than the switch to a
thread, so it stays on the event loop until a query takes over 40 ms. Lookups then go to threads for a while.

A new file with more than 10 000 pins serves before it has its search indexes. Until the backfill has ended,
a search through the API fails with 503, and the background tasks that need an index wait.

A restart applies no entry again that the database holds. So the writer first waits until the addresses of
those entries are in the ``peerstore`` file, which another thread writes (``node/swarm/addresses.py``).
"""
