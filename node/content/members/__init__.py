"""Asks members about their copies, and answers their questions.

``member_trackers`` asks one member, which may be this peer. ``holders`` asks all holders of some pins.
``clocks`` asks for the time, ``pin_sizes`` for the size that a root states, and ``stored_sizes`` for measured
sizes. ``member_space`` asks how full a member is that reports no space. ``receivers`` asks what a new
copy would need on a member. ``member_lag`` asks the leader whether a Go member lags.
``go_services`` serves the methods that Go has, too. ``status_service``, ``survey_service`` and
``verify_service`` serve those of Python members. Invariants:

1. Only ``MemberTrackers`` chooses between batched and single calls. A member that lacks or declines a batch
   is asked about each CID.
2. An error or a timeout is never evidence of a copy.
3. No call waits for a long verification. A holder answers PENDING after about a second, and the caller asks
   again with the age of its move. So one verification serves all callers, and no clocks are compared.
"""
