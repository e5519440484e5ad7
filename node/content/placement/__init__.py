"""Chooses the holders of pins, and has the rules for what counts as a copy.

``allocation`` chooses the first holders, perhaps with a program's ``custom_allocator``. ``planner`` chooses
those of a stored pin. Both use the metrics that each ``informer`` publishes and ``metric_store`` keeps.
``balance`` chooses the moves of a rebalance.
``cordon`` keeps new pins away from a drained member. ``copy_rules``, ``orphaned_pins``, ``pin_dates``,
``pin_placement`` and ``replaced_pins`` are rules without I/O. Invariants:

1. Nothing here writes to the pinset.
2. Only a member with current metrics becomes a new holder.
3. Members that share an IPFS daemon are one copy.
"""
