"""The tables and helpers that all parts of a leader's term share."""

from __future__ import annotations

from collections import defaultdict

from mesos_actor.actors.actor import Context
from mesos_actor.actors.allocator.interface import Allocator
from mesos_actor.actors.allocator.offer_backoff import OfferBackoff
from mesos_actor.actors.master_parts.change_feed.change_log import ChangeLog
from mesos_actor.actors.master_parts.inspection.event_journal import EventJournal
from mesos_actor.actors.master_parts.membership.failure_detector import FailureDetector
from mesos_actor.actors.master_parts.reconciliation import Backlog
from mesos_actor.actors.master_parts.replies import Replies
from mesos_actor.actors.master_parts.tables.cluster_state import ClusterState
from mesos_actor.actors.master_parts.tables.offer_table import OfferTable
from mesos_actor.actors.master_parts.tables.term_facts import TermFacts
from mesos_actor.actors.master_parts.timers import Timers
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.messages.base import Message


class TermTables:
    """The shared tables, initially empty. Each part selects the ones that it uses in its constructor."""

    def __init__(self, settings: MasterSettings, term: TermFacts, allocator: Allocator, replies: Replies) -> None:
        self.settings = settings
        self.term = term
        self.allocator = allocator
        self.replies = replies
        self.timers = Timers()
        self.valid: defaultdict[type[Message], int] = defaultdict(int)
        """The numbers of accepted messages of the types in RELAY_METRICS."""
        self.changes = ChangeLog()
        self.cluster = ClusterState(settings, allocator, self.changes)
        self.outstanding = OfferTable(settings.offer_timeout_ms * 1_000, term.master_id, self.changes)
        self.backoff = OfferBackoff()
        self.backlog = Backlog(self.cluster.access)
        """Reconciliation requests, which are answered in portions."""
        self.liveness = FailureDetector(settings.max_missed_pings)
        self.journal = EventJournal(term.number, self.cluster, self.timers)

    def use_settings(self, _ctx: Context, settings: MasterSettings) -> None:
        """Pass reloaded settings to the tables that have copied some."""
        self.outstanding.set_timeout(settings.offer_timeout_ms * 1_000)
        self.liveness.max_missed = settings.max_missed_pings
        self.cluster.resize_rings()
