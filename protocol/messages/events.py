"""The entries of the cluster's event journal."""

from collections.abc import Sequence

from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.messages.base import Value

EVENT_KINDS = {
    "cluster": (
        *("leader-elected", "weight-set", "maintenance-changed", "agent-added", "agent-disconnected"),
        *("agent-reconnected", "agent-unreachable", "agent-gone", "agent-not-ready", "agent-ready"),
        *("agent-cordoned", "agent-draining", "agent-drained", "agent-uncordoned", "quota-set"),
        *("agent-withheld", "agent-quarantined", "agent-released"),
    ),
    "frameworks": (
        *("framework-subscribed", "framework-disconnected", "framework-removed", "resources-changed"),
        "service-changed",
    ),
    "tasks": ("task-refused", "task-failed", "task-killed", "task-lost", "task-preempted"),
}
"""The kinds of events by topic. Each topic has its own limit, so failing tasks cannot evict the events of hosts."""
TOPIC_OF = {kind: topic for topic, kinds in EVENT_KINDS.items() for kind in kinds}
"""The topic of each kind of event."""
ROLE_EVENT_KINDS = ("weight-set", "quota-set")
"""The kinds of events whose cause may describe any role. Only principals that see all roles get them."""
MAX_EVENTS = 1_000
"""The most events kept per topic; the owner with most loses its oldest."""


class ClusterEvent(Value, frozen=True):
    """An entry of the event journal: a change in the cluster, with its cause. Ids that do not apply are empty."""

    position: tuple[int, int]
    """The leader's term, and the event's number in that term. Positions order all events of a cluster."""
    time_us: int
    kind: str
    cause: str = ""
    agent_id: str = ""
    hostname: str = ""
    framework_id: str = ""
    task_id: str = ""
    owner: str = ""
    """The team of the framework's principal; set only while the access table is enforced."""
    job_name: str = ""
    """The job's name. This and the next three are set only for the end of a job."""
    job_number: int | None = None
    job_owner: str = ""
    """The person who owns the job."""
    job_state: str = ""
    """`finished`, `failed`, `cancelled` or `skipped`."""


def newest_events(events: Sequence[ClusterEvent], count: int = MAX_EVENTS) -> tuple[ClusterEvent, ...]:
    """Return at most `count` of the events, in their order. The owners with most lose their oldest."""
    gone = evicted([event.owner for event in events], len(events) - count)
    return tuple(event for at, event in enumerate(events) if at not in gone)
