"""Brings content to its holders, and reads it from them. ``node.blocks`` moves the blocks.

- ``uploads`` chooses the holders of new content, and commits its pin.
- ``delivery`` sends the blocks to the holders. ``confirmation`` waits until they report the pin.
  Concurrent uploads of tiny files share these calls.
- ``block_pushes`` delivers stalled pins to holders that do not pull blocks, such as Go members.
- ``reads`` gives a download its blocks, and ``read_ahead`` fetches them early.
  ``reads`` also has a holder verify its copy after a read has missed a block there.

Invariants:

1. An upload succeeds only with evidence of its copies. Sent blocks and timeouts are no evidence.
2. Only an upload writes to the pinset, and it removes no pin.
3. A read begins only at a root in the pinset, and returns only blocks with the right hash.
"""
