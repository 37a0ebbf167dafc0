"""The driver of a `Framework`: finds the leading master, persists the id, and handles the protocol for the author.

Pure; one per framework process, named `framework`. It subscribes and resubscribes, and persists its id before anything
depends on it. It acknowledges a reliable update after the author's callback and its writes are complete, drops
duplicates, invalidates offers on disconnection, and retries kills until the task ends. It reconciles after every
re-registration and every 15 minutes (Mesos docs/reconciliation.md, src/sched/sched.cpp). Its parts: `subscription`,
`offer_book`, `tracked_tasks`, `requests`, `absence`.
"""

from collections.abc import Sequence
from types import MappingProxyType

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, anybody, handles
from mesos_actor.actors.callback_names import provide
from mesos_actor.actors.callbacks import CallbackActor, CallbackHost
from mesos_actor.actors.composition import Composition, timer
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.absence import Absence
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.actors.framework_parts.offer_book import OfferBook
from mesos_actor.actors.framework_parts.requests import Requests
from mesos_actor.actors.framework_parts.subscription import SUBSCRIPTION, RoleRequests, Subscription, new_operation_id
from mesos_actor.actors.framework_parts.tracked_tasks import TrackedTasks
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.errors import ConfigError, LocalError, PeerError
from mesos_actor.protocol.ids import Address, Node, OperationId, TaskId, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.exec_sessions import SignalContainer
from mesos_actor.protocol.messages.records import MAX_KEPT_BYTES, USER_KEY, SubscriptionRecord, UserRecord
from mesos_actor.protocol.messages.scheduler import (
    ASK_ELSEWHERE,
    Accept,
    AcceptGang,
    AgentLost,
    ExecutorLost,
    FromExecutor,
    OperationResult,
    Reconcile,
    Refused,
    Subscribed,
    Teardown,
    Unsubscribe,
)
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.senders import Sender

MAX_KEPT = 1_001_000
"""Limit on the records that an author may persist: one per instance of the largest batch at worst, plus a margin."""
MAX_KEY_LENGTH = 255
"""The longest key that `persist` accepts."""
MAX_OUTCOME_LENGTH = 1_000
"""The most characters of a framework's outcome that are kept."""
TEARDOWN_RETRY_US = SECOND_US
"""The first retry interval of a teardown."""
MAX_TEARDOWN_RETRY_US = 16 * SECOND_US
"""The longest retry interval of a hosted scheduler's teardown."""
TEARDOWN_LIMIT_US = 10 * SECOND_US
"""How long `stop` waits for the master to confirm; then the run ends and the failover timeout applies. A hosted
scheduler waits on, with growing pauses, since it would only be started again."""
LOOK_EVERY_US = 2 * SECOND_US
"""Interval at which the driver checks for timeouts, while anything is pending."""


class FrameworkActor(CallbackActor):
    """The framework driver: an actor that runs `framework` against the leading one of `masters` (mailboxes
    `tcp://host:port/master`).

    Args:
        framework: The instance whose callbacks it calls.
        masters: The masters' mailboxes.
        host: Times the callbacks and wakes the loop in a real process. None: neither is done, as in a test.
        is_hosted: Whether the leader runs it, and ends it with its term. A silent leader is then only behind.
    """

    author: Framework
    """The framework that it runs."""

    def __init__(
        self,
        framework: Framework,
        masters: Sequence[Address],
        host: CallbackHost | None = None,
        *,
        is_hosted: bool = False,
    ) -> None:
        super().__init__(framework, host)
        self._is_hosted = is_hosted
        self._teardown_pauses_us = Backoff(TEARDOWN_RETRY_US, MAX_TEARDOWN_RETRY_US if is_hosted else TEARDOWN_RETRY_US)
        self.kept: dict[str, bytes] = {}
        self.is_check_scheduled = False
        """Whether the timer for the timeout check is set."""
        link = LeaderLink(self, framework)
        self.link = link
        self.requests = Requests(link)
        self.roles = RoleRequests(link)
        self.known = TrackedTasks(link, self.requests)
        self.offers = OfferBook(link, self.requests, self.known)
        self.subscription = Subscription(link, self.roles, masters)
        self.absence = Absence(link, self.subscription, self.known, self._end)
        self._parts = Composition()
        self._parts.add(
            (self, self.requests, self.known, self.known.gangs, self.offers, self.subscription, self.absence),
            {**self.guards, Sender.LEADER: self._from_leader, Sender.ASKED: anybody},
        )
        provide(framework, tasks=MappingProxyType(self.known.tasks), kept=MappingProxyType(self.kept))
        # The actions that the author can call (SchedulingActions).
        self.accept = self.offers.accept
        self.decline = self.offers.decline
        self.accept_gang = self.offers.accept_gang
        self.watch_gang = self.known.gangs.watch
        self.answer_inverse_offer = self.offers.answer_inverse_offer
        self.revive = self.roles.revive
        self.suppress = self.roles.suppress
        self.request_demand = self.roles.request_demand
        self.kill = self.known.kill
        self.acknowledge = self.known.acknowledge
        self.reconcile = self.known.reconcile
        self.signal = self.requests.signal
        self.shutdown = self.requests.shutdown
        self.read_file = self.requests.read_file
        self.write_file = self.requests.write_file
        self.message = self.requests.message
        self.query = self.requests.query
        self.answer = self.requests.answer
        self.request = self.requests.request
        self.hurry = self.absence.hurry
        self.set_time_limits = self.known.set_time_limits

    def _handle(self, ctx: Context, sender: Address, message: Message) -> None:
        self._parts.on_message(ctx, sender, message)

    def on_start(self, ctx: Context) -> None:
        ending: SubscriptionRecord | None = None
        for key, record in ctx.recovered.items():
            if isinstance(record, UserRecord):
                self.kept[key.removeprefix(USER_KEY)] = record.data
            elif isinstance(record, SubscriptionRecord):
                self.link.framework_id = record.framework_id
                self.subscription.operation_id = record.operation_id
                self.subscription.incarnation = record.incarnation
                self.subscription.may_be_removed = record.may_be_removed
                if record.ending:
                    ending = record

        provide(self.author, framework_id=self.link.framework_id)
        if not self.call(ctx, "on_start"):
            return

        try:
            self.subscription.info = self.link.info()
        except ConfigError as error:
            self._fail(error)
            raise

        if not self.subscription.operation_id:
            self.subscription.operation_id = new_operation_id(ctx)
        self.subscription.incarnation += 1
        # An earlier run began a teardown, and ended before that was confirmed.
        if ending is not None and self.link.teardown is None:
            self._tear_down(ctx, ending.outcome)
        # On disk before it is sent: after a crash, the same operation id finds the framework that the master may have
        # created, instead of making a second one.
        ctx.persist(SUBSCRIPTION, self.subscription.record())
        self.subscription.subscribe(ctx)

    @handles(Subscribed, sender=Sender.ASKED)
    def on_subscribed(self, ctx: Context, sender: Address, message: Subscribed) -> None:
        if not self._is_awaited(ctx, sender, message):
            return
        if self.link.leader and not self.offers.rescind_all(ctx):
            return  # the author's callback has ended the run

        returning = bool(self.link.framework_id)
        is_same_leader = sender == self.link.leader
        self.subscription.cluster_id = message.cluster_id
        self.subscription.term = message.term
        self.subscription.adopt_role(message.default_role)
        self.link.leader = sender
        self.subscription.search.current = sender
        self.subscription.search.found()
        ctx.cancel_timer("subscribe")
        self.absence.finish(ctx)
        self.subscription.start_heartbeats(ctx, message.heartbeat_ms)
        if not returning or self.subscription.may_be_removed:
            self.subscription.persist_id(ctx, message.framework_id)

        provide(self.author, connected=True)
        self.known.will_reconcile_all = True
        if self.link.teardown is not None:
            ctx.send(self.link.leader, self.link.teardown)
        elif is_same_leader or self.call(ctx, "on_registered", self.link.framework_id):
            self._resume(ctx, returning)

    def _is_awaited(self, ctx: Context, sender: Address, message: Subscribed) -> bool:
        """Whether this answers our latest subscription, for the first time, and not from a deposed leader."""
        if message.operation_id not in ("", self.subscription.operation_id):
            ctx.warn("foreign_subscription", sender=sender, operation=message.operation_id)
            return False
        if self.link.framework_id and message.framework_id != self.link.framework_id:
            ctx.warn("foreign_subscription", sender=sender, framework=message.framework_id)
            return False
        if message.cluster_id == self.subscription.cluster_id and message.term < self.subscription.term:
            ctx.log("stale_master", sender=sender, term=message.term, newest=self.subscription.term)
            return False
        if not message.attempt:
            return True

        # A stale or duplicate reply must not invalidate our offers.
        is_duplicate = sender == self.link.leader and message.term == self.subscription.term
        return message.attempt == self.subscription.attempt and not is_duplicate

    def stop(self, failover: bool, outcome: str) -> None:
        """End the run. A teardown is persisted first, so that a restart does not mistake the removal for a failure."""
        self.link.check_running()
        if not failover and self.link.framework_id:
            record = replace(self.subscription.record(), ending=True, outcome=outcome[:MAX_OUTCOME_LENGTH])
            self.ctx.persist(SUBSCRIPTION, record)
        if failover:
            self._notify_peers(self.ctx)
            self._end(self.ctx, "stopped, to be taken up again")
        elif not self.link.framework_id:
            self._end(self.ctx, "stopped before it was registered")
        else:
            self._tear_down(self.ctx, outcome)

    def update_info(self) -> None:
        """Subscribe again after this callback, with the author's present attributes."""
        self.subscription.info = self.link.info()
        self.ctx.set_timer("resubscribe", 0)

    @timer("resubscribe")
    def on_resubscribe_timer(self, ctx: Context, _rest: str) -> None:
        if self.link.leader:
            self._disconnect(ctx, at_once=True)

    def _resume(self, ctx: Context, returning: bool) -> None:
        """Resend the state that the master, possibly a new one, cannot know."""
        self.roles.send_pending(ctx)
        for task_id in self.known.kills:
            self._resend_kill(ctx, task_id)
        if returning:
            # A restarted driver does not know its tasks, so it cannot ask for them by name.
            ctx.send(self.link.leader, Reconcile(self.link.framework_id))
        self.known.reconcile_all(ctx)

    def _resend_kill(self, ctx: Context, task_id: TaskId) -> None:
        """Send a kill again. A kill from `on_start` may be older than the framework's id."""
        kill = replace(self.known.kills[task_id], framework_id=self.link.framework_id)
        ctx.send(self.link.leader, kill)

    def _link_lost(self, ctx: Context, node: Node) -> None:
        lost_reads = [read_id for read_id, (agent_node, _) in self.requests.reads.items() if agent_node == node]
        for operation_id in lost_reads:
            del self.requests.reads[operation_id]
            self.call(ctx, "on_file", FileData(operation_id, 0, 0, error="the link to the agent ended; read again"))

        if self.link.leader and node == node_of(self.link.leader):
            self.subscription.search.lost()
            self._disconnect(ctx)
        elif not self.link.leader and node == node_of(self.subscription.search.current):
            self.subscription.search.lost()

    def _disconnect(self, ctx: Context, at_once: bool = False) -> None:
        """Invalidate all that depended on the lost leader, and search for the new one. By default the search starts
        after a short random pause, because all frameworks of the cluster search at the same moment."""
        self.link.leader = Address("")
        self.subscription.attempt += 1
        provide(self.author, connected=False)
        ctx.cancel_timer("reconcile")
        ctx.cancel_timer("reconcile-all")
        ctx.cancel_timer("heartbeat")
        self.absence.begin(ctx)
        if at_once:
            self.subscription.subscribe(ctx)
        else:
            ctx.set_timer("subscribe", self.subscription.search.pause_us(ctx.rng))

        self.roles.forget()  # the next subscription sends the current state
        operations = list(self.requests.operations)
        self.requests.operations.clear()
        self.requests.forget_queries()
        if not self.offers.rescind_all(ctx):
            return

        # The master may or may not have carried these out, so only the author can decide to ask again.
        text = "the connection to the master ended before it answered"
        for operation_id in operations:
            result = OperationResult(operation_id, ok=False, reason="unknown", text=text)
            if not self.call(ctx, "on_operation", result):
                return
        self.call(ctx, "on_disconnected")

    @handles(Refused, sender=Sender.ASKED)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        if self.requests.is_reading(sender, message.operation_id):
            del self.requests.reads[message.operation_id]
            self.call(ctx, "on_file", FileData(message.operation_id, 0, 0, error=message.text))
        elif message.about == SignalContainer.__name__:
            result = OperationResult(message.operation_id, ok=False, reason=message.reason, text=message.text)
            self.requests.finish_signal(ctx, sender, result)
        elif sender != (self.link.leader or self.subscription.search.current):
            ctx.log("stale_sender", sender=sender, kind="Refused", reason=message.reason)
        else:
            self._on_master_refusal(ctx, message)

    def _on_master_refusal(self, ctx: Context, message: Refused) -> None:
        """Handle a refusal by the leader, or by the master that we are trying."""
        is_about_other_framework = message.about == Teardown.__name__ and self.link.teardown is None

        if message.reason in (*ASK_ELSEWHERE, "unknown-actor"):  # the latter while a master shuts down
            self._follow_redirect(ctx, message.leader)
        elif message.has_expired and self.link.is_attended:
            if message.operation_id == self.subscription.operation_id:  # else it answers a repetition
                self.absence.expire(ctx)
        elif message.fatal and not is_about_other_framework:
            self._on_fatal_refusal(ctx, message)
        elif message.reason == "not-subscribed":
            if self.link.leader:
                self._disconnect(ctx)
        elif message.operation_id in self.requests.operations:
            del self.requests.operations[message.operation_id]
            result = OperationResult(message.operation_id, ok=False, reason=message.reason, text=message.text)
            self.call(ctx, "on_operation", result)
        else:
            self.subscription.has_reached_leader = True
            # A refusal also ends the retries, which would only be refused again.
            self.roles.confirmed(message.operation_id)
            self.requests.forget_query(message.operation_id)
            if message.about in (Accept.__name__, AcceptGang.__name__):
                # An accept that is refused as a whole causes no updates, so its tasks would stay STAGING here.
                self.known.reconcile_staging(ctx)
            ctx.warn("refused", about=message.about, reason=message.reason, text=message.text)
            self.call(ctx, "on_error", message.reason, message.text)

    def _follow_redirect(self, ctx: Context, leader: Address) -> None:
        """Handle a reply from a non-leader: follow a few redirects in a row at once, otherwise finish the pause."""
        is_redirected = self.subscription.search.follow(leader)
        if self.link.leader:
            self._disconnect(ctx, at_once=is_redirected)
        elif is_redirected:
            self.subscription.subscribe(ctx)
        else:
            ctx.set_timer("subscribe", self.subscription.search.retry_us(ctx.rng))

    def _on_fatal_refusal(self, ctx: Context, message: Refused) -> None:
        if self.subscription.is_about_predecessor(message):
            return
        if message.reason == "removed" and self.subscription.may_be_removed and self.link.teardown is None:
            self._subscribe_as_new(ctx)
            return

        if message.reason == "removed":
            ctx.persist(SUBSCRIPTION, None)
        if self.link.teardown is not None:
            self._end(ctx, "torn down")
            return
        if self.call(ctx, "on_error", message.reason, message.text):
            self.failure = PeerError(f"{message.reason}: {message.text}")
            self._end(ctx, message.reason)

    def _subscribe_as_new(self, ctx: Context) -> None:
        """Go on as if the earlier run had seen its teardown confirmed."""
        ctx.log("teardown_confirmed", framework=self.link.framework_id)
        self.subscription.start_over(ctx)
        self.subscription.persist_id(ctx, self.link.framework_id)
        self.subscription.subscribe(ctx)

    @handles(FromExecutor, sender=Sender.LEADER)
    def on_from_executor(self, ctx: Context, sender: Address, message: FromExecutor) -> None:
        self.call(ctx, "on_message", message.agent_id, message.executor_id, message.data)

    @handles(AgentLost, sender=Sender.LEADER)
    def on_agent_lost(self, ctx: Context, sender: Address, message: AgentLost) -> None:
        self.requests.agents.pop(message.agent_id, None)
        self.known.ask_again_about(ctx, message.agent_id)
        self.call(ctx, "on_agent_lost", message.agent_id)

    @handles(ExecutorLost, sender=Sender.LEADER)
    def on_executor_lost(self, ctx: Context, sender: Address, message: ExecutorLost) -> None:
        self.call(ctx, "on_executor_lost", message.agent_id, message.executor_id, message.exit_status, message.signal)

    @handles(QueryResult, sender=Sender.LEADER)
    def on_query_result(self, ctx: Context, sender: Address, message: QueryResult) -> None:
        self.requests.forget_query(message.operation_id)
        if self.link.built_in is not None:
            self.call(ctx, "on_rows", message)

    @handles(OperationResult, sender=Sender.LEADER)
    def on_operation_result(self, ctx: Context, sender: Address, message: OperationResult) -> None:
        if self.link.teardown is not None:
            if message.operation_id == self.link.teardown.operation_id and message.ok:
                ctx.persist(SUBSCRIPTION, None)
                self._end(ctx, "torn down")
        elif message.operation_id in self.requests.operations:
            del self.requests.operations[message.operation_id]
            self.call(ctx, "on_operation", message)
        else:
            self.roles.confirmed(message.operation_id)

    # -- timers -----------------------------------------------------------------------------------------------------

    def _on_driver_timer(self, ctx: Context, name: str) -> None:
        self._parts.on_timer(ctx, name)

    @timer("subscribe")
    def on_subscribe_timer(self, ctx: Context, _rest: str) -> None:
        if not self.link.leader:
            self.subscription.search.advance()
            self.subscription.subscribe(ctx)

    @timer("reconcile-all")
    def on_reconcile_all_timer(self, ctx: Context, _rest: str) -> None:
        if self.link.leader:
            self.known.reconcile_all(ctx)

    @timer("heartbeat")
    def on_heartbeat_timer(self, ctx: Context, _rest: str) -> None:
        if self.link.leader and not self.subscription.check_heartbeat(ctx, is_patient=self._is_hosted):
            self.subscription.search.lost()
            self._disconnect(ctx)

    @timer("teardown")
    def on_teardown_timer(self, ctx: Context, _rest: str) -> None:
        if self.link.teardown is not None:
            if self.link.leader:
                ctx.send(self.link.leader, self.link.teardown)
            ctx.set_timer("teardown", self._teardown_pauses_us.next())

    @timer("teardown-limit")
    def on_teardown_limit(self, ctx: Context, _rest: str) -> None:
        ctx.warn("teardown_unconfirmed", framework=self.link.framework_id)
        # The teardown may have taken effect. The next run then starts a new framework, instead of failing as removed.
        ctx.persist(SUBSCRIPTION, replace(self.subscription.record(), ending=False, may_be_removed=True))
        self._end(ctx, "stopped; no master confirmed the teardown")

    @timer("deferred")
    def run_deferred(self, ctx: Context, _rest: str) -> None:
        """Run the callbacks that actions deferred because another callback was running."""
        deferred = self.link.deferred_callbacks
        self.link.deferred_callbacks = []
        for callback, argument in deferred:
            if isinstance(argument, Status):
                self.known.note_status(argument)
            if not self.call(ctx, callback, argument):
                return

    def _from_leader(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """Return the sender if it is the known leader. Messages from a former leader are ignored."""
        if sender == self.link.leader:
            return sender
        ctx.log("stale_sender", sender=sender, kind=type(message).__name__)
        return None

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if sender == self.link.leader:
            self.subscription.heard_us = ctx.now_us
        super().on_message(ctx, sender, message)
        self._schedule_timeout_check(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        super().on_timer(ctx, name)
        self._schedule_timeout_check(ctx)

    def _schedule_timeout_check(self, ctx: Context) -> None:
        """Schedule a timeout check if anything is pending."""
        if self.is_check_scheduled or self.ended:
            return
        if (
            self.known.silent
            or self.requests.operations
            or self.requests.reads
            or self.known.kill_times
            or self.roles.times
        ):
            self.is_check_scheduled = True
            ctx.set_timer("look", LOOK_EVERY_US)

    @timer("look")
    def check_timeouts(self, ctx: Context, _rest: str) -> None:
        """Retry or abandon the requests that have timed out."""
        self.is_check_scheduled = False
        if self.link.leader and self.link.teardown is None:
            self.known.reconcile_silent(ctx)
            for task_id in self.known.kill_times.due(ctx.now_us):
                self._resend_kill(ctx, task_id)
            self.roles.repeat(ctx)
        self.requests.expire_operations(ctx)
        self.requests.expire_reads(ctx)

    def persist(self, key: str, data: bytes | None) -> None:
        self.link.check_running()
        if not key or len(key) > MAX_KEY_LENGTH:
            raise LocalError(f"persist: the key {key[:40]!r} has {len(key)} characters; use 1 to {MAX_KEY_LENGTH}")
        if data is None:
            self.kept.pop(key, None)
            self.ctx.persist(USER_KEY + key, None)
            return
        if len(data) > MAX_KEPT_BYTES:
            raise LocalError(f"persist: {len(data)} bytes under {key!r}; at most {MAX_KEPT_BYTES}, split them")
        if key not in self.kept and len(self.kept) >= MAX_KEPT:
            raise LocalError(f"persist: {MAX_KEPT} records are kept already; forget some with persist(key, None)")
        self.kept[key] = bytes(data)
        self.ctx.persist(USER_KEY + key, UserRecord(self.kept[key]))

    def _tear_down(self, ctx: Context, outcome: str) -> None:
        """Start the teardown; the driver does nothing else from now on."""
        operation = OperationId(f"teardown-{ctx.rng.getrandbits(64):016x}")
        self.link.teardown = Teardown(self.link.framework_id, operation, outcome[:MAX_OUTCOME_LENGTH])
        if self.link.leader:
            ctx.send(self.link.leader, self.link.teardown)
        ctx.set_timer("teardown", self._teardown_pauses_us.next())
        if not self._is_hosted:
            ctx.set_timer("teardown-limit", TEARDOWN_LIMIT_US)

    def _notify_peers(self, ctx: Context) -> None:
        if self.link.leader:
            ctx.send(self.link.leader, Unsubscribe(self.link.framework_id))

    def _mark_ended(self) -> None:
        super()._mark_ended()
        self.link.leader = Address("")
        provide(self.author, connected=False)

    def _on_stop_request(self, ctx: Context, failover: bool) -> None:
        if not self.ended and self.link.teardown is None:
            self.ctx = ctx
            self.stop(failover, "stopped")

    def _is_stopping(self) -> bool:
        return self.link.teardown is not None
