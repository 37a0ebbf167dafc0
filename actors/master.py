"""The master: offers the agents' resources to frameworks, and passes on their launches and their tasks' updates.

A cluster has one or several masters, and one of them leads. This file only follows who that is. All else is done by a
`LeaderTerm` (master_parts/leader_term.py), which is made anew for each term, so that nothing of an earlier term can
linger.

What it owns

    in the registry   which agents and frameworks belong to the cluster, submitted jobs, quotas, rights and secrets
    in memory only    offers, filters, connections, and a copy of each task's state

The registry is a port that replicates its records with Raft (raft/), and a change counts only once it is committed.
The master's table of tasks is not in it: a task's true state is on its agent's disk (agent.py).

Its main messages (protocol/messages/)

    peer        in                                  out
    registry    Leading, Following                  WhoLeads
                Committed, ProposalRefused          Propose
    framework   Subscribe, Accept, Decline          Subscribed, Offers, Rescind
                Acknowledge, Kill, Reconcile        Update
    agent       RegisterAgent, Pong                 Registered, Ping
                Update                              RunTasks, KillTask, AcknowledgeUpdate
    client      WhoLeads, Query, a request          Leader, QueryResult, OperationResult

Its states

    following --- Leading ---> loading --- all records are read ---> leading
        ^                         |                                     |
        +------- Following -------+--- Following, or it is deposed -----+

1. Raft holds the election, and the master only hears the result. A `Leading` with a newer term starts loading from any
   state. A leader is deposed when the registry no longer takes its proposals.
2. A master that does not lead answers with `Refused`, which names the leader if one is known.
3. Two masters can believe for a moment that they lead. The older one cannot commit, and an agent that has seen the
   newer term refuses its launches and kills.

At a crash

No task stops. The next leader, or this master after its restart, loads the registry and has no tasks in its tables.
Each agent registers again and lists its tasks, and only then are its resources offered. An agent that stays away is
marked unreachable. Frameworks subscribe again, drop their offers, and reconcile to learn which launches have arrived.
Agents repeat the updates that were not acknowledged. Losing an election takes the same path, so a crash needs no other.
If the leader's own code fails again and again on one job, the next term leaves that job out
(master_parts/state/failures.py).
"""

import dataclasses
from collections import deque
from collections.abc import Callable, Sequence
from functools import cache
from itertools import islice
from typing import Any

from mesos_actor.actors.actor import SECOND_US, Actor, Context, handles
from mesos_actor.actors.composition import Composition, marked
from mesos_actor.actors.live_settings import apply_settings
from mesos_actor.actors.master_parts.access.auditor import AuditRelay
from mesos_actor.actors.master_parts.leader_term import PARTS, LeaderTerm
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.state.change_log import ChangeLog
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.failures import find_job
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.master_parts.state.offer_table import OfferTable
from mesos_actor.actors.master_parts.state.registry_client import REGISTRY
from mesos_actor.actors.master_parts.state.term_tables import Replies, TermFacts, TermTables
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import Address, MasterId, Node, Term, address
from mesos_actor.protocol.messages.access import OrderServed
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Leader, WhoLeads
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.registry import Followers, Following, FrameworkRecord, Leading, ProposalRefused
from mesos_actor.protocol.messages.reload import ApplySettings, KeysChanged
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ownership import LOCAL, id_key
from mesos_actor.protocol.senders import Sender

ASK_REGISTRY_US = SECOND_US
"""Interval at which a master polls a registry that has not replied yet."""
ASK_TIMER = "ask-registry"
"""The timer that polls a registry that has not replied yet."""
LOAD_TIMER = "load-term"
"""The timer that loads the next chunk of a new term's records."""
LOAD_STEPS = 400
"""The steps in one chunk when a new leader loads the registry's records."""
LOAD_PAUSE_US = 1_000
"""The pause between two chunks when a new leader loads its records. Loading a long queue in one turn would hold up
Raft's heartbeats, and each leader would be deposed.
"""
MAX_DEFERRED = 1_000
"""The most local messages that are kept while a term loads; the oldest is dropped."""

_DEFERRED = (ApplySettings, KeysChanged, ReportCondition, Followers)
"""The messages from a master's own ports that must not be lost while it loads a term."""


class _Loading:
    """A term whose records are being loaded. Until that is done it has no effect, and the master does not lead."""

    def __init__(self, ctx: Context, term: LeaderTerm, message: Leading) -> None:
        self.term = term
        # The effects are set aside, so that no timer fires and no peer hears of a term that is half loaded.
        self.ctx = dataclasses.replace(ctx, effects=[])
        self.deferred: deque[tuple[Address, Message]] = deque(maxlen=MAX_DEFERRED)
        """The messages from this process's ports that the new term must not miss."""
        self.records = message.records
        self._steps = term.load(self.ctx, message)

    def proceed(self, now_us: int) -> bool:
        """Load the next chunk. Returns whether it was the last."""
        self.ctx.now_us = now_us
        return len(list(islice(self._steps, LOAD_STEPS))) < LOAD_STEPS


@cache
def _handled_by(*parts: Any) -> frozenset[type[Message]]:
    """Return the classes of the messages that these classes of parts handle."""
    return frozenset(
        kind for part in parts for _, method in marked(part) for kind in getattr(method, "__handles__", ())
    )


class Master(Actor):
    """The master actor. It must be named `master` and share its process with an actor named `registry`.
    `make_core` creates an empty scheduler core for each term.
    `extensions`: the classes of the features' parts. Each term creates them in this order, with itself as argument."""

    def __init__(
        self,
        settings: MasterSettings,
        make_core: Callable[[], SchedulerCore],
        process: MasterProcess | None = None,
        extensions: Sequence[Callable[[LeaderTerm], object]] = (),
    ) -> None:
        self._extensions = extensions
        self._leaders_messages = _handled_by(*PARTS, *extensions)
        self.process = process or MasterProcess()
        self.settings = settings
        self.leadership: LeaderTerm | None = None
        """None unless this master is the leader."""
        self._loading: _Loading | None = None
        self.replies = Replies()
        self.guards = {**Actor.guards, Sender.KEY_HOLDER: self.replies.key_holder}
        self._audit_relay = AuditRelay()
        self._make_core = make_core
        self._is_ask_scheduled = False

    # -- for tests and simulations. A master that does not lead has empty tables.

    @property
    def leading(self) -> bool:
        return self.leadership is not None

    @property
    def term(self) -> Term:
        """The term in which this master leads; 0 if it is not the leader."""
        if self.leadership is None:
            return Term(0)
        return self.leadership.facts.number

    @property
    def led(self) -> LeaderTerm:
        """The leader's state. Raises InternalError if this master is not the leader."""
        if self.leadership is None:
            raise InternalError("this master does not lead")
        return self.leadership

    @property
    def cluster(self) -> ClusterState:
        if self.leadership is None:
            return ClusterState(self.settings, self._make_core(), MasterProcess(), Composition(), ChangeLog())
        return self.leadership.cluster

    @property
    def offers(self) -> OfferTable:
        if self.leadership is None:
            return OfferTable(0)
        return self.leadership.tables.outstanding

    @property
    def scheduling(self) -> SchedulerCore:
        if self.leadership is None:
            return self._make_core()
        return self.leadership.tables.scheduling

    # -- who leads

    def on_start(self, ctx: Context) -> None:
        self._ask_registry(ctx)

    def _ask_registry(self, ctx: Context) -> None:
        if ctx.now_us >= self.process.failures.resume_us:
            ctx.send(REGISTRY, WhoLeads())
        self._ask_later(ctx)

    def _ask_later(self, ctx: Context) -> None:
        if not self._is_ask_scheduled:
            self._is_ask_scheduled = True
            ctx.set_timer(ASK_TIMER, ASK_REGISTRY_US)

    @handles(Leading, sender=Sender.PORT)
    def on_leading(self, ctx: Context, sender: Address, message: Leading) -> None:
        """Start a term, discarding the state of any earlier one. Agents and frameworks must register again."""
        current = self.leadership if self._loading is None else self._loading.term
        # The registry answers each WhoLeads, so the same term can be announced again.
        if sender != REGISTRY or (current is not None and message.term <= current.facts.number):
            return

        self._stop_loading(ctx)
        self._step_down(ctx, address(ctx.node, ctx.name), message.term)
        master_id = MasterId(f"{ctx.rng.getrandbits(64):016x}")
        facts = TermFacts(message.term, message.cluster_id, master_id, id_key(ctx.rng), message.ahead_us, ctx.now_us)
        tables = TermTables(self.settings, facts, self._make_core(), self.replies, self.process)
        term = LeaderTerm(tables, self._deposed, self._extensions)
        self._loading = _Loading(ctx, term, message)
        self._load(ctx, self._loading)

    def _load(self, ctx: Context, loading: _Loading) -> None:
        try:
            is_loaded = loading.proceed(ctx.now_us)
        except Exception as error:
            jobs = (record for record in loading.records if isinstance(record, FrameworkRecord))
            live = {job.framework_id for job in jobs if not job.removed}
            self.process.failures.record(ctx.now_us, error, "loading the registry", find_job(error, live))
            raise

        if not is_loaded:
            self.replies.leader = Address("")  # peers pause before they ask again
            ctx.set_timer(LOAD_TIMER, LOAD_PAUSE_US)
            return

        term = loading.term
        self.leadership = term
        self.replies.leader = address(ctx.node, ctx.name)
        ctx.effects += loading.ctx.effects
        term.logins.publish(ctx)
        self._audit_relay.flush(ctx, term.auditor, Address(""))
        ctx.log("leading", term=term.facts.number, cluster=term.facts.cluster_id, agents=len(term.cluster.agents))
        self._stop_loading(ctx)

    def _stop_loading(self, ctx: Context) -> None:
        loading = self._loading
        self._loading = None
        if loading is not None:
            # Only local messages were deferred, and their guards must see that also in a timer's handler.
            ctx.principal = LOCAL
            for sender, message in loading.deferred:
                self.on_message(ctx, sender, message)

    @handles(Following, sender=Sender.PORT)
    def on_following(self, ctx: Context, sender: Address, message: Following) -> None:
        if sender != REGISTRY:
            return
        self._stop_loading(ctx)
        if self.leadership is None and message.leader == self.replies.leader:
            self.replies.term = message.term
            return
        self._step_down(ctx, message.leader, message.term)
        self._audit_relay.flush(ctx, None, message.leader)
        ctx.log("following", term=message.term, leader=message.leader)

    def _deposed(self, ctx: Context, refused: ProposalRefused) -> None:
        """The registry no longer accepts proposals from this master."""
        self._step_down(ctx, refused.leader, Term(0))
        ctx.warn("deposed", reason=refused.reason, text=refused.text)
        self._ask_later(ctx)

    def _step_down(self, ctx: Context, leader: Address, term: Term) -> None:
        """End the term: another master leads, or will."""
        self.replies.leader = leader
        self.replies.term = term
        ended = self.leadership
        self.leadership = None
        if ended is not None:
            ended.end(ctx, Refused("not-leading", "This master no longer leads", leader=leader, term=term))

    @handles(WhoLeads, sender=Sender.ANYBODY)
    def on_who_leads(self, ctx: Context, sender: Address, message: WhoLeads) -> None:
        ctx.send(sender, Leader(self.replies.leader, message.operation_id))

    @handles(Refused, sender=Sender.ANYBODY)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Handle a peer's report that a message of this master was not delivered."""
        if self.leadership is not None and message.reason == "unknown-actor":
            self.leadership.actor_gone(ctx, sender)
        else:
            ctx.warn("unexpected_message", kind="Refused", sender=sender)

    @handles(ApplySettings, sender=Sender.PORT)
    def on_apply_settings(self, ctx: Context, sender: Address, message: ApplySettings) -> None:
        apply_settings(ctx, self.settings, message, self, self.leadership)

    @handles(KeysChanged, sender=Sender.PORT)
    def on_keys_changed(self, ctx: Context, _sender: Address, message: KeysChanged) -> None:
        if self.leadership is None:
            return
        self.leadership.invitations.use_files(ctx, self.process.key_files())
        if not message.only_authorized:
            self.leadership.frameworks.expect_reconnections(ctx)
            self.leadership.secrets.check_all(ctx)

    @handles(OrderServed, sender=Sender.KEY_HOLDER)
    def on_order_served(self, ctx: Context, _sender: Address, message: OrderServed) -> None:
        auditor = None if self.leadership is None else self.leadership.auditor
        self._audit_relay.route(ctx, message, auditor, self.replies.leader)

    # -- all else is for the leader

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if self._loading and ctx.principal == LOCAL and type(message) in _DEFERRED:
            self._loading.deferred.append((sender, message))
        elif type(message) not in self._leaders_messages:
            super().on_message(ctx, sender, message)
        elif (term := self.leadership) is not None:
            try:
                term.on_message(ctx, sender, message)
            except Exception as error:
                self._record_failure(ctx, term, error, f"handling {type(message).__name__}")
                raise
        elif sender != REGISTRY:  # its late answers to an ended term need no refusal
            self.replies.refuse(ctx, sender, message, "not-leading", "This master does not lead")

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == ASK_TIMER:
            self._is_ask_scheduled = False
            if self.leadership is None and self._loading is None:
                self._ask_registry(ctx)
        elif name == LOAD_TIMER:
            if self._loading is not None:
                self._load(ctx, self._loading)
        elif (term := self.leadership) is not None:
            try:
                term.on_timer(ctx, name)
            except Exception as error:
                kind = name.partition(":")[0]
                self._record_failure(ctx, term, error, f"the timer {kind!r}", kind)
                raise

    def _record_failure(self, ctx: Context, term: LeaderTerm, error: Exception, step: str, timer: str = "") -> None:
        self.process.failures.record(ctx.now_us, error, step, find_job(error, term.cluster.frameworks), timer)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        if self.leadership is not None:
            self.leadership.link_lost(ctx, node)

    def check(self) -> None:
        """For tests and simulations: compare a leader's tables with each other. Raises InternalError."""
        if self.leadership is not None:
            self.leadership.check()
