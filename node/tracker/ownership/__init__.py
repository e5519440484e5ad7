"""Knows which pins on the IPFS daemon are the cluster's, and makes and removes only those.

- ``owned_pins`` changes the daemon's pins, under one lock for each CID.
- ``pin_record`` is the file ``ipfs-pins.sqlite``. ``pinset_histories`` decides which of its entries belong
  to the current history of the pinset. ``damage_marks`` lists the copies that do not count.
- ``record_schema`` has the tables of that file, and ``record_file`` replaces it if it is damaged.
  ``owned_pins`` then has all copies verified.
- ``adoption`` finds an operator's copy, which becomes the cluster's after the commit of its pin.
- ``borrowed_pins`` lists the operator's pins that serve as this peer's copies, and stay the operator's.
- ``size_record`` has the sizes of the copies.
- ``temporary_pins`` keeps content until the members that it is allocated to have it.

Invariants:

1. A pin is recorded before it is made, and forgotten after it is removed.
2. An operator's pin is never removed, unless it was adopted.
3. A pin of an earlier history that the pinset lacks is a *leftover*. Only the operator removes it.
4. A pin that the daemon has lost is suspect when it is made again.
"""
