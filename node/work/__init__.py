"""Generic tools for background tasks: periodic workers, retry queues, backoff and batching.

A ``Worker`` repeats one step. A ``WorkQueue`` runs a job for each key that is added. Both are a
``BackgroundTask``, which records the results. ``Backoff`` computes all growing pauses. ``BatchSize`` and
``CallGroups`` put many items into one call. ``Pace`` makes a long scan give way to writes.
``gather_after`` lets a follower of the pinset take a burst of writes in batches. Invariants:

1. No task fails silently. An expected error is recorded, and is one warning if it lasts. Any other error
   stops the peer.
2. Failing work slows down. A new request does not end the pause after a failure.
3. Memory is bounded, and nothing is stored. The owner of a queue must find its work again after a restart.

A class lists its tasks in the attribute ``tasks``. ``Member`` shows them in the status and the metrics.
"""
