"""Resource operations on the master: validates and applies them, and reports their outcomes.

An operation changes the agent's total at once, so that the same accept can launch tasks on its result. The agent's
record is the truth: whenever the agent registers, its state replaces the ledger, and the pending operations that it
lacks are dropped. Every operation and launch names the version of the resources that it relies on, so the agent carries
out nothing that follows a lost operation. Source: Mesos src/master/master.cpp `_apply`, `updateOperationStatus`.
"""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, users_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.reservations.ledger import MAX_MOVES, Ledger, Pending, remembered
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, AgentId, OperationId, Principal, Role
from mesos_actor.protocol.messages.agents import Ping, RegisterAgent
from mesos_actor.protocol.messages.bounds import MAX_NAME_CHARS
from mesos_actor.protocol.messages.operations import (
    UNMEASURED,
    AcknowledgeOperation,
    ApplyOperations,
    ChangeResources,
    OperationStatus,
    OperationUpdate,
    ReconcileOperations,
    ResourceState,
    VolumeMove,
)
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.messages.values import FrameworkInfo, Task
from mesos_actor.protocol.ownership import VOLUME_MOVE, may_act_for
from mesos_actor.protocol.resources.bundle import MIB, Resources
from mesos_actor.protocol.resources.details import NO_DETAILS
from mesos_actor.protocol.resources.operations import ResourceOperation, apply, redacted
from mesos_actor.protocol.resources.text import scalar_text
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.mounts import shared_mounts

REPEAT_US = 10 * SECOND_US
"""Interval at which outcomes are repeated until acknowledged, and the time that an agent has to confirm an operation.
(Mesos: STATUS_UPDATE_RETRY_INTERVAL_MIN)"""
MAX_OPEN_OPERATIONS = 200
"""The most unconfirmed or unacknowledged resource operations of one principal on one agent; further ones are
refused.
"""
MAX_OPERATOR_OPERATIONS = 16
"""The most resource operations in one ChangeResources request."""


def request_error(access: Access, principal: Principal, operations: Sequence[ResourceOperation]) -> str | None:
    """Why `principal` may not request these operations. A team may manage what is reserved for its roles. Reserving
    more without an offer would bypass fair sharing and quotas, so that is for operators. The exception is the disk of a
    new volume, which the team's service would get too; the caller checks that against the quota."""
    if access.has(principal, "roles"):
        return None
    roles = {entry.role for operation in operations for entry in operation.resources}
    reserves = any(operation.kind == "RESERVE" for operation in operations)
    if not access.enforced or (reserves and not _reserves_for_volume(operations)):
        return f"This needs the cluster's key or the right 'roles'; '{principal}' has neither"
    return access.roles_error(principal, sorted(roles))


def _reserves_for_volume(operations: Sequence[ResourceOperation]) -> bool:
    """Whether the operations reserve disk, and make one volume of exactly that disk."""
    if [operation.kind for operation in operations] != ["RESERVE", "CREATE"]:
        return False
    reservation, creation = operations
    if reservation.error() or creation.error():
        return False
    return len(creation.resources.entries) == 1 and reservation.result == creation.consumed


def framework_error(access: Access, operation: ResourceOperation, framework: FrameworkInfo, role: Role) -> str | None:
    """Why a framework may not apply a valid operation to an offer for `role`. It may use what is reserved for a role
    above its own, but not change it."""
    for entry in operation.resources:
        if operation.kind == "RESERVE" and entry.role != role:
            return (
                f"A reserve operation was attempted for a resource with role '{entry.role}', but the resource was"
                f" allocated to role '{role}'"
            )
        if entry.role not in framework.roles:
            return f"{entry} belongs to the role '{entry.role}', which is not one of the framework's roles"
    return access.roles_error(framework.principal, (role, *sorted(operation.resources.roles())))


def principal_error(operation: ResourceOperation, principal: Principal) -> str | None:
    """Why `principal` may not apply a valid operation: it names another principal as the maker."""
    for entry in operation.resources if operation.kind in ("RESERVE", "CREATE") else ():
        details = entry.details or NO_DETAILS
        named = details.reservations[-1].principal if operation.kind == "RESERVE" else details.volume.principal
        if named and not may_act_for(Principal(named), principal):
            return f"{entry} names the principal '{named}', but the operation comes from '{principal}'"
    return None


def in_use_error(agent: AgentEntry, consumed: Resources, kind: str) -> str | None:
    """Why the volumes in `consumed` cannot be changed now. A backup must not keep a service from resizing its own."""
    for volume in consumed.volumes():
        if agent.ledger is not None and agent.ledger.move_of(volume):
            return f"Volume '{volume.volume_id}' is being moved; see `mesos-actor volume list`"
        if any(users_of(agent, volume, with_borrowers=kind == "DESTROY")):
            return f"Persistent volumes in use: '{volume.volume_id}'"
    return None


class _CannotShrink(InvalidInput):
    def __init__(self, cause: str, text: str) -> None:
        super().__init__(text)
        self.cause = cause


def _check_shrinking(agent: AgentEntry, operation: ResourceOperation) -> None:
    """Raise if a valid operation would leave a volume smaller than its data, as far as the agent has reported that."""
    if operation.kind != "SHRINK_VOLUME" or agent.ledger is None:
        return
    (volume,) = operation.resources
    used_bytes = agent.ledger.used_bytes.get((volume.role, volume.volume_id), 0)
    if used_bytes == UNMEASURED:
        text = f"Volume '{volume.volume_id}' is being measured after its last task; try again in a moment"
        raise _CannotShrink("unmeasured", text)
    if used_bytes > operation.result.volumes().disk_bytes():
        text = f"Volume '{volume.volume_id}' holds {-(-used_bytes // MIB)} MiB; delete files, or leave it that large"
        raise _CannotShrink("too-full", text)


def shared_volumes_error(task: Task, agent: AgentEntry, role: Role) -> str | None:
    """Why a valid task in `role` cannot mount the volumes that are not among its resources."""
    owner = task if task.executor is None else task.executor
    usable = {(entry.role, entry.volume_id) for entry in agent.ledger.shared.for_role(role)} if agent.ledger else set()
    for mount in shared_mounts(owner.command, owner.resources) if owner.command is not None else ():
        if mount.borrowed:
            if mount.role != role or not any(
                entry.role == role and entry.volume_id == mount.volume_id for entry in agent.total
            ):
                return f"The task's role '{role}' has no volume '{mount.volume_id}' on {agent.info.hostname}"
        elif (mount.role, mount.volume_id) not in usable:
            return (
                f"Volume '{mount.volume_id}' of role '{mount.role}' is neither among the task's resources nor a shared"
                " volume of the offer"
            )
    return None


def unshared(resources: Resources) -> Resources:
    """The part of `resources` that is allocated to frameworks."""
    return Resources(tuple(entry for entry in resources if not entry.is_shared))


class ResourceOperations(TermPart):
    """The leader's part that applies operations on reservations and volumes for frameworks and operators, and tracks
    them until they are acknowledged.
    """

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self.offers = offers
        #: the agents with operations that are pending or not acknowledged
        self._open: dict[AgentEntry, Ledger] = {}

    # -- frameworks

    def on_offer(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        agent: AgentEntry,
        role: Role,
        offered: Resources,
        operation: ResourceOperation,
    ) -> tuple[Resources, Resources] | None:
        """Apply an operation of an accept to the `offered` resources. Returns what it takes from them and what it adds;
        or None, after reporting the error."""
        framework_id = framework.framework_id
        principal = framework.info.principal
        try:
            self._check(agent, principal, operation.operation_id, (operation,))
            if problem := framework_error(self.cluster.access, operation, framework.info, role):
                raise InvalidInput(problem)
            if operation.operation_id and self._known(agent, framework_id, principal, operation.operation_id):
                raise InvalidInput(f"Operation id '{operation.operation_id}' is in use: acknowledge its outcome first")
            total = self._converted(agent, principal, operation, agent.total, offered)
        except InvalidInput as error:
            cause = error.cause if isinstance(error, _CannotShrink) else ""
            self.refuse(ctx, framework, operation, f"{error}; on agent {agent.agent_id}", cause)
            return None
        consumed = unshared(operation.consumed)
        result = unshared(operation.result)
        if consumed != operation.consumed:
            self._rescind(ctx, agent, operation.consumed - consumed)
        self.scheduling.recover(framework_id, agent.agent_id, role, consumed)
        status = OperationStatus(OperationId(operation.operation_id), "PENDING", "", agent.agent_id, framework_id)
        self._send(ctx, agent, total, replace(status, principal=principal), (operation,), agent.moves)
        self.scheduling.add_used(agent.agent_id, framework_id, role, result)
        return consumed, result

    def refuse(
        self, ctx: Context, framework: FrameworkEntry, operation: ResourceOperation, text: str, cause: str
    ) -> None:
        """Report that an operation was not applied."""
        ctx.warn("operation_refused", framework=framework.framework_id, kind=operation.kind, text=text)
        status = OperationStatus(OperationId(operation.operation_id), "ERROR", text, cause=cause)
        self._tell(ctx, replace(status, framework_id=framework.framework_id))

    def _rescind(self, ctx: Context, agent: AgentEntry, gone: Resources) -> None:
        """Rescind the agent's offers that have any of these resources."""
        offers = (held.offer for held in self.outstanding.on_agent(agent.agent_id))
        stale = [offer.offer_id for offer in offers if gone.without(offer.resources + offer.shared_volumes) != gone]
        self.offers.rescind(ctx, stale, "operation")

    @handles(AcknowledgeOperation, sender=Sender.FRAMEWORK)
    def on_acknowledge(self, ctx: Context, framework: FrameworkEntry, message: AcknowledgeOperation) -> None:
        agent = self.cluster.agents.get(message.agent_id)
        status = agent.ledger.finished.get(message.version) if agent and agent.ledger else None
        if agent is not None and status is not None and status.framework_id == framework.framework_id:
            self._forget(ctx, agent, status)

    def _forget(self, ctx: Context, agent: AgentEntry, status: OperationStatus) -> None:
        assert agent.ledger is not None
        del agent.ledger.finished[status.version]
        self.cluster.changes.note(("agent", agent.agent_id))
        if agent.connected:  # otherwise the agent reports the outcome again, and so does the master
            ctx.send(agent.address, AcknowledgeOperation(status.framework_id, agent.agent_id, status.version))

    @handles(ReconcileOperations, sender=Sender.FRAMEWORK)
    def on_reconcile(self, ctx: Context, framework: FrameworkEntry, message: ReconcileOperations) -> None:
        statuses = (status for ledger in self._open.values() for status in ledger.statuses())
        known = {status.operation_id: status for status in statuses if status.framework_id == framework.framework_id}
        for operation_id, agent_id in message.operations or [(status, AgentId("")) for status in known]:
            if operation_id in known:
                status = replace(known[operation_id], version="")
            else:
                state, text = self._unknown(agent_id)
                status = OperationStatus(operation_id, state, f"Reconciliation: {text}", agent_id)
            self._tell(ctx, replace(status, framework_id=framework.framework_id))

    def _unknown(self, agent_id: AgentId) -> tuple[str, str]:
        """The state and text for an operation on this agent of which the master has no record."""
        if agent_id in self.cluster.not_reregistered:
            return "RECOVERING", "Agent is recovered but has not re-registered"
        if self.cluster.is_gone(agent_id):
            return "GONE_BY_OPERATOR", "Agent marked gone"
        if agent_id not in self.cluster.inactive_agents:
            return "UNKNOWN", "Operation is unknown" + ("" if agent_id else " and no 'agent_id' was provided")
        return "UNREACHABLE", "Agent is unreachable"

    # -- operators

    @handles(ChangeResources, sender=Sender.OWNER)
    def on_change_resources(self, ctx: Context, sender: Address, message: ChangeResources) -> None:
        if problem := request_error(self.cluster.access, ctx.principal, message.operations):
            self.replies.refuse(ctx, sender, message, "unauthorized", problem, fatal=True)
            return
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None or not agent.connected:
            reason = "unavailable" if self.cluster.any_agent(message.agent_id) else "unknown-agent"
            text = f"Agent {message.agent_id} is not connected; see `mesos-actor hosts`"
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason=reason, text=text))
            return
        if self.answer_repeat(ctx, sender, agent, message.operation_id):
            return
        self.cluster.flush()

        try:
            self._check(agent, ctx.principal, message.operation_id, message.operations)
        except InvalidInput as error:
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=str(error)))
            return

        try:
            total = agent.total
            free = total.without(self.cluster.in_use(agent))
            for operation in message.operations:
                total = self._converted(agent, ctx.principal, operation, total, free)
                free = free - unshared(operation.consumed) + unshared(operation.result)
            if message.operations[0].kind == "RESERVE" and not self.cluster.access.has(ctx.principal, "roles"):
                self._check_team_reservation(agent, message.operations[0])
        except InvalidInput as error:
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="conflict", text=str(error)))
            return

        self._rescind(ctx, agent, agent.total.without(total))
        status = OperationStatus(message.operation_id, "PENDING", agent_id=agent.agent_id, principal=ctx.principal)
        self._send(ctx, agent, total, status, message.operations, agent.moves).asker = sender

    def answer_repeat(self, ctx: Context, sender: Address, agent: AgentEntry, operation_id: OperationId) -> bool:
        """Return whether the sender has sent this request before. If so, it is answered now or when it is confirmed."""
        known = self._known(agent, "", ctx.principal, operation_id)
        if known is None:
            return False
        if agent.ledger is not None and known.version in agent.ledger.pending:
            agent.ledger.pending[known.version].asker = sender
        else:
            ctx.send(sender, OperationResult(operation_id, ok=True))
        return True

    def set_moves(
        self,
        ctx: Context,
        agent: AgentEntry,
        moves: Sequence[VolumeMove],
        operations: Sequence[ResourceOperation] = (),
        operation_id: str = "",
    ) -> Pending:
        """Have a connected agent replace its moves and apply the operations, in one write. Raises InvalidInput, before
        any change, if the operations do not fit."""
        total = agent.total
        for operation in operations:
            total = apply(operation, total)

        self.offers.rescind(ctx, self.outstanding.of_agent(agent.agent_id), "operation")
        principal = ctx.principal if operation_id else VOLUME_MOVE
        status = OperationStatus(OperationId(operation_id), "PENDING", agent_id=agent.agent_id, principal=principal)
        return self._send(ctx, agent, total, status, tuple(operations), tuple(moves))

    def _check_team_reservation(self, agent: AgentEntry, reservation: ResourceOperation) -> None:
        """Raises InvalidInput unless the role could also have got this disk by an offer."""
        if not agent.ready:
            raise InvalidInput(f"{agent.info.hostname} takes no new work; choose another host")

        state = self.scheduling.state
        (disk,) = reservation.resources
        (unreserved,) = reservation.consumed
        index = state.kinds.index_of(disk)
        if state.book is None or index is None:
            return
        free_milli = state.book.account_of(disk.role).free_capacity(state.kinds.zero, unreserved.role)[index]
        if disk.scalar > free_milli:
            raise InvalidInput(
                f"The quotas leave the role '{disk.role}' only {scalar_text(free_milli)} MiB of disk now; see:"
                " mesos-actor quota list"
            )

    def give_up(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: tell the waiting operators, whose retries the next leader recognises."""
        for ledger in self._open.values():
            for pending in ledger.pending.values():
                if pending.asker:
                    ctx.send(
                        pending.asker, replace(refused, reason="deposed", operation_id=pending.status.operation_id)
                    )

    # -- both

    def _check(
        self, agent: AgentEntry, principal: Principal, operation_id: str, operations: Sequence[ResourceOperation]
    ) -> None:
        """Raises InvalidInput unless the operations are valid, and the agent can take them."""
        if not 0 < len(operations) <= MAX_OPERATOR_OPERATIONS or len(operation_id) > MAX_NAME_CHARS:
            raise InvalidInput(f"Give 1 to {MAX_OPERATOR_OPERATIONS} operations, and an id of at most 255 characters")
        for operation in operations:
            if problem := operation.error() or principal_error(operation, principal):
                raise InvalidInput(problem)
            if operation.kind == "CREATE" and agent.info.ephemeral:
                raise InvalidInput(
                    f"{agent.info.hostname} is ephemeral, and so takes no volume; choose a host that is not ephemeral"
                )
        statuses = agent.ledger.statuses() if agent.ledger else ()
        mine = [
            status
            for status in statuses
            if status.principal == principal and (status.framework_id or status.state == "PENDING")
        ]
        if len(mine) >= MAX_OPEN_OPERATIONS:
            raise InvalidInput(f"{len(mine)} operations are not confirmed or acknowledged yet; try again later")

    def _known(self, agent: AgentEntry, framework_id: str, principal: str, operation_id: str) -> OperationStatus | None:
        wanted = (framework_id, principal, operation_id)
        statuses = agent.ledger.statuses() if agent.ledger and operation_id else ()
        return next(
            (status for status in statuses if (status.framework_id, status.principal, status.operation_id) == wanted),
            None,
        )

    def _converted(
        self, agent: AgentEntry, principal: Principal, operation: ResourceOperation, total: Resources, free: Resources
    ) -> Resources:
        """Return `total` after an operation on the `free` resources. Raises InvalidInput."""
        consumed = operation.consumed
        if problem := in_use_error(agent, consumed, operation.kind):
            raise InvalidInput(problem)
        after = apply(operation, total) if total.contains(consumed) else None
        if after is None or not free.contains(unshared(consumed)):
            there = redacted(total if after is None else free, partial(self.cluster.access.may_see_role, principal))
            raise InvalidInput(f"{there.brief() or 'Nothing'} does not contain {consumed.brief()}")
        _check_shrinking(agent, operation)
        return after

    def _ledger(self, agent: AgentEntry) -> Ledger:
        """The agent's ledger, which `follow_up` watches from now on."""
        self.cluster.has_ledgers = True
        ledger = agent.ledger = self._open[agent] = agent.ledger or Ledger(agent.total)
        return ledger

    def _send(
        self,
        ctx: Context,
        agent: AgentEntry,
        total: Resources,
        status: OperationStatus,
        operations: tuple[ResourceOperation, ...],
        moves: tuple[VolumeMove, ...],
    ) -> Pending:
        """Make `total` the agent's, and have the agent store the operations that lead to it."""
        ledger = self._ledger(agent)
        kind = operations[-1].kind if operations else None
        # Mesos' API uses the version as a UUID, whose seventh byte names its type. Every decimal digit is a valid one.
        status = replace(status, kind=kind, version=f"{ctx.rng.getrandbits(53):016d}")
        ctx.send(
            agent.address, ApplyOperations(self.term.number, ledger.version, status, operations, agent.attempt, moves)
        )
        ledger.set(total, status.version, moves)
        pending = ledger.pending[status.version] = Pending(status, ctx.now_us)
        self.scheduling.update_agent(agent.agent_id, agent.usable, agent.info.attributes)
        self.cluster.changes.note(("agent", agent.agent_id))
        # Every team sees the events that name no framework.
        shown = (
            f"{operation.kind} {operation.resources.brief()}" if status.framework_id else operation.kind
            for operation in operations
        )
        cause = f"requested by '{status.principal}': {', '.join(shown) or 'a step of a move'}"
        self.journal.add(ctx, "resources-changed", cause, agent.agent_id, status.framework_id)
        self.offers.schedule_allocation(ctx)
        self.timers.arm(ctx, "operations", REPEAT_US)
        return pending

    # -- agents

    @handles(OperationUpdate, sender=Sender.AGENT)
    def on_update(self, ctx: Context, agent: AgentEntry, message: OperationUpdate) -> None:
        """Handle an agent's confirmation that it has an operation on disk, and so all earlier ones."""
        ledger = agent.ledger
        version = message.status.version
        if ledger is not None and version in ledger.pending:
            self._confirm(ctx, ledger, version)
            if ledger.moves:
                self.composition.emit("moves_changed", ctx, agent)
            self.cluster.changes.note(("agent", agent.agent_id))

    def _confirm(self, ctx: Context, ledger: Ledger, version: str) -> None:
        while version in ledger.pending:
            pending = ledger.pending.pop(next(iter(ledger.pending)))
            status = ledger.finished[pending.status.version] = replace(pending.status, state="FINISHED")
            ledger.count += 1
            self._tell(ctx, status, pending.asker)
        ledger.finished = {status.version: status for status in remembered([*ledger.finished.values()])}

    def on_registration(self, ctx: Context, agent: AgentEntry, sender: Address, message: RegisterAgent) -> None:
        """Adopt the resources that an agent reports. The caller then tells the scheduler core the agent's total."""
        is_repeated = agent.attempt == message.attempt != 0
        agent.attempt = message.attempt
        if is_repeated or (message.resource_state is None and agent.ledger is None):
            return
        state = message.resource_state or ResourceState(agent.info.resources)
        before = agent.usable
        ledger = self._ledger(agent)
        if state.count < ledger.count:
            # A delayed registration, or the agent's disk was restored from a backup. The next one decides.
            ledger.count = 0
            ctx.send(sender, Ping(self.term.number, connected=False))
            return
        self._confirm(ctx, ledger, state.version)
        ledger.count = state.count
        if ledger.version not in (state.version, ""):
            ledger.reset_at = self.cluster.next_number()
        self._abandon(ctx, ledger, "DROPPED", "The operation did not reach the agent")
        told = ledger.finished
        ledger.set(state.total, state.version, state.moves[:MAX_MOVES])
        if ledger.moves:
            self.composition.emit("moves_changed", ctx, agent)
        ledger.finished = {status.version: status for status in state.finished}
        for status in state.finished:
            if status.version not in told:
                self._tell(ctx, status)
        if before != agent.usable:
            self.offers.rescind(ctx, self.outstanding.of_agent(agent.agent_id), "operation")
        self.timers.arm(ctx, "operations", REPEAT_US)

    def _abandon(self, ctx: Context, ledger: Ledger, state: str, text: str) -> None:
        for pending in ledger.pending.values():
            self._tell(ctx, replace(pending.status, state=state, text=text, version=""), pending.asker)
        ledger.pending.clear()

    @timer("operations")
    def follow_up(self, ctx: Context, _rest: str) -> None:
        """Repeat unacknowledged outcomes, and have an agent that confirms nothing report its state."""
        for agent, ledger in list(self._open.items()):
            if self.cluster.agents.get(agent.agent_id) is not agent:
                self._abandon(ctx, self._open.pop(agent), *self._unknown(agent.agent_id))
                continue
            if agent.connected and any(
                pending.since_us + REPEAT_US <= ctx.now_us for pending in ledger.pending.values()
            ):
                ctx.send(agent.address, Ping(self.term.number, connected=False))
            unacknowledged = [status for status in ledger.finished.values() if status.framework_id]
            for status in unacknowledged:
                if status.framework_id in self.cluster.frameworks:
                    self._tell(ctx, status)
                else:
                    self._forget(ctx, agent, status)
            if not (ledger.pending or unacknowledged):
                del self._open[agent]
        if self._open:
            self.timers.arm(ctx, "operations", REPEAT_US)

    def _tell(self, ctx: Context, status: OperationStatus, asker: Address = Address("")) -> None:  # noqa: B008
        framework = self.cluster.frameworks.get(status.framework_id)
        if asker:
            ok = status.state == "FINISHED"
            ctx.send(asker, OperationResult(status.operation_id, ok, "" if ok else "unavailable", status.text))
        elif framework is not None and framework.connected and status.operation_id:
            ctx.send(framework.address, OperationUpdate(status))
