"""The master's handling of frameworks: subscription, failover, deadlines for reconnecting, and removal.

Unlike in Mesos, frameworks and their failover deadlines are in the registry, so they survive the master (MESOS-1719,
MESOS-4659). Source otherwise: Mesos src/master/master.cpp `subscribe`, `_failoverFramework`, `removeFramework`.
"""

from collections.abc import Hashable, Iterator
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, recovers, timer
from mesos_actor.actors.master_parts.access.principal_limits import items_error
from mesos_actor.actors.master_parts.chunks import TIMED_OUT, ChunkedWork, Chunks
from mesos_actor.actors.master_parts.membership.restores import Restores
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.reconciliation import Reconciling
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.failures import suspended_record
from mesos_actor.actors.master_parts.state.registry_client import Operation, PendingRequest, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import DEFAULT_ROLE, names_no_role, own_role
from mesos_actor.protocol.ids import Address, FrameworkId, Node, Principal, Role, node_of
from mesos_actor.protocol.messages.agents import ShutdownFramework
from mesos_actor.protocol.messages.bounds import MAX_OUTCOME_BYTES
from mesos_actor.protocol.messages.jobs import KIND_LABEL, PARENT_LABEL, is_batch
from mesos_actor.protocol.messages.registry import (
    AdmitFramework,
    Committed,
    CreateJob,
    FrameworkRecord,
    ProposalRefused,
    RemoveFramework,
    UpdateFramework,
)
from mesos_actor.protocol.messages.scheduler import (
    EXPIRED,
    OperationResult,
    Refused,
    Subscribe,
    Subscribed,
    Teardown,
    Unsubscribe,
)
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import TRUSTED, id_token, may_act_for
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.protocol.validation import rules as validation

RECORD_AFTER_US = 10 * SECOND_US
"""Delay before a failover deadline is persisted: most frameworks find a new leader sooner, and cost no write."""
RETRY_US = SECOND_US
"""Retry interval for a write about a framework that cannot be proposed now."""
NEW_KEYS_GRACE_US = 30 * SECOND_US
"""The least failover timeout during a rotation of the cluster's key, and for this long after any change of the keys."""


class Frameworks(TermPart):
    """The leader's part that handles the subscription, failover, disconnection and removal of frameworks."""

    def __init__(
        self,
        tables: TermTables,
        registry: RegistryClient,
        chunks: ChunkedWork,
        offers: Offers,
        reconciling: Reconciling,
        sessions: Sessions,
        operators: Operators,
        restores: Restores,
    ) -> None:
        super().__init__(tables)
        self.registry = registry
        self.chunks = chunks
        self.offers = offers
        self.reconciling = reconciling
        self.sessions = sessions
        self.operators = operators
        self.restores = restores
        self._new_keys_until_us = 0

    @recovers(FrameworkRecord)
    def framework_recovered(self, ctx: Context, record: FrameworkRecord) -> None:
        """Load a framework from an earlier term. If it was connected, it gets at least the agents' re-registration
        window. Otherwise its deadline stands, corrected for the previous leader's clock offset if that is known. An
        expired timeout starts again: either there was no leader when it expired, or a clock is wrong."""
        if record.removed:
            self.cluster.removed[record.framework_id] = record
            self.cluster.framework_index.put_ended(record)
            return
        if record.framework_id in self.cluster.failures.suspended:
            self.cluster.admit_framework(suspended_record(record))  # without a deadline
            return
        entry = self.cluster.admit_framework(record)
        if entry.deadline_us == 0:
            grace_ms = max(record.info.failover_timeout_ms, self.settings.reregister_window_ms)
            entry.deadline_us = ctx.now_us + grace_ms * 1_000
            if not _is_hosted(entry):
                self.timers.arm(ctx, f"recovered:{entry.framework_id}", RECORD_AFTER_US)
        else:
            timeout_us = record.info.failover_timeout_ms * 1_000
            left_us = entry.deadline_us + self.term.ahead_us - ctx.now_us
            entry.deadline_us = ctx.now_us + (left_us if 0 < left_us < timeout_us else timeout_us)
            if abs(entry.deadline_us - record.deadline_us) > SECOND_US:
                entry.recorded_deadline_us = 0  # by our clock from now on
                self.timers.arm(ctx, f"recovered:{entry.framework_id}", 0)
        self._arm_failover(ctx, entry)

    @timer("recovered")
    def persist_deadline(self, ctx: Context, rest: str) -> None:
        """Persist the deadline of a framework that has not reconnected soon after a leader change, so that the deadline
        survives the next leader change."""
        framework = self.cluster.frameworks.get(FrameworkId(rest))
        if framework is None or framework.is_active or framework.recorded_deadline_us:
            return
        subject = ("framework", framework.framework_id)
        if self.registry.pending.about(subject) is None:
            command = UpdateFramework(framework.framework_id, framework.info, framework.deadline_us)
            self.registry.propose(ctx, subject, command)
        self.timers.arm(ctx, f"recovered:{rest}", RECORD_AFTER_US)  # until persisted or reconnected

    @handles(Subscribe, sender=Sender.ANYBODY)
    def on_subscribe(self, ctx: Context, sender: Address, message: Subscribe) -> None:
        if ctx.principal.startswith("executor:"):
            text = "An executor's key does not let it subscribe as a framework"
            self.replies.refuse(ctx, sender, message, "unauthorized", text, fatal=True)
        else:
            # A gateway that subscribes for a client gets that client's rights and limits, not its own.
            request = request_of(ctx, sender, message)
            self._subscribe(ctx, replace(request, principal=_owner(request, message)), message)

    def _subscribe(self, ctx: Context, request: PendingRequest, message: Subscribe) -> None:
        owner = request.principal
        subject = ("subscribe", owner, message.operation_id or request.sender)
        known = self.cluster.frameworks.get(message.framework_id)
        stored = None if known is None else known.info
        problem = validation.framework_error(message.info, message.suppressed_roles, owner, stored)
        if problem:
            reason = "invalid" if message.info.principal in ("", owner) else "unauthorized"
            self.replies.refuse(ctx, request.sender, message, reason, problem, fatal=True)
        elif message.framework_id:
            self._subscribe_again(ctx, request, message)
        elif problem := self.cluster.addition_error(message):
            self.replies.refuse(ctx, request.sender, message, "invalid", problem, fatal=True)
        elif problem := self.admission_error(subject, owner, message.info, message.operation_id):
            self.replies.refuse(ctx, request.sender, message, "unauthorized", problem, fatal=True)
        elif problem := self.space_error(subject, owner, message.operation_id):
            self.replies.refuse(ctx, request.sender, message, "full", problem)
        else:
            info = self.cluster.access.owned_by(owner, message.info)
            token = id_token(self.term.id_key, self.registry.proposals)
            max_frameworks, max_bytes = self._bounds(owner)
            command = AdmitFramework(info, message.operation_id, ctx.now_us, token, max_frameworks, max_bytes)
            self.registry.propose(ctx, subject, command, request)

    def admission_error(
        self, subject: Hashable, owner: Principal, info: FrameworkInfo, operation_id: str
    ) -> str | None:
        """Why `owner` may not create this framework, or None. The roles of a retry are not counted twice."""
        info = replace(info, roles=self.cluster.access.owned_by(owner, info).roles)
        if problem := self.cluster.access.framework_error(owner, info):
            return problem
        problem = self._size_error(subject, replace(info, principal=owner)) or self._parent_error(owner, info)
        return None if problem and self.is_admitted(owner, operation_id) else problem

    def _parent_error(self, owner: Principal, info: FrameworkInfo) -> str | None:
        parent_id = FrameworkId(info.labels.get(PARENT_LABEL, ""))
        parent = self.cluster.frameworks.get(parent_id)
        if parent_id and (parent is None or not self.cluster.access.may_see(owner, parent.info)):
            return f"parent: {parent_id[:100]!r} has ended, or is no job's id; see: mesos-actor jobs -o wide"
        return None

    def _size_error(self, subject: Hashable, info: FrameworkInfo, old: FrameworkEntry | None = None) -> str | None:
        def pending() -> Iterator[FrameworkInfo]:
            for operation in self.registry.pending.all():
                command = operation.command.admit if isinstance(operation.command, CreateJob) else operation.command
                if isinstance(command, AdmitFramework | UpdateFramework) and operation.subject != subject:
                    yield command.info

        return items_error(self.cluster, info, pending(), old)

    def is_admitted(self, owner: Principal, operation_id: str) -> bool:
        """Whether this operation has created a framework that still exists."""
        own = self.cluster.frameworks_of.get(owner, ())
        return bool(operation_id) and any(status.operation_id == operation_id for status in own)

    def space_error(
        self, subject: Hashable, owner: Principal, operation_id: str, *, for_batch: bool = False
    ) -> str | None:
        """Why `max_frameworks` or `max_batches` forbids a new one, or None. Admissions that are being written count.
        The retry of an admission is never refused, because its framework may have taken the last place."""
        if for_batch:
            what = "batches"
            limit = self.settings.max_batches
            count = self.cluster.batch_count
        else:
            what = "frameworks"
            limit = self.settings.max_frameworks
            count = len(self.cluster.frameworks) - self.cluster.batch_count - len(self.cluster.orphans)

        pending = self.registry.pending
        admissions = pending.count(AdmitFramework, CreateJob)
        if count + admissions < limit:
            return None

        commands = (operation.command for operation in pending.all())
        batches = sum(isinstance(command, CreateJob) and is_batch(command.job) for command in commands)
        count += batches if for_batch else admissions - batches
        if count < limit or pending.about(subject) is not None or self.is_admitted(owner, operation_id):
            return None
        shown = "jobs besides batches" if what == "frameworks" else what
        return f"This cluster has {count} {shown}, its limit (max_{what}): cancel one, or raise the limit"

    def _subscribe_again(self, ctx: Context, request: PendingRequest, message: Subscribe) -> None:
        """Resubscribe an existing framework. A changed deadline or info is written to the registry first."""
        framework = self.cluster.frameworks.get(message.framework_id)
        if self.chunks.is_removed(message.framework_id):
            self._refuse_removed(ctx, request)
            return
        if framework is None or message.framework_id in self.cluster.orphans:
            # It may be known to a later leader; see Agents._register_absent.
            info = replace(message.info, principal=request.principal)
            unknown = UpdateFramework(message.framework_id, info, max_bytes=self._bounds(info.principal)[1])
            self.registry.propose(ctx, _unknown_subject(request, message.framework_id), unknown, request)
            return
        if not may_act_for(framework.info.principal, request.principal):
            text = f"Framework {message.framework_id} belongs to another principal than '{request.principal}'"
            self.replies.refuse(ctx, request.sender, message, "unauthorized", text, fatal=True)
            return
        if message.framework_id in self.cluster.failures.suspended:
            text = f"Framework {message.framework_id} is suspended; see: mesos-actor status"
            self.replies.refuse(ctx, request.sender, message, "unavailable", text)
            return
        if framework.job is not None and not framework.is_run_by(request.sender, request.principal):
            text = f"Framework {message.framework_id} is a job: the cluster runs its scheduler"
            self.replies.refuse(ctx, request.sender, message, "failed-over", text, fatal=True)
            return
        is_stale = 0 < message.incarnation < framework.incarnation and not message.force
        if is_stale or (message.yields and framework.connected and framework.driver != message.driver):
            reason = _replacement(framework, message)
            self.replies.refuse(ctx, request.sender, message, reason, "Framework failed over", fatal=True)
            return
        self._update(ctx, request, message, framework)

    def _update(self, ctx: Context, request: PendingRequest, message: Subscribe, framework: FrameworkEntry) -> None:
        # As in Mesos, the user cannot change. Neither can the principal.
        info = replace(message.info, user=framework.info.user, principal=framework.info.principal)
        if names_no_role(info) and self._keeps_default_role(framework):
            info = replace(info, roles=framework.info.roles)

        subject = ("framework", framework.framework_id)
        # A framework keeps the roles that its owner has lost, so that it can still watch and end its tasks.
        added = set(info.roles).difference(framework.info.roles)
        problem = self.cluster.access.roles_error(info.principal, sorted(added))
        if added and framework.job is not None and self.cluster.access.enforced:
            # The leader does not read a definition, so it has checked only the role that the submission has named.
            problem = problem or "A job keeps the role in which it was submitted; submit it again in the other role"
        if _discovery_name(info) != _discovery_name(framework.info):
            problem = problem or self.cluster.access.lost_role_error(info.principal, info.roles)
        if problem := problem or self._size_error(subject, info, framework):
            self.replies.refuse(ctx, request.sender, message, "unauthorized", problem, fatal=True)
            return
        unchanged = framework.info == info and framework.recorded_deadline_us == 0
        if unchanged and self.registry.pending.about(subject) is None:
            self._connect(ctx, request.sender, message, framework)
        else:
            command = UpdateFramework(framework.framework_id, info, max_bytes=self._bounds(info.principal)[1])
            self.registry.propose(ctx, subject, command, request)

    def _keeps_default_role(self, framework: FrameworkEntry) -> bool:
        """Whether `*` in a new subscription means the role that the framework has, rather than a move to `*`."""
        if len(framework.info.roles) != 1:
            return False
        return framework.job is not None or not self.cluster.access.may_use_role(framework.info.principal, DEFAULT_ROLE)

    def _bounds(self, owner: Principal) -> tuple[int, int]:
        """Return the most frameworks, and the most bytes of records, that `owner` may have; 0: no bound."""
        if owner in TRUSTED:
            return 0, 0
        return self.settings.max_frameworks_per_principal, self.settings.max_registry_bytes_per_principal

    @after_commit(AdmitFramework)
    def framework_admitted(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, FrameworkRecord))
        framework = self.cluster.admit_framework(record)
        for request in operation.requests[-1:]:
            assert isinstance(request.message, Subscribe)
            if not may_act_for(record.info.principal, request.principal):
                text = f"Operation {record.operation_id} is another principal's"
                self.replies.refuse(ctx, request.sender, request.message, "unauthorized", text, fatal=True)
            else:
                again = replace(request.message, framework_id=record.framework_id)
                self._subscribe_again(ctx, request, again)
        if not framework.is_active and self.registry.pending.about(("framework", record.framework_id)) is None:
            self._start_failover(ctx, framework)  # the requester has disconnected meanwhile

    @after_commit(UpdateFramework)
    def framework_updated(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        """The info or deadline is committed. Process the waiting requests again."""
        record = next(r for r in committed.records if isinstance(r, FrameworkRecord))
        framework = self.cluster.frameworks.get(record.framework_id)
        if framework is None:
            return
        if record.info.roles != framework.info.roles:
            self.offers.rescind(ctx, self.outstanding.of_framework(framework.framework_id), "failover")
        self.cluster.set_info(framework, record.info)
        framework.recorded_deadline_us = record.deadline_us
        self.cluster.changes.note(("framework", framework.framework_id))
        self._propose_waiting_teardowns(ctx, operation)
        for request in operation.requests:
            if isinstance(request.message, Subscribe):
                self._subscribe_again(ctx, request, replace(request.message, framework_id=record.framework_id))
        busy = self.registry.pending.about(("framework", record.framework_id)) is not None
        if not framework.is_active and record.deadline_us == 0 and not busy:
            self._start_failover(ctx, framework)  # it disconnected during the write

    @after_refusal(AdmitFramework, UpdateFramework)
    def framework_denied(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        if refused.reason in ("full", "invalid"):
            self._propose_waiting_teardowns(ctx, operation)
        return self._refuse_if_unknown(ctx, operation, refused)

    def _propose_waiting_teardowns(self, ctx: Context, operation: Operation) -> None:
        """Propose the teardowns that have waited for an update, before the framework can begin another."""
        waiting, operation.requests = operation.requests, []
        for request in waiting:
            if isinstance(request.message, Teardown):
                self._tear_down(ctx, request, request.message)
            else:
                operation.requests.append(request)

    def _connect(self, ctx: Context, sender: Address, message: Subscribe, framework: FrameworkEntry) -> None:
        """Connect the framework at `sender`. Any previous connection ends, and its offers are rescinded and made again.
        A Subscribe that was retried before the reply arrived changes nothing."""
        answer = Subscribed(
            framework.framework_id,
            self.term.cluster_id,
            self.term.number,
            message.operation_id,
            message.attempt,
            self.settings.framework_heartbeat_ms,
            own_role(Role(DEFAULT_ROLE), framework.info) if names_no_role(message.info) else Role(DEFAULT_ROLE),
        )
        attempt = (message.incarnation, message.attempt)
        known = (framework.incarnation, framework.attempt)
        if message.attempt and attempt == known and framework.connected and framework.address == sender:
            ctx.send(sender, answer)
            return
        other = self.cluster.framework_at.get(sender)
        if other is not None and other is not framework:
            self.disconnect(ctx, other)
        was_dormant = framework.is_dormant
        mail = framework.mail
        if not was_dormant:
            self.offers.rescind_silently(ctx, framework)
            self.backoff.joined(framework.framework_id, framework.info.principal)
        if framework.connected and framework.address != sender:
            refused = Refused(_replacement(framework, message), "Framework failed over", fatal=True, about="Subscribe")
            ctx.send(framework.address, refused)
        framework.suppressed = tuple(own_role(role, framework.info) for role in message.suppressed_roles)
        framework.incarnation, framework.attempt = attempt
        framework.driver = message.driver
        framework.origin = ctx.origin_of(node_of(sender))
        self.cluster.connect_framework(framework, sender)
        if framework.registered_us:
            framework.reregistered_us = ctx.now_us
        else:
            framework.registered_us = ctx.now_us
        self.timers.cancel(ctx, f"failover:{framework.framework_id}")
        self.offers.update_roles(ctx, framework)
        self.offers.update_eligibility(ctx, framework)
        ctx.send(sender, answer)
        self.restores.report_tasks(ctx, framework.tasks.values())
        self.restores.ends.tell_again(ctx, framework)
        self.reconciling.backlog.replay(framework)
        self.reconciling.schedule_answers(ctx)
        self.offers.schedule_allocation(ctx)

        if was_dormant:
            for kept in mail:  # first, since an instruction may be to start nothing
                ctx.send(sender, kept)
            # An offer may be the capacity of a task that has ended. Under `rack:UNIQUE`, a scheduler that has not heard
            # of that end would decline the offer, and lose its turn.
            self.reconciling.answer_now(ctx, framework)
            self.offers.send_outstanding(ctx, framework)
            return

        cause = f"the leader has accepted {framework.info.name}, for the user {framework.info.principal!r}"
        self.journal.add(ctx, "framework-subscribed", cause, framework_id=framework.framework_id)
        ctx.log("framework_subscribed", framework=framework.framework_id, sender=sender, name=framework.info.name)

    def make_dormant(self, ctx: Context, framework: FrameworkEntry) -> None:
        """End the job's connection, if it has one, but let the scheduler core go on serving it."""
        self.cluster.disconnect_framework(framework)
        self._end_connection(ctx, framework)
        self.timers.cancel(ctx, f"failover:{framework.framework_id}")

        framework.is_dormant = True
        framework.deadline_us = 0
        framework.registered_us = framework.registered_us or ctx.now_us
        self.offers.update_roles(ctx, framework)
        self.offers.update_eligibility(ctx, framework)

    @handles(Unsubscribe, sender=Sender.FRAMEWORK)
    def on_unsubscribe(self, ctx: Context, framework: FrameworkEntry, _message: Unsubscribe) -> None:
        self.disconnect(ctx, framework)

    def actor_gone(self, ctx: Context, sender: Address) -> None:
        """Disconnect the framework whose actor no longer exists. A gateway's link outlives its frameworks' actors."""
        framework = self.cluster.framework_at.get(sender)
        if framework is not None and may_act_for(framework.info.principal, ctx.principal):
            self.disconnect(ctx, framework)

    def disconnect_node(self, ctx: Context, node: Node) -> None:
        """The link with a process ended: its frameworks have their failover timeout to come back."""
        for framework in list(self.cluster.frameworks_on.get(node, ())):
            self.disconnect(ctx, framework)

    def expect_reconnections(self, ctx: Context) -> None:
        """The keys have changed. That ends links, so frameworks without a failover timeout also get time to return."""
        self._new_keys_until_us = ctx.now_us + NEW_KEYS_GRACE_US

    def disconnect(self, ctx: Context, framework: FrameworkEntry) -> None:
        """End the framework's connection and start its failover timeout."""
        self.offers.rescind_silently(ctx, framework)
        self.cluster.disconnect_framework(framework)
        self.scheduling.set_framework_active(framework.framework_id, active=False)
        self._end_connection(ctx, framework)
        cause = f"its connection closed; its failover timeout is {framework.info.failover_timeout_ms / 1_000:g} s"
        self.journal.add(ctx, "framework-disconnected", cause, framework_id=framework.framework_id)
        ctx.log("framework_disconnected", framework=framework.framework_id)
        self._start_failover(ctx, framework)
        self.offers.schedule_allocation(ctx)

    def _start_failover(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Start the failover timeout: persist the deadline, or remove the framework."""
        timeout_us = framework.info.failover_timeout_ms * 1_000
        if ctx.now_us < self._new_keys_until_us or len(self.cluster.secrets.keys()) > 1:
            timeout_us = max(timeout_us, NEW_KEYS_GRACE_US)
        framework.deadline_us = ctx.now_us + timeout_us
        self.cluster.changes.note(("framework", framework.framework_id))
        subject = ("framework", framework.framework_id)
        must_persist = framework.info.failover_timeout_ms > 0 and not _is_hosted(framework)
        if must_persist and self.registry.pending.about(subject) is None:
            command = UpdateFramework(framework.framework_id, framework.info, framework.deadline_us)
            self.registry.propose(ctx, subject, command)
        self._arm_failover(ctx, framework)

    def _arm_failover(self, ctx: Context, framework: FrameworkEntry) -> None:
        self.timers.advance(ctx, f"failover:{framework.framework_id}", max(0, framework.deadline_us - ctx.now_us))

    @timer("failover")
    def failover_timed_out(self, ctx: Context, rest: str) -> None:
        framework = self.cluster.frameworks.get(FrameworkId(rest))
        if framework is None or framework.is_active:
            return
        if _is_hosted(framework) and not framework.is_at_fault:  # the cluster owes it a scheduler
            framework.deadline_us = ctx.now_us + max(RECORD_AFTER_US, framework.info.failover_timeout_ms * 1_000)
            self.cluster.changes.note(("framework", framework.framework_id))
        if framework.deadline_us > ctx.now_us:
            self._arm_failover(ctx, framework)
            return
        subject = ("framework", framework.framework_id)
        if self.registry.pending.about(subject) is None:
            self.registry.propose(ctx, subject, self.registry.removal_of(ctx, framework.framework_id, TIMED_OUT))
        self.timers.arm(ctx, f"failover:{rest}", RETRY_US)  # until it is removed or reconnects

    # -- removal

    @handles(Teardown, sender=Sender.OWNER)
    def on_teardown(self, ctx: Context, sender: Address, message: Teardown) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        itself = framework is not None and framework.connected and framework.address == sender
        access = self.cluster.access
        owns = framework is not None and (
            access.may(ctx.principal, "kill", framework.info) or framework.is_left_to(ctx.principal, access)
        )
        request = request_of(ctx, sender, message)
        if owns or framework is None:
            if framework is not None and not itself:
                ctx.log("torn_down_by_order", framework=message.framework_id, principal=ctx.principal)
            self._tear_down(ctx, request, message)
        else:
            text = self.cluster.access.refusal_text(ctx.principal, framework.info, "kill")
            self.replies.refuse(ctx, sender, message, "unauthorized", text)

    def _tear_down(self, ctx: Context, request: PendingRequest, message: Teardown) -> None:
        """Propose the framework's removal on behalf of an authorized requester."""
        if self.chunks.is_removed(message.framework_id):
            self._refuse_removed(ctx, request)
            return
        # The registry decides whether a framework is unknown; see Agents._register_absent.
        command = self.registry.removal_of(ctx, message.framework_id, message.outcome[:MAX_OUTCOME_BYTES])
        known = message.framework_id in self.cluster.frameworks
        subject = ("framework", message.framework_id) if known else _unknown_subject(request, message.framework_id)
        self.registry.propose(ctx, subject, command, request)

    @after_commit(RemoveFramework)
    def framework_removed(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, FrameworkRecord))
        framework = self.cluster.frameworks.get(record.framework_id)
        askers = {request.sender for request in operation.requests}
        if framework is not None and framework.connected and framework.address not in askers:
            refused = Refused("removed", "Framework has been removed", fatal=True)
            ctx.send(framework.address, refused)
        self.chunks.do(ctx, ("remove", record.framework_id), self._end(ctx, operation, framework, record))

    def _end(
        self, ctx: Context, operation: Operation, framework: FrameworkEntry | None, record: FrameworkRecord
    ) -> Chunks[None]:
        """Forget a removed framework, then confirm the removal requests and refuse the others."""
        if framework is not None:
            ctx = yield from self._remove(ctx, framework, record)
        for request in operation.requests:
            if not isinstance(request.message, Teardown):
                self._refuse_removed(ctx, request)
        self.registry.answer_done(ctx, operation)

    @after_refusal(RemoveFramework)
    def framework_not_removed(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        """Remove a framework from the tables if the registry does not know it."""
        assert isinstance(operation.command, RemoveFramework)
        framework = self.cluster.frameworks.get(operation.command.framework_id)
        # Nobody's rights were checked if the framework was unknown at the request. It may be an orphan by now.
        is_authorized = operation.subject == ("framework", operation.command.framework_id)
        if refused.reason == "unknown-framework" and framework is not None and is_authorized:
            record = FrameworkRecord(framework.framework_id, framework.info, removed=True, since_us=ctx.now_us)
            if framework.framework_id in self.cluster.orphans:
                record = replace(record, outcome=operation.command.outcome)
                self.chunks.do(ctx, ("remove", framework.framework_id), self._end(ctx, operation, framework, record))
                return True
            self.chunks.do(ctx, ("remove", framework.framework_id), self._remove(ctx, framework, record))
        return self._refuse_if_unknown(ctx, operation, refused)

    def _refuse_if_unknown(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        """Whether the refusal says that the framework is removed, unknown or not theirs; if so, notify requesters."""
        if refused.reason == "unauthorized":
            for request in operation.requests:
                fatal = isinstance(request.message, Subscribe)
                self.replies.refuse(ctx, request.sender, request.message, refused.reason, refused.text, fatal)
            return True
        if refused.reason not in ("removed", "unknown-framework"):
            return False
        for request in operation.requests:
            unknown = f"{refused.text} here: removed long ago, or of another cluster"
            self._refuse_removed(ctx, request, unknown if refused.reason == "unknown-framework" else refused.text)
        return True

    def _remove(self, ctx: Context, framework: FrameworkEntry, record: FrameworkRecord) -> Chunks[Context]:
        """Shut the framework down on its agents. Mark its tasks KILLED and free its resources without waiting."""
        framework_id = framework.framework_id
        size = self.chunks.chunk_of(ctx)
        self.offers.rescind_silently(ctx, framework)
        self.cluster.disconnect_framework(framework)
        self.scheduling.set_framework_active(framework_id, active=False)
        self.timers.cancel(ctx, f"failover:{framework_id}")
        self._end_connection(ctx, framework)
        for agent in self.cluster.agents_of(framework):
            if agent.connected:
                ctx.send(agent.address, ShutdownFramework(self.term.number, framework_id))
        while framework.tasks:
            for task in list(islice(framework.tasks.values(), size)):
                if task.state not in TERMINAL:
                    self.cluster.stopping.setdefault(task.agent_id, set()).add(framework_id)
                    reason = Reason.FRAMEWORK_REMOVED
                    self.cluster.change(task, TaskState.KILLED, ctx.now_us, reason, "Its job has ended")
                self.cluster.forget_task(task)
            if framework.tasks:
                self.cluster.flush()
                ctx = yield
        for agent in self.cluster.agents_of(framework):
            for executor_id in list(agent.executors.get(framework_id, ())):
                self.cluster.forget_executor(agent, framework_id, executor_id)
        self.cluster.forget_framework(framework, record)
        self.offers.schedule_allocation(ctx)
        self.journal.job_ended(ctx, record)
        ctx.log("framework_removed", framework=framework_id, outcome=record.outcome)
        return ctx

    def _refuse_removed(self, ctx: Context, request: PendingRequest, text: str = "Framework has been removed") -> None:
        """Refuse a request because the framework was removed."""
        if isinstance(request.message, Subscribe) and self.chunks.has_expired(request.message.framework_id):
            refusal = Refused("removed", EXPIRED, fatal=True, about=Subscribe.__name__, has_expired=True)
            ctx.send(request.sender, replace(refusal, operation_id=request.message.operation_id))
        else:
            self.replies.refuse(ctx, request.sender, request.message, "removed", text, fatal=True)

    def _end_connection(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Clean up after a framework's connection: it can no longer receive messages or reply."""
        self.offers.stop_awaiting(ctx, framework)
        self.sessions.postponed.forget(framework.framework_id)
        self.backoff.left(framework.framework_id, framework.info.principal)
        self.reconciling.backlog.forget(framework.framework_id)
        text = f"Framework {framework.framework_id} went away before it answered"
        for operation_id, asker in self.operators.instructions.pop(framework.framework_id, {}).items():
            ctx.send(asker, OperationResult(operation_id, ok=False, reason="unavailable", text=text))


def _is_hosted(framework: FrameworkEntry) -> bool:
    """Whether the cluster itself starts the framework's scheduler. Each leader tries that anew, so no deadline is
    persisted.
    """
    return framework.job is not None and framework.job.is_complete


def _owner(request: PendingRequest, message: Subscribe) -> Principal:
    """The framework's owner: the requester. A holder of the cluster key, such as a gateway, may name another owner."""
    asked = message.info.principal
    return asked if asked and request.principal in TRUSTED else request.principal


def _discovery_name(info: FrameworkInfo) -> tuple[object, ...]:
    """Return the values that determine the framework's names in service discovery."""
    return info.name, info.roles[:1], info.labels.get(KIND_LABEL)


def _replacement(framework: FrameworkEntry, message: Subscribe) -> str:
    """The reason given to the loser of two subscriptions: `moved` if both serve the same native driver."""
    return "moved" if message.driver and message.driver == framework.driver else "failed-over"


def _unknown_subject(request: PendingRequest, framework_id: FrameworkId) -> Hashable:
    """The subject of a write about a framework that this master does not know. It differs per principal, so that
    another principal's refusal is not sent to the framework's owner, whose subscription may be in flight."""
    return ("unknown-framework", framework_id, request.principal)
