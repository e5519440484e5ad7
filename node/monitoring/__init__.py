"""Tells operators and programs how this peer and its cluster are doing. It writes no pin and no log entry.

- ``overview``, ``overview_body``: the whole cluster and its problems, from a report of each member.
- ``reachability``, ``member_version``, ``connections``, ``timeout_advice``:
  the overview's parts about members and their connections.
- ``content_overview``, ``block_checks``: its parts about copies and damage.
- ``status_body``, ``task_status``: this peer's Raft server and background tasks.
- ``digest_check``, ``write_history``: the measurements. ``node.space`` has those of space.
- ``slow_disks``: which members' disks delay writes.
- ``usage``, ``balance_advice``: what uses the space of each member, and whether a rebalance would help.
- ``events``, ``raft_monitor``, ``condition_monitor``: what has happened, for the log and the web page.
- ``watches``: streams of changes for programs.
- ``log_output``, ``log_levels``, ``journal``, ``start_report``: the daemon's log.

Invariants:

1. Any member gives an overview within ``OVERVIEW_CALL_S``. What a member did not tell counts as unknown.
2. The most likely cause is the first problem. The failing tasks of a member are one problem, which is left
   out while a more basic cause is shown.
3. A task fails only because of this peer. Another member that does not answer is that member's problem.
4. Other members choose parts of the texts. Each output escapes them, and no label of a metric has an error.
"""
