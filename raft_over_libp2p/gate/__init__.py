"""Keeps other clusters, and a server's own lost state, away from the core.

Raft assumes that all servers share one history, and that no server forgets what it wrote. ``identity``
and ``admission`` have the rules for the cases in which that is false. ``gate`` applies them to each message.
"""
