"""The tables and helpers that all parts of a leader's term share."""

from __future__ import annotations

from collections import defaultdict

from ....protocol.messages.base import Message
from ...actor import Context
from ...allocator.interface import Allocator
from ...allocator.offer_backoff import OfferBackoff
from ...settings import MasterSettings
from ..change_feed.change_log import ChangeLog
from ..inspection.event_journal import EventJournal
from ..membership.failure_detector import FailureDetector
from ..reconciliation import Backlog
from ..replies import Replies
from ..timers import Timers
from .cluster_state import ClusterState
from .offer_table import OfferTable
from .term_facts import TermFacts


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
