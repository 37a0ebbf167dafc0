"""Requests and replies between a client (the CLI, a script) and a master or agent.

Replies are paged: no query makes the master serialise more than `MAX_PAGE` rows in one turn. Typed rows are sent as
JSON text, because people and programs of other versions read them.
"""

from typing import Annotated, ClassVar, Self

import msgspec

from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import (
    ApplyTeams,
    ChangeAccess,
    Invite,
    PutSecret,
    RemoveSecret,
    RevokeKeys,
    SetHttpSecret,
    SignIn,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS, Data, Few, Id
from mesos_actor.protocol.messages.hosts import ApplyPool, ChangeMaintenance, CordonAgent, RemovePool, UncordonAgent
from mesos_actor.protocol.messages.operations import ChangeResources, MoveVolume
from mesos_actor.protocol.messages.questions import MAX_PAGE as MAX_PAGE
from mesos_actor.protocol.messages.questions import Leader as Leader
from mesos_actor.protocol.messages.questions import Query as Query
from mesos_actor.protocol.messages.questions import QueryResult as QueryResult
from mesos_actor.protocol.messages.questions import WhoLeads as WhoLeads
from mesos_actor.protocol.messages.quotas import UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.values import ContainerSpec, Demand
from mesos_actor.protocol.resources.bundle import Resources


class Needs(msgspec.Struct, frozen=True):
    """What one task needs of the cluster."""

    role: Id[Role]
    resources: Resources
    """Scalars, and the ports that have fixed numbers."""
    constraints: Annotated[tuple[Id[str], ...], msgspec.Meta(max_length=MAX_DEMAND_CONSTRAINTS)] = ()
    ports: int = 0
    """How many ports of any number."""
    secrets: Few[Id[str]] = ()
    together: int = 1
    """How many such tasks must run at once, as a gang."""
    needs_lasting_host: bool = False
    """As in Demand."""

    @classmethod
    def of(cls, demand: Demand) -> Self:
        """Return what one task of the demand needs, or its whole gang."""
        together = demand.count if demand.gang else 1
        return cls(
            demand.role, demand.shape, demand.constraints, demand.picked_ports, (), together, demand.needs_lasting_host
        )

    def demand(self) -> Demand:
        """Return the demand for `together` such tasks."""
        return Demand(
            self.role,
            self.resources,
            self.together,
            constraints=self.constraints,
            picked_ports=max(0, self.ports),
            needs_lasting_host=self.needs_lasting_host,
        )

    def match(self) -> dict[str, str]:
        """Return the `match` of the query `fit`."""
        return {"needs": msgspec.json.encode(self).decode()}


class TimeRequest(msgspec.Struct, frozen=True):
    """Asks which time limit a task gets. The answer is one row with `time_limit_ms` and `refusal`, which is empty if
    that limit is allowed; or no row if the operator has set no limits."""

    QUERY: ClassVar[str] = "time-limits/verdict"

    needs: Needs
    limit_ms: Annotated[int, msgspec.Meta(ge=0)] | None = None
    """0: for ever. None: the default."""
    partitions: Few[Id[str]] = ()
    """Those that a Slurm job has chosen. Otherwise they follow from `needs`."""
    framework_id: Id[FrameworkId] = FrameworkId("")
    """The job whose limit is to change. Its role counts, and the hosts of its running tasks."""

    def match(self) -> dict[str, str]:
        """Return the `match` of the query."""
        return {"request": msgspec.json.encode(self).decode()}


class SetRoleWeight(Message, frozen=True):
    """Operator: set a role's weight, in thousandths. Answer: OperationResult."""

    operation_id: Id[OperationId]
    role: Id[Role]
    weight_milli: int


class MarkAgentGone(Message, frozen=True):
    """Operator: mark this agent as permanently gone. Answer: OperationResult."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    lose: Few[Id[str]] | None = None
    """As in Drain: the request is refused if it would destroy anything else. None: no check, as in Mesos."""


class KillByOperator(Message, frozen=True):
    """Operator: kill this task, regardless of its framework. Answer: OperationResult."""

    operation_id: Id[OperationId]
    task_id: Id[TaskId]
    framework_id: Id[FrameworkId] = FrameworkId("")
    grace_ms: int = -1


class ResolveImage(Message, frozen=True):
    """Client: which digest does this image's tag name, for a task with this role and these constraints? Answer:
    OperationResult, whose `data` is the digest. If the registry denies the tag, `text` says so instead. While both
    are empty, repeat the request. For an image that is named by its digest, the paths that it declares with VOLUME
    follow in `data`, each after a NUL."""

    operation_id: Id[OperationId]
    role: Id[Role]
    container: ContainerSpec
    constraints: Annotated[tuple[Id[str], ...], msgspec.Meta(max_length=MAX_DEMAND_CONSTRAINTS)] = ()
    known_digest: Id[str] = ""
    """The digest that the job has now. It is the answer if the tag names the same images, with other attestations."""


class Instruct(Message, frozen=True):
    """A framework-specific request (for the built-in service: scale, replace), which the master forwards as an
    Instruction. Answer: OperationResult with the framework's reply, or `unavailable`."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    data: Data
    addition: Id[str] = ""
    """As in SubmitJob."""
    release: Id[str] = ""
    """As in SubmitJob."""


class TakeOverJob(Message, frozen=True):
    """Makes the sender the owner of a service or cron job of its team, whose owner has lost the role. Answer:
    OperationResult."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]


class ReleaseRestored(Message, frozen=True):
    """Lets the batches and cron jobs go on that a restore holds. Answer: OperationResult."""

    operation_id: Id[OperationId]


class FinishUpgrade(Message, frozen=True):
    """Ends the way back to the release before `release`, which all masters must run. Answer: OperationResult."""

    operation_id: Id[OperationId]
    release: Id[str]


ChangeRequest = (
    Teardown
    | KillByOperator
    | MarkAgentGone
    | SetRoleWeight
    | UpdateQuotas
    | UpdateTimeLimit
    | ApplyTeams
    | Instruct
    | TakeOverJob
    | ReleaseRestored
    | FinishUpgrade
    | CordonAgent
    | UncordonAgent
    | ChangeMaintenance
    | ChangeAccess
    | ChangeResources
    | MoveVolume
    | PutSecret
    | RemoveSecret
    | Invite
    | RevokeKeys
    | SetHttpSecret
    | SignIn
    | ApplyPool
    | RemovePool
)
"""The operator requests that change something. The master answers each with OperationResult. Their handlers declare
`Sender.OPERATOR` or `Sender.OWNER`."""


class OnBehalf(Message, frozen=True):
    """A gateway's client sends a request. The leader authorizes and audits it as one of `principal`, and answers it."""

    operation_id: Id[OperationId]
    """The same as in `order`."""
    principal: Id[Principal]
    client: Id[str]
    """The client's IP address."""
    order: ChangeRequest
