"""The conditions of an unhealthy host, and the messages about its health: between an agent and its port `health`, and
from the leader to the agent.
"""

from collections.abc import Sequence
from itertools import pairwise

from mesos_actor.protocol.ids import ContainerId, Term
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.values import Condition

HEALTH_CHECK = "health-check"
"""The condition of a host on which the operator's health check program has failed."""
UNCHECKED = "unchecked"
"""The condition of a host on which the operator's health check has not ended yet since the agent's start."""
NOEXEC = "noexec"
"""The condition of a host that runs no programs from its work directory."""
ENGINE = "docker"
"""The condition of a host whose Docker Engine does not answer. It keeps away only the work for the engine."""
FIREWALL = "firewall"
"""The condition of a host that drops forwarded packets. It keeps away only the work on the network `bridge`."""
GPUS = "gpus"
"""The condition of a host that lacks some of its GPUs. The others are still offered."""
FEWER_RESOURCES = "fewer-resources"
"""The condition of a host that has come back with less than it had."""
PYTHON = "python"
"""The condition of a host on which the agent's helper processes do not start."""
DISK_HANGS = "disk-hangs"
"""The condition of a host whose agent has waited for a write for DISK_SLOW_US."""
DISK_SLOW_US = 30_000_000
"""The time that an agent waits for a write before it reports that its disk hangs."""
SLOW_SYNC_US = 250_000
"""The sync time below which an agent's disk never counts as slow."""
SLOW_HANDLER_US = 500_000
"""The timer delay below which an agent's processor never counts as slow."""
OLD_LAUNCHER = "old-launcher"
"""The condition of a host whose launcher cannot apply all keys of its agent's release."""
LAUNCHER = "launcher"
"""The condition of a host whose launcher does not answer, or does not start."""
PATIENCE_US = {DISK_HANGS: 150_000_000, LAUNCHER: 245_000_000}
"""How long each of these conditions may last before its host counts as silent. With them, a host can neither start a
task nor report an end. A busy disk can take a minute or two for a sync, and the agent first tries to replace its
launcher.
"""
CRASHES = "crashes"
"""The condition of a host that gets no tasks for a while after MAX_CRASHES crashes within a day."""
MAX_CRASHES = 3
"""The number of crashes within a day after which a host gets no tasks for a while."""
MAX_REST_US = 3_600_000_000
"""The longest time for which a host gets no tasks after repeated crashes."""

OBSTACLES = {
    FIREWALL: "the host's firewall drops the packets of the network bridge",
    ENGINE: "the host's Docker Engine does not answer",
}
"""The conditions that keep only some jobs away from a host, and what such a job is told."""


def has_lasted_too_long(condition: Condition, agent_now_us: int) -> bool:
    """Whether the host counts as silent because of this condition."""
    patience_us = PATIENCE_US.get(condition.kind)
    return patience_us is not None and agent_now_us - condition.since_us >= patience_us


def rest_us(crashes_us: Sequence[int]) -> int:
    """Return how long a host must stay up after the last of these crashes: twice as long as it has between them."""
    if len(crashes_us) < MAX_CRASHES:
        return 0
    longest_us = max(later - earlier for earlier, later in pairwise(crashes_us[-MAX_CRASHES:]))
    return min(2 * longest_us, MAX_REST_US)


class RecordsWritten(Message, frozen=True):
    """A message from an agent to itself, which arrives when the agent's earlier records are on disk."""


class WriteTimed(Message, frozen=True):
    """A message from an agent to itself, which arrives when the write that began at `started_us` is on disk. It samples
    the disk's speed.
    """

    started_us: int


class CheckHost(Message, frozen=True):
    """An agent's request to run the built-in host checks now, because a launch has failed on account of the host. Only
    a change is reported.
    """


class CountGpus(Message, frozen=True):
    """An agent's request to its port `health` to detect the host's GPUs now. Answer: GpusCounted."""

    number: int
    """Grows with each request."""


class GpusCounted(Message, frozen=True):
    """A report to the agent of which of its declared GPUs are present. Also sent regularly, without a request."""

    count: int
    missing: tuple[str, ...] = ()
    """The names of the missing GPUs, as far as they are known."""
    number: int = 0
    """The number of the last CountGpus before the count began."""
    present: dict[str, str] = {}
    """The declared name of each GPU that is there -> the name by which a program finds that card now. The two differ
    for an index, once the driver has numbered its cards anew."""
    stranded: tuple[ContainerId, ...] = ()
    """The containers to which the containerizer has assigned a card that is missing now."""
    lost: tuple[str, ...] = ()
    """The declared names of the missing GPUs that have been there since the host's boot."""
    fault: str = ""
    """Why cards that the host has count as missing."""


GPU_INTERVAL_US = 5_000_000
"""The pause between two readings of the GPUs."""


class GpuReading(Value, frozen=True):
    """The measurements of one GPU, from its driver. A field has its default if the driver does not report it."""

    model: str = ""
    """The GPU's model, such as `NVIDIA RTX A6000`."""
    memory_bytes: int = 0
    used_bytes: int | None = None
    busy_percent: int | None = None
    """The part of the last moment, at most a second, in which the GPU has computed."""
    error: str = ""
    """Why something is unknown."""


class GpusMeasured(Message, frozen=True):
    """A report to the agent with a reading of each present GPU that it may give out. Sent regularly."""

    cards: dict[str, GpuReading]
    """The reading of each GPU, by its declared name."""
    assigned: dict[ContainerId, tuple[str, ...]] = {}
    """The names of the cards that the containerizer has assigned to each container."""


class HostMeasured(Message, frozen=True):
    """A periodic report of the whole host's load. It is also the row of an agent's query `load`."""

    load_milli: int
    """The load average of five minutes, in thousandths."""
    free_bytes: int
    """The memory that is not even used as a cache."""


class AcceptResources(Message, frozen=True):
    """The leader's message to an agent that an operator has uncordoned its host, and so accepts the condition
    `fewer-resources` or `crashes`.
    """

    term: Term
