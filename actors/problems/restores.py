"""Names the work that is newer than the backup from which the registry was restored."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...protocol.ids import id_number
from ...protocol.task_state import TERMINAL
from ..leader_state.cluster_state import ClusterState
from ..leader_state.entries import FrameworkEntry
from .problem import Problem, command, counted, named


def of_orphan(orphan: FrameworkEntry) -> Problem:
    running = sum(task.state not in TERMINAL for task in orphan.tasks.values())
    return Problem(
        kind="job-newer-than-backup",
        severity="warning",
        title=f"{orphan.info.name} is newer than the restored backup",
        text=f"The job keeps its {counted(running, 'running task')}, but its definition is lost, so no other task "
        "starts.",
        remedy="Cancel the job when that suits you, and apply or submit it again. Its volumes stay.",
        command=command("cancel", str(id_number(orphan.framework_id))),
        since_us=orphan.admitted_us,
        framework_id=orphan.framework_id,
    )


def of_newer_copies(cluster: ClusterState, frameworks: Iterable[FrameworkEntry]) -> Iterator[Problem]:
    """Yield a problem for each service with copies that began between the backup and the restore."""
    if not cluster.backup_us:
        return

    for service in frameworks:
        tasks = service.tasks.values() if service.job and service.job.properties.has_copies else ()
        newer = [task.task_id for task in tasks if cluster.backup_us < task.launched_us < cluster.founded_us]
        if newer:
            yield Problem(
                kind="copies-newer-than-backup",
                severity="warning",
                title=f"{service.info.name} has copies that are newer than the restored backup",
                text="The copies keep running, but a replacement would get the definition in the backup: "
                f"{named(newer)}.",
                remedy="Apply the service's latest file. If that changes nothing, restart the service.",
                command=command("why", str(id_number(service.framework_id))),
                since_us=cluster.founded_us,
                count=len(newer),
                framework_id=service.framework_id,
            )
