"""Knows which of Kubo's pins are the cluster's, and whether each copy counts.

In this package, "Kubo" also stands for a program's own store, unless a comment names the store.

Pins:

- ``owned_pins`` makes and removes the cluster's pins, under one lock for each CID.
- ``verdicts`` decides whether a copy counts, and keeps the order of the steps that make a pin.
- ``upload_pins`` pins the content of uploads, and ``upload_holds`` tells how long those pins must stay.
- ``temporary_pins`` keeps content until the members that it is allocated to have it.
- ``adoption`` finds an operator's copy, which becomes the cluster's after the commit of its pin.
- ``pinset_histories`` decides which recorded pins belong to the current history of the pinset.
- ``pin_search`` finds this peer's pins that the record has lost.

The record, which is the file ``ipfs-pins.sqlite``:

- ``record_tables`` opens it. ``pin_record`` reads and writes it, ``record_schema`` defines its tables, and
  ``record_file`` replaces it if it is damaged.
- ``damage_marks`` stores which copies are damaged or unverified, and ``doubts`` why others may be unreadable.
- ``not_owned_pins`` lists the operator's pins that serve as this peer's copies, and stay the operator's.
- ``size_record`` has the sizes of the copies.

Invariants:

1. A pin is recorded before it is made, and forgotten after it is removed. So no kill leaves a pin that
   nobody would remove.
2. An operator's pin is never removed, unless it was adopted.
3. A pin of an earlier history that the pinset lacks is a *leftover*. Only the operator removes it.
"""
