"""Decides which members hold the content of the pins, and finds out which members store it.

A status or a survey may add a holder. Only a fresh verification may drop one.

Writes
    ``cluster_pins`` adds and removes pins. ``allocation`` and ``own_allocator`` choose the first holders, by
    the metrics of ``informer`` and ``metric_store``. ``uploads`` and ``delivery`` send them the
    ``upload_content``, which their ``block_intake`` stores. ``pushes`` sends stored content to a holder
    that can neither fetch nor pull it.
    ``replacing``, ``shards``, ``clocks`` and ``follower`` have the rules for replaced pins, sharded files,
    expiry and follower mode. ``garbage`` runs the garbage collection of the cluster.

Copies
    ``copies`` has the pure rules. ``member_trackers`` calls one member, and ``holders`` all holders of some
    pins. ``services``, ``settling``, ``unusual`` and ``verify_service`` answer these calls.
    ``verify_round`` has all holders verify on request.
    ``cluster_status``, ``pin_status``, ``outcomes`` and ``orphans`` make the status that users see.

Surveys and counts
    ``surveyor`` and ``survey_round`` ask all members about all pins. ``status_table`` and ``pin_survey``
    hold the answers. ``counter`` repeats a count: ``missing_copies`` asks, and ``census_round`` adds up
    ``copy_counts`` from ``placement_counts``, ``placements`` and ``pinset_versions``. ``pinset_check``
    compares the pinsets of the members.

Changing holders
    ``planner`` is pure, and chooses the holders for a goal. ``reconciler`` carries out the plans for a
    batch, with ``known_copies`` and the two commits of ``moves``. The other files supply its pins:
    ``repair`` and ``drain`` on request (with ``progress``, ``cordon`` and ``drain_checks``), ``handovers``
    for unfinished moves, and ``duties`` for lost holders and for the ``repair_queue`` that the counts find.
"""
