"""Describes the background tasks (``node.work``) for the status, the metrics and the other members."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, TypedDict

import trio

from keys.peer_id import PeerID
from node.errors import Cause
from node.monitoring.overview_body import MemberView, OverviewBody, problem_causes
from node.rpc.peer_report import FailingTasks, PeerReport
from node.work.task import BackgroundTask


class TaskStatus(TypedDict):
    """One task of this peer. The times are ages, and ``failures`` counts since the peer's start."""

    name: str
    state: Literal["ok", "retrying", "failing"]
    last_success_s: float | None
    queue_length: int | None
    failures: int
    consecutive_failures: int
    last_error: str
    last_error_s: float | None


def task_status(task: BackgroundTask) -> TaskStatus:
    """Return the latest results of ``task``."""
    return TaskStatus(
        name=task.name,
        state="failing" if task.is_failing else "retrying" if task.consecutive_failures else "ok",
        last_success_s=_age_s(task.succeeded_at),
        queue_length=task.queue_length,
        failures=task.total_failures,
        consecutive_failures=task.consecutive_failures,
        last_error=task.last_error,
        last_error_s=_age_s(task.failed_at),
    )


def _age_s(time: float | None) -> float | None:
    return None if time is None else round(trio.current_time() - time, 3)


def failing_tasks(tasks: Iterable[BackgroundTask]) -> FailingTasks | None:
    """Return what the other members learn about ``tasks``; None unless one keeps failing."""
    if failing := [task for task in tasks if task.is_failing]:
        return FailingTasks(count=len(failing), name=failing[0].name, error=failing[0].last_error)
    return None


def task_problems(body: OverviewBody, reports: Mapping[PeerID, PeerReport | None]) -> Iterator[str]:
    """Yield one sentence for each member with failing tasks, unless ``body`` shows a more basic cause."""
    for member in body["members"] if body["leader"] else ():
        report = reports.get(PeerID.parse(member["id"]))
        if report and (failing := report.failing_tasks) and not _cannot_work(member):
            tasks = f"task {failing.name} keeps failing"
            if failing.count > 1:
                tasks = f"tasks {failing.name} and {failing.count - 1} more keep failing"
            yield f"{member['name']}: the background {tasks}: {failing.error}"


def _cannot_work(member: MemberView) -> bool:
    return (
        not member["is_reachable"]
        or member.get("not_ready") is not None
        or member["disk"] == "full"
        or member["ipfs"] == "down"
        or Cause.FULL_IPFS_DISK in problem_causes(member)
    )
