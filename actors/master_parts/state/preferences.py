"""Translates the labels of a framework into the `Preferences` by which the scheduler core treats the framework."""

from mesos_actor.actors.master_parts.scheduling import Preferences
from mesos_actor.actors.master_parts.state.entries import (
    FrameworkEntry,
)
from mesos_actor.actors.task_ports import port_owner
from mesos_actor.protocol.ids import (
    FrameworkId,
)
from mesos_actor.protocol.messages.jobs import (
    PARENT_LABEL,
    PLAIN_FRAMEWORK,
    WORKERS_LABEL,
    claimed_properties,
)
from mesos_actor.protocol.priorities import REVOCABLE_LABEL, min_tasks_of, nice_of, priority_of


def preferences_of(framework: FrameworkEntry, may_fix_ports: bool) -> Preferences:
    """Return what the framework's labels, capabilities and kind of job ask of the scheduler core."""
    info = framework.info
    kind = PLAIN_FRAMEWORK if framework.job is None else framework.job.properties
    return Preferences(
        principal=info.principal,
        priority=priority_of(info.labels),
        nice=nice_of(info.labels),
        takes_revocable=REVOCABLE_LABEL in info.labels or "REVOCABLE_RESOURCES" in (info.capabilities or ()),
        is_queued=kind.runs_to_completion,
        always_declares=claimed_properties(info.labels).declares_batch_demand,
        is_service=kind.runs_until_stopped,
        is_on_every_host=framework.is_on_every_host,
        may_use_unlisted_ports=may_fix_ports,
        port_owner=port_owner(info),
        min_tasks=min_tasks_of(info.labels),
        driver=FrameworkId(info.labels.get(PARENT_LABEL, "") if WORKERS_LABEL in info.labels else ""),
    )
