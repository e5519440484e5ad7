"""Keeps the one account of this peer's space. Nothing here does I/O.

``Member`` builds one ``SpaceAccount``, and passes it to each part that stores or removes content. The parts
report what they do, and ``node.space`` reports what it measures. So all of them decide from the same figures.

- ``sizes``: the size of the repository, its limit, the floor, and whether the member is *full*.
- ``reservations``: the space that is set aside for content on its way.
- ``garbage``: how much a garbage collection could free.
- ``needs``: the pins and uploads that wait for space.
- ``space``: the account, which has the four parts above, and ends writes at the floor.
"""
