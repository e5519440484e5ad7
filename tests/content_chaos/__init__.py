"""Five real peers with real Kubo daemons, under uploads, moves, garbage collection and faults.

``uploads`` makes the content, and ``workload`` has the clients. ``nemesis`` kills, wipes and damages the
``machines``, as far as ``last_copies`` allows by what is on the ``disks``. ``verdict`` judges the end.
``run`` puts these together, and each writes to the ``journal``.
"""
