"""The JSON row types for hosts and their pools."""

from typing import NotRequired, TypedDict

from mesos_actor.protocol.ids import Address, AgentId
from mesos_actor.protocol.rows import Amounts, JsonObject


class HostCordon(TypedDict):
    """An operator's request that a host gets no new tasks."""

    since_us: int
    """When it was requested."""
    reason: NotRequired[str]
    """The operator's reason."""
    drain: NotRequired[JsonObject]
    """Present for a drain, with those of `deadline_ms`, `max_grace_ms`, `mark_gone`, `force`, `lose` that are set."""


class HostCondition(TypedDict):
    """A current problem of a host."""

    kind: str
    """One word, such as `disk-full`."""
    text: str
    """A description for operators."""
    since_us: int
    """When it began."""
    blocks_launches: bool
    """Whether the host gets no tasks while it lasts."""


class HostRow(TypedDict):
    """A host with its state and resources: a row of the query `agents`. Of the optional keys, an unreachable or gone
    host has `since_us`, `at_stake`.
    """

    agent_id: AgentId
    """The id of its agent."""
    hostname: str
    """Its name."""
    address: Address
    """Where its agent listens."""
    state: str
    """`active`, `disconnected`, `recovering` (not yet back after a change of leader), `unreachable` or `gone`."""
    mode: str
    """What operators have requested: `cordoned`, `draining`, `drained`, `scheduled`, `down`, or nothing."""
    cordon: HostCordon | None
    """Its cordon or drain."""
    resources: Amounts
    """All that it has."""
    attributes: dict[str, str]
    """Its attributes, for constraints."""
    version: str
    """Its agent's release."""
    release: str
    """The newest release, such as `0.6`, whose keys all work there. Constraints call it `mesos-actor`."""
    isolation: str
    """`cgroups`, or `process`, which enforces no limits."""
    warning: str
    """What its agent wants operators to know, or empty."""
    unenforced: list[str]
    """What its agent cannot enforce."""
    at_stake: NotRequired[dict[str, str]]
    """During a drain, for operators: what its removal would destroy, by the names that `--lose` takes."""
    ephemeral: NotRequired[bool]
    """True if it has joined with `--ephemeral`."""
    ends_us: NotRequired[int]
    """When it stops its tasks, if it has an end time."""
    since_us: NotRequired[int]
    """When it became unreachable or gone."""
    used: NotRequired[Amounts]
    """What tasks and executors hold."""
    offered: NotRequired[Amounts]
    """What is in unanswered offers."""
    revocable: NotRequired[Amounts]
    """What it lends to revocable tasks, if anything."""
    origin: NotRequired[str]
    """The IP address from which its agent has connected, if known."""
    tasks: NotRequired[int]
    """Its live tasks."""
    executors: NotRequired[int]
    """Its executors."""
    failures: NotRequired[int]
    """How many tasks in a row have failed quickly there."""
    unavailability: NotRequired[JsonObject | None]
    """Its planned maintenance: `start_ns`, and `duration_ns` if that has an end."""
    conditions: NotRequired[list[HostCondition]]
    """Its current problems."""


class PoolHostRow(TypedDict):
    """A host of a pool."""

    hostname: str
    """Its name."""
    state: str
    """`starting`, `running`, `idle`, `draining` or `stopping`."""
    since_us: int
    """When it was asked for."""


class PoolRow(TypedDict):
    """A pool of hosts that are started and ended by demand."""

    name: str
    """Its name."""
    provider: str
    """What starts its hosts."""
    resources: Amounts
    """What each host has."""
    attributes: dict[str, str]
    """Each host's attributes."""
    min: int
    """The fewest hosts."""
    max: int
    """The most hosts."""
    idle_time_ms: int
    """How long a host may be idle."""
    hosts: list[PoolHostRow]
    """All that count towards `max`."""
    host_hours: float
    """The time of all its hosts so far, each from its launch to its confirmed end."""
    removed: bool
    """Whether it only waits for its hosts to leave."""
    problem: str
    """What has failed, in the provider's words; or empty."""
    file: NotRequired[str]
    """For operators: its file, as JSON."""
