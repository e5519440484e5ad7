"""Tells in which IPFS network the members' managed Kubos are, and why one was restarted."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import trio

from keys.peer_id import PeerID
from node.config.settings import ALLOW_PUBLIC_KUBOS
from node.kubo.settings import key_fingerprint
from node.kubo.supervisor import ManagedKubo, reportable
from node.manual_pages import page_for_clients
from node.monitoring.overview_body import MemberView
from node.rpc.peer_report import KuboReport, PeerReport

_RECENT_S: Final = 3600.0


def kubo_report(kubo: ManagedKubo | None) -> KuboReport | None:
    """Return what the other members learn about this peer's managed Kubo, if it has one."""
    if kubo is None:
        return None
    failed_at = kubo.last_error_at
    is_recent = failed_at is not None and trio.current_time() - failed_at < _RECENT_S
    return KuboReport(
        key_fingerprint=key_fingerprint(kubo.config),
        restart_cause=kubo.last_error if is_recent and kubo.is_ready else "",
        sync_error=reportable(kubo.durability.error),
        past_sync_error=reportable(kubo.durability.past_error) if kubo.is_ready else "",
        withholds=kubo.config.is_private and not kubo.config.allows_public_kubos,
    )


def kubo_notes(
    members: Sequence[MemberView], answers: Mapping[PeerID, PeerReport | None]
) -> Iterator[str]:
    """Yield the notes of the status. ``answers`` has the reports of the members."""
    reports = {
        str(peer): each.content.kubo
        for peer, each in answers.items()
        if each and each.content and each.content.kubo
    }
    managed = [(each, reports[each["id"]]) for each in members if each["id"] in reports]
    networks: dict[str, list[MemberView]] = {}
    for member, report in managed:
        networks.setdefault(report.key_fingerprint, []).append(member)
    if public := networks.pop("", []):
        yield f"in the public IPFS network, where whoever knows a CID can read it: {_names(public)}"
    if networks:
        withholding = [member for member, report in managed if report.withholds]
        yield from _private_notes(members, list(networks.values()), withholding)
    if any(member["ipfs"] in {"down", "full"} for member, _ in managed):
        yield f"to repair a managed Kubo or to give it room, see {page_for_clients('docs/guide/storage.md')}"
    for member, report in managed:
        if report.past_sync_error:
            yield (
                f"{member['name']}: its Kubo syncs each block itself, which is slower, after this error: "
                f"{report.past_sync_error}. Check that disk, and then restart the peer"
            )
        if report.restart_cause not in {"", report.past_sync_error}:
            yield f"{member['name']}: its Kubo was restarted in the last hour: {report.restart_cause}"


def _private_notes(
    members: Sequence[MemberView],
    networks: Sequence[Sequence[MemberView]],
    withholding: Sequence[MemberView],
) -> Iterator[str]:
    inside = {member["id"] for network in networks for member in network}
    others = [each for each in members if each["id"] not in inside and each["ipfs"] != "none"]
    # Only a member that has answered has an implementation.
    outside = [each for each in others if each.get("implementation")]
    unknown = [each for each in others if each not in outside]
    if len(networks) > 1:
        groups = "; ".join(map(_names, networks))
        yield f"the private IPFS network is split until all members have one secret: {groups}"
    elif others:
        yield f"in the private IPFS network: {_names(networks[0])}"
    else:
        yield "all holders are in a private IPFS network"
    if outside:
        yield f"without a private managed Kubo, so their copies may be public: {_names(outside)}"
    if outside and withholding:
        yield (
            f"members with other Kubos get no content from {_names(withholding)}; to allow that, set "
            f"{ALLOW_PUBLIC_KUBOS} there"
        )
    if unknown:
        yield f"the IPFS network of these members is not known: {_names(unknown)}"


def _names(members: Iterable[MemberView]) -> str:
    return ", ".join(sorted(member["name"] for member in members))
