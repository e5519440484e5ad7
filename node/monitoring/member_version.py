"""Tells which program and version a member runs."""

import re
from typing import Final, Literal, NamedTuple

from node.rpc.peer_report import PeerReport

EARLIER_RELEASE: Final = "0.3 or older"
_OF_EARLIER_RELEASES: Final = "0.1.0"
"""0.1, 0.2 and 0.3 all describe themselves with this version."""
_OF_GO: Final = re.compile(r"[1-9]\d{0,3}\.\d{1,4}\.\d{1,4}(-[0-9A-Za-z.-]{1,20})?")
"""IPFS Cluster 1.x, without the commit that follows a plus sign."""
_MAX_CHARACTERS: Final = 40


class MemberVersion(NamedTuple):
    """Both fields are None if the member has not told."""

    implementation: Literal["python", "go"] | None = None
    version: str | None = None


def version_of(report: PeerReport | None, described: str) -> MemberVersion:
    """Return the version of a member that has just answered.

    ``report`` is None if it serves none, as Go and 0.1 do. ``described`` is the version in its description,
    which may be some seconds old.
    """
    if report is not None:
        return MemberVersion("python", report.version[:_MAX_CHARACTERS] or EARLIER_RELEASE)
    if described == _OF_EARLIER_RELEASES:
        return MemberVersion("python", EARLIER_RELEASE)
    if found := _OF_GO.match(described):
        return MemberVersion("go", found[0])
    return MemberVersion()
