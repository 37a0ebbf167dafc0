"""Reports the problems after a restore from a backup: jobs that are held, and work that is newer than the backup."""

from collections.abc import Iterable, Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.task_state import HELD_BY_RESTORE, TERMINAL

MAX_LISTED = 20
"""The most held jobs that the problem of a restore names."""
MAX_NAME_CHARS = 64
"""The most characters of a held job's name that the problem shows."""


def of_held_jobs(view: View) -> Iterator[Problem]:
    """Yield one problem from a restore until its release. A member gets it only if a job that she sees is held."""
    cluster = view.cluster
    if not cluster.restore.is_held:
        return

    restored = filter(cluster.restore.holds, view.viewer.frameworks())
    held = [job for job in restored if job.progress is None or job.progress.paused == HELD_BY_RESTORE]
    if not held and not cluster.access.has(view.viewer.principal, "all"):
        return

    title = "The cluster was restored from a backup"
    sentences = []
    if held:
        title = f"{counted(len(held), 'job is', 'jobs are')} {HELD_BY_RESTORE}"
        names = [f"{job.info.name[:MAX_NAME_CHARS]} ({id_number(job.framework_id)})" for job in held]
        sentences.append(f"These jobs may have run since the backup, and start nothing: {named(names, MAX_LISTED)}.")

    hosts = [cluster.agents[agent_id].info.hostname for agent_id in cluster.not_reregistered]
    hosts += [agent.info.hostname for agent in cluster.inactive_agents.values() if agent.state == "unreachable"]
    if hosts:
        sentences.append(f"Hosts that are away may know of more finished work: {named(hosts)}.")
    sentences.append("Keys and rights that were revoked since the backup are valid again.")

    yield Problem(
        kind="restore-held",
        severity="critical" if held else "warning",
        title=title,
        text=" ".join(sentences),
        remedy="An operator must repeat the revocations since the backup, cancel the jobs that must not run again, "
        "and then release the rest.",
        command=command("release", "--restored"),
        since_us=cluster.restore.founded_us,
        count=max(1, len(held)),
    )


def of_awaited_hosts(view: View) -> Iterator[Problem]:
    """Yield a problem if only hosts that are away keep the released jobs from starting."""
    cluster = view.cluster
    if cluster.restore.is_held or not cluster.awaits_hosts_after_restore(view.now_us):
        return

    hosts = [cluster.agents[agent_id].info.hostname for agent_id in cluster.not_reregistered]
    yield Problem(
        kind="restore-awaits-hosts",
        severity="critical",
        title="No task starts until the hosts are back after the restore",
        text=f"The leader waits for {named(hosts)}, at most for reregister_window.",
        remedy="Start the agents, or mark the hosts as gone that will never return.",
        command=command("hosts"),
        since_us=cluster.restore.founded_us,
        count=len(hosts),
    )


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


def of_newer_instances(cluster: ClusterState, frameworks: Iterable[FrameworkEntry]) -> Iterator[Problem]:
    """Yield a problem for each service with instances that began between the backup and the restore."""
    if not cluster.restore.backup_us:
        return

    for service in frameworks:
        tasks = service.tasks.values() if service.job and service.job.properties.has_service_instances else ()
        newer = [
            task.task_id for task in tasks if cluster.restore.backup_us < task.launched_us < cluster.restore.founded_us
        ]
        if newer:
            yield Problem(
                kind="copies-newer-than-backup",
                severity="warning",
                title=f"{service.info.name} has instances that are newer than the restored backup",
                text="The instances keep running, but a replacement would get the definition in the backup: "
                f"{named(newer)}.",
                remedy="Apply the service's latest file. If that changes nothing, restart the service.",
                command=command("why", str(id_number(service.framework_id))),
                since_us=cluster.restore.founded_us,
                count=len(newer),
                framework_id=service.framework_id,
            )
