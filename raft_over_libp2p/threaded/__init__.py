"""``Raft`` for programs without trio. The server runs in a thread of its own."""
