"""The pinset of a peer in a database, and searches in it."""
