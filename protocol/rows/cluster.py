"""The JSON row types for the cluster as a whole: its status, offers, roles, quotas and time limits."""

from typing import NotRequired, TypedDict

from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.rows import Amounts, JsonObject


class StatusRow(TypedDict):
    """A summary of the whole cluster: the row of the query `status`."""

    cluster_id: str
    """The cluster's id."""
    leader: str
    """The leading master's address."""
    master_id: str
    """The id of this leadership."""
    term: int
    """The number of this leadership."""
    now_us: int
    """The time on the leader's clock."""
    agents: dict[str, int]
    """The number of hosts in each `state`."""
    agent_modes: dict[str, int]
    """The number of hosts in each `mode`."""
    frameworks: dict[str, int]
    """The number of jobs in each `state`."""
    tasks: dict[str, int]
    """The number of live tasks in each `state`."""
    offers: int
    """The unanswered offers."""
    resources: Amounts
    """What the connected hosts have."""
    used: Amounts
    """What is in use on them."""
    offered: Amounts
    """What is in unanswered offers."""
    pending_operations: int
    """The writes that wait for the registry."""
    held_removals: int
    """The hosts that are not marked unreachable, because too many are missing."""
    warnings: list[str]
    """The warnings of masters and hosts."""
    problems: list[JsonObject]
    """The most severe problems, each with its `kind`, `severity`, `title`, `text`, `remedy` and `command`."""
    agents_without_cgroups: int
    """Hosts that enforce no limits, and filter no devices or ports."""
    problem_count: int
    """The number of all problems."""


class OfferRow(TypedDict):
    """An unanswered resource offer: a row of the query `offers`."""

    offer_id: str
    """The offer's id."""
    framework_id: FrameworkId
    """The job that has it."""
    agent_id: AgentId
    """The id of its host's agent."""
    hostname: str
    """Its host."""
    role: str
    """The role in which it was made."""
    resources: Amounts
    """What is offered."""
    expires_us: int
    """When it is taken back."""


class RoleRow(TypedDict):
    """A role with its weight and its share of the cluster: a row of the query `roles`."""

    role: str
    """The role's name."""
    weight_milli: int
    """Its weight, in thousandths."""
    share_millionths: int
    """Its dominant share of the cluster."""
    frameworks: int
    """The jobs that have this role."""


class QuotaRow(TypedDict):
    """A role's quota and its consumption: a row of the query `quotas`."""

    role: str
    """The role's name."""
    guarantees: dict[str, float]
    """What is kept free for it."""
    limits: dict[str, float]
    """The most that it may consume."""
    user_limits: dict[str, float]
    """The most that each of its users may hold."""
    consumed: dict[str, float]
    """What it and the roles below it hold or have reserved."""
    offered: dict[str, float]
    """What is in their unanswered offers."""
    user_consumed: NotRequired[dict[str, dict[str, float]]]
    """With `user_limits`: what each user holds there of these resources, in the jobs that you may see."""


class TimeLimitRow(TypedDict):
    """The time limits of a role or a partition: a row of the query `time-limits`."""

    scope: str
    """`role` or `partition`."""
    name: str
    """Its name."""
    default_ms: int
    """The limit of a task that has none; 0: no default."""
    max_ms: int
    """The longest limit that a task may have; 0: any."""
    idle_ms: int
    """The idle limit of a task that has none; 0: no default."""
