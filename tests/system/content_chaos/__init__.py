"""Five real peers with real Kubo daemons, under uploads, moves, garbage collection and faults.

``uploads`` makes the content, and ``workload`` has the clients. ``nemesis`` kills, wipes and damages the
``machines``, as far as ``last_copies`` allows by what is on the ``disks``. ``verdict`` judges the end.
``vitals`` watches the processes. ``run`` puts these together by a ``plan``, and each writes to the ``journal``.

A hard run has two groups of ``sites``, and the ``hard_pins`` of unusual ``dags``. It ends with ``scenes``,
in which the ``observer`` collects facts for the judges in ``harm``.

A managed run has ``managed_machines``, each on a ``small_disk``, and the clients of ``managed_workload``.
It ends with the ``recovery``, and is also judged by the ``space_rules``.
"""
