"""Decides which members hold the content of the pins, and finds out which members store it.

Each row uses only the rows below it:

    parts                          builds each part once
    replication, upkeep, transfer  change the holders; expire, verify and collect; upload and read
    sweeper                        shares out the pins that need a write in the background
    cluster_pins                   adds and removes pins
    moves                          changes the holders of a pin in two commits
    counts                         counts the copies of all pins
    status                         the status of one pin, and surveys of all pins
    members                        asks other members about their copies, and answers them
    placement                      the rules for copies, and the choice of holders

Invariants:

1. A status or a survey may add a holder. Only a fresh verification may drop one.
2. A write in the background depends on the pin being unchanged, so it never undoes a user's write.
3. A member that does not answer is evidence for nothing.
"""
