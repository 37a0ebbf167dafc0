"""The JSON row types for the queue: waiting jobs, fair shares, and the demand for more hosts."""

from typing import Literal, TypedDict

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.rows import Amounts

WaitReason = Literal[
    "resources",
    "priority",
    "quota",
    "maintenance",
    "outlasts",
    "unavailable",
    "occupied",
    "declined",
    "unfit",
    "starting",
]


class QueueRow(TypedDict):
    """A job's entry in the queue, while it has tasks that wait for a host."""

    framework_id: FrameworkId
    """The job's id."""
    name: str
    """Its name."""
    principal: str
    """Its owner."""
    role: str
    """The role in which it waits."""
    place: int
    """Its place among the waiting jobs of all users, from 1."""
    length: int
    """The number of those jobs."""
    reason: WaitReason
    """Why it waits."""
    text: str
    """The reason in words."""
    start_us: int | None
    """When its next task starts, if all tasks run until their time limits."""
    planned: bool
    """Whether capacity is kept for that start. Otherwise it is an estimate."""
    hosts: list[str]
    """Where it is expected to start."""
    backfill_limit_ms: int | None
    """With a time limit below this, it would fit now."""


class ShareRow(TypedDict):
    """The fair-share standing of a role with all roles below it, or of one user in a role."""

    role: str
    """The role's name."""
    principal: str
    """The user; empty in the row of the role."""
    rank: int
    """From 1, which goes first: a role's among its siblings, a user's in the role."""
    weight_milli: int
    """Its weight, in thousandths."""
    held: Amounts
    """What it holds in tasks and offers."""
    share: float
    """The dominant share of that, from 0 to 1."""
    past_use: float
    """Its dominant share, averaged over time with decay."""
    waiting: int
    """Its jobs in the queue."""


class DemandRow(TypedDict):
    """A group of identical waiting tasks that could start if there were more hosts."""

    role: str
    """Their role."""
    resources: Amounts
    """What each needs."""
    tasks: int
    """Their number."""
    constraints: list[str]
    """What a host must meet."""
    gang_size: int
    """How many tasks must start together; 0: they are in no gang."""
    exclusive: bool
    """Whether each needs a host to itself."""
    needs_lasting_host: bool
    """Whether no ephemeral host will do."""
    time_limit_ms: int
    """Their time limit; 0: none."""
