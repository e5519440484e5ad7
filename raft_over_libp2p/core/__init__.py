"""The Raft core: a deterministic state machine without I/O. Start with ``machine.py``.

"Rule 9" in a comment means rule 9 of ``docs/internals/mixed-cluster-rules.md``; "thesis 4.2.3" is a
section of Ongaro's "Consensus: Bridging Theory and Practice", and "Figure 2" is in the Raft paper.
"""
