"""Tells what the members do about pins. It changes no pin.

- ``cluster_status`` is the entry point. For one pin, it asks the holders. ``shards`` finds a file's parts.
- A *survey* asks all members about all pins. ``surveyor`` chooses the question, ``survey_round`` asks it,
  and ``probe`` checks the members for a count. ``status_table`` and ``survey_result`` hold the answers.
- ``api_results`` and ``pinning_service_status`` convert statuses for the APIs.
- ``pinset_check`` compares this peer's pinset with that of another member.

Invariants:

1. A Python member names only its unusual pins. Its silence proves a copy only if it had that version of the
   pin during its whole listing. The holders of a pin that changes meanwhile are asked about it again.
2. A survey ends each member as proven, probed or unknown. A probe is enough to count a copy, but never to
   give one up.
3. A member that fails is an entry in the result, and no error. A busy one sends a sign of life every second.
4. Memory does not grow with the pinset. Answers beyond 512 KiB go into a temporary file in the peer's
   folder. The file has no name, so a crash leaves nothing behind.
"""
