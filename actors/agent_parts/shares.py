"""The environment variables that describe a container's share of its host: threads, GPUs and addresses. Pure."""

from collections import Counter

from msgspec.structs import replace

from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import address, host_of, node_of
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.resources.bundle import Resources


def choose_gpus(wanted: Resources, workload: Workload, settings: AgentSettings, offered: Resources) -> tuple[str, ...]:
    """Return the declared names of the GPUs for a new container, on an agent that has `offered`. Only cards that are
    there are chosen, and they are shared only if too few are free."""
    if not (count := -(-wanted.scalar("gpus") // 1_000)):
        return ()
    declared = -(-offered.scalar("gpus") // 1_000)
    names = tuple(workload.present_gpus) or settings.visible_gpus[:declared] or tuple(map(str, range(declared)))
    # An executor can outlive the task that brought its GPUs.
    holders = (
        container for container in workload.containers.values() if container.gpus and held_by(container).scalar("gpus")
    )
    users = Counter(name for holder in holders for name in holder.gpus)
    return tuple(sorted(names, key=users.__getitem__)[:count])


def held_by(entry: TaskRun | Executor) -> Resources:
    """Return what a container holds: its task's resources, or its executor's with those of all its tasks."""
    if isinstance(entry, TaskRun):
        return entry.task.resources
    return sum((run.task.resources for run in entry.runs.values()), entry.info.resources)


def with_share(
    launch: LaunchContainer,
    entry: TaskRun | Executor,
    settings: AgentSettings,
    registration: Registration,
    workload: Workload,
    resources: Resources | None = None,
) -> LaunchContainer:
    """Return the launch with the variables for `resources`, by default all that `entry` holds."""
    cpus_milli = (held_by(entry) if resources is None else resources).scalar("cpus")
    defaults = {
        environment.THREADS: str(max(1, cpus_milli // 1_000)),
        environment.PYTHON_UNBUFFERED: "1",
        environment.HOST_IP: host_of(address(registration.node, "agent")),
        environment.MASTERS: ",".join(node_of(master).removeprefix("tcp://") for master in registration.masters),
    }
    if settings.resources.scalar("gpus"):
        names = (workload.present_gpus.get(name, name) for name in entry.gpus)
        visible = dict.fromkeys(environment.VISIBLE_GPUS, ",".join(names)) | environment.GPU_ORDER
        defaults |= visible
        if entry.gpus and isinstance(entry, TaskRun):  # the submitter's own value would name another task's GPUs
            launch = replace(launch, env=launch.env | visible)
    return replace(launch, default_env=defaults | settings.env)
