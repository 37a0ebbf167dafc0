"""Values that are constant during a leader's term."""

from __future__ import annotations

import msgspec

from ....protocol.ids import ClusterId, MasterId, Term


class TermFacts(msgspec.Struct, frozen=True):
    """The constants of one term."""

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
    keeps_history: bool = False
    """Whether the master's process has a history port."""
