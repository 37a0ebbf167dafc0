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
    """The requirements of one task, such as resources, ports and constraints, for checking whether any host fits it."""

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
    """Whether no ephemeral host will do, as in Demand."""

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
    """A query for the time limit that a task would get. The answer is one row with `time_limit_ms` and `refusal`, which
    is empty if that limit is allowed; or no row if the operator has set no limits.
    """

    QUERY: ClassVar[str] = "time-limits/verdict"

    needs: Needs
    limit_ms: Annotated[int, msgspec.Meta(ge=0)] | None = None
    """The requested time limit. 0: for ever. None: the default."""
    partitions: Few[Id[str]] = ()
    """The partitions that a Slurm job has chosen. Otherwise they follow from `needs`."""
    framework_id: Id[FrameworkId] = FrameworkId("")
    """The job whose limit is to change. Its role counts, and the hosts of its running tasks."""

    def match(self) -> dict[str, str]:
        """Return the `match` of the query."""
        return {"request": msgspec.json.encode(self).decode()}


class SetRoleWeight(Message, frozen=True):
    """An operator's request to set a role's weight, in thousandths. Answer: OperationResult."""

    operation_id: Id[OperationId]
    role: Id[Role]
    weight_milli: int


class MarkAgentGone(Message, frozen=True):
    """An operator's request to mark an agent as permanently gone. Answer: OperationResult."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    lose: Few[Id[str]] | None = None
    """The data that may be destroyed, as in Drain. The request is refused if it would destroy anything else. None: no
    check, as in Mesos.
    """


class KillByOperator(Message, frozen=True):
    """An operator's request to kill a task, regardless of its framework. Answer: OperationResult."""

    operation_id: Id[OperationId]
    task_id: Id[TaskId]
    framework_id: Id[FrameworkId] = FrameworkId("")
    grace_ms: int = -1


class ResolveImage(Message, frozen=True):
    """A client's request to resolve an image's tag to its digest, for a task with this role and these constraints.
    Answer: OperationResult, whose `data` is the digest. If the registry denies the tag, `text` says so instead. While
    both are empty, repeat the request. For an image that is named by its digest, the paths that it declares with VOLUME
    follow in `data`, each after a NUL.
    """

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
    """A key of the job that is new in the sender's release, as in SubmitJob."""
    release: Id[str] = ""
    """With an `addition`, the sender's release."""


class TakeOverJob(Message, frozen=True):
    """A request to make the sender the owner of a service or cron job of its team, whose owner has lost the role.
    Answer: OperationResult.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]


class ReleaseRestored(Message, frozen=True):
    """A request to resume the batches and cron jobs that are held after a restore from a backup. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]


class FinishUpgrade(Message, frozen=True):
    """A request to finish the upgrade to `release`, which all masters must run, and so to rule out a rollback. Answer:
    OperationResult.
    """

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
    """A request that a gateway forwards for its client. The leader authorizes and audits it as one of `principal`, and
    answers it.
    """

    operation_id: Id[OperationId]
    """The operation id of the forwarded request in `order`."""
    principal: Id[Principal]
    client: Id[str]
    """The client's IP address."""
    order: ChangeRequest
