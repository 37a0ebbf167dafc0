"""The objects that all parts of a leader's term share: the term's constants, its tables, and the sender of refusals."""

from collections import defaultdict

import msgspec

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import Composition, Extensions
from mesos_actor.actors.master_parts.scheduling import OfferBackoff, SchedulerCore
from mesos_actor.actors.master_parts.state.change_log import ChangeLog
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.event_journal import EventJournal
from mesos_actor.actors.master_parts.state.failure_detector import FailureDetector
from mesos_actor.actors.master_parts.state.lag import Lag
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.master_parts.state.offer_table import OfferTable
from mesos_actor.actors.master_parts.state.timers import Timers
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import Address, ClusterId, MasterId, OperationId, Term
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OTHER_TERM, Refused
from mesos_actor.protocol.ownership import TRUSTED


class Replies:
    """A master's helper that sends refusals of requests, and tracks the last known leader."""

    def __init__(self) -> None:
        self.leader = Address("")
        self.term = Term(0)
        """The leader's term."""

    def refuse(self, ctx: Context, to: Address, about: Message, reason: str, text: str, fatal: bool = False) -> None:
        """Send a refusal of the message `about`."""
        elsewhere = reason in ASK_ELSEWHERE or reason == OTHER_TERM
        leader, term = (self.leader, self.term) if elsewhere else (Address(""), Term(0))
        operation_id = getattr(about, "operation_id", OperationId(""))
        ctx.send(to, Refused(reason, text, fatal, leader, operation_id, type(about).__name__, term))

    def key_holder(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """Return the sender if it holds the cluster key; otherwise send a refusal."""
        if ctx.principal in TRUSTED:
            return sender
        text = f"{type(message).__name__} needs the cluster's key; '{ctx.principal}' holds another"
        ctx.warn("unauthorized", sender=sender, principal=ctx.principal, about=type(message).__name__)
        self.refuse(ctx, sender, message, "unauthorized", text, fatal=True)
        return None


class TermFacts(msgspec.Struct, frozen=True):
    """The constants of one leader's term, such as its number, its master id and its start time."""

    number: Term
    cluster_id: ClusterId
    master_id: MasterId
    """Chosen randomly when the term begins; the prefix of offer and proposal ids."""
    id_key: bytes
    """The key from which the random parts of ids are derived."""
    ahead_us: int = 0
    """How far our clock is ahead of the last leader's."""
    since_us: int = 0
    """When the term began, by our clock."""


class TermTables:
    """The tables that all parts of the leader share in one term, initially empty."""

    def __init__(
        self,
        settings: MasterSettings,
        term: TermFacts,
        scheduling: SchedulerCore,
        replies: Replies,
        process: MasterProcess,
    ) -> None:
        self.settings = settings
        self.term = term
        self.scheduling = scheduling
        self.replies = replies
        self.process = process
        self.composition = Composition()
        self.extensions = Extensions()
        self.timers = Timers()
        self.valid: defaultdict[type[Message], int] = defaultdict(int)
        """The numbers of accepted messages of the types in RELAY_METRICS."""
        self.changes = ChangeLog()
        self.cluster = ClusterState(settings, scheduling, process, self.composition, self.changes)
        self.outstanding = OfferTable(settings.offer_timeout_ms * 1_000, term.master_id, self.changes)
        self.backoff = OfferBackoff()
        self.liveness = FailureDetector(settings.max_missed_pings)
        self.lag = Lag()
        self.journal = EventJournal(term.number, self.cluster, self.timers)

    def use_settings(self, _ctx: Context, settings: MasterSettings) -> None:
        """Pass reloaded settings to the tables that have copied some."""
        self.outstanding.set_timeout(settings.offer_timeout_ms * 1_000)
        self.liveness.max_missed = settings.max_missed_pings
        self.cluster.completed.resize(settings)


class TermPart:
    """The base class of the leader's parts, with the shared tables as attributes."""

    def __init__(self, tables: TermTables) -> None:
        self.settings = tables.settings
        self.term = tables.term
        self.cluster = tables.cluster
        self.scheduling = tables.scheduling
        self.outstanding = tables.outstanding
        self.backoff = tables.backoff
        self.liveness = tables.liveness
        self.lag = tables.lag
        self.journal = tables.journal
        self.timers = tables.timers
        self.replies = tables.replies
        self.process = tables.process
        self.composition = tables.composition
        self.extensions = tables.extensions
