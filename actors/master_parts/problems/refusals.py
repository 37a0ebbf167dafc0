"""Detects a job that waits because hosts keep refusing it (master_parts/refusals.py)."""

from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, sentence
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.task_state import TaskState

REFUSALS = 3
"""The number of refusals in a row by one host that make a problem."""


def of_refusals(cluster: ClusterState, job: FrameworkEntry) -> Problem | None:
    """Return a problem if the job waits, or tries again, while a host keeps refusing it."""
    repeated = [pause for pause in cluster.pauses.of_job.get(job.framework_id, {}).values() if pause.count >= REFUSALS]
    if not repeated:
        return None

    is_waiting = any(demand.count > demand.spare and demand.role not in job.suppressed for demand in job.demands)
    tried = {task.agent_id for task in job.tasks.values() if task.state is TaskState.STAGING}
    stuck = [pause for pause in repeated if (pause.is_on and is_waiting) or pause.agent_id in tried]
    stuck = [pause for pause in stuck if pause.agent_id in cluster.agents]
    if not stuck:
        return None

    last = max(stuck, key=lambda pause: pause.last_number)
    hostname = cluster.agents[last.agent_id].info.hostname
    return Problem(
        kind="launches-refused",
        severity="warning",
        title=f"{job.info.name} waits for a host that takes it",
        text=sentence(f"The host {hostname} has refused it {counted(last.count, 'time')} in a row. Last: {last.text}"),
        remedy="Correct that, or add a host. The cluster tries again at least once a minute.",
        command=command("why", str(id_number(job.framework_id))),
        since_us=last.since_us,
        framework_id=job.framework_id,
    )
