"""The owners of the sandboxes that frameworks have left on an agent. Sandboxes outlive their framework's record."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ...protocol.fair_bounds import evicted
from ...protocol.ids import FrameworkId, id_number
from ...protocol.messages.base import Record
from ...protocol.messages.records import AgentFrameworkRecord
from ...protocol.messages.values import FrameworkInfo
from ...protocol.ownership import LOCAL, TRUSTED
from ..actor import Context

OWNER_PREFIX = "owner/"
MAX_OWNERS = 5_000
"""Limit on remembered frameworks. Only operators can read the sandboxes of older ones."""
UNKNOWN = FrameworkInfo("", principal=LOCAL)


class SandboxOwners:
    """Framework -> its principal and roles, with one write per framework. An operator's framework needs no entry,
    unless it has a team's role."""

    def __init__(self, team_of: Callable[[str], str]) -> None:
        self._home_of = team_of
        self._owners: dict[FrameworkId, FrameworkInfo] = {}

    def of(self, framework_id: FrameworkId) -> FrameworkInfo:
        """The owner and roles of a framework's sandboxes; the owner is the agent itself if none is known."""
        return self._owners.get(framework_id, UNKNOWN)

    def remember(self, ctx: Context, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        """Persist the owner of a framework whose own record is deleted in this turn."""
        if not info.principal or (info.principal in TRUSTED and info.roles == UNKNOWN.roles):
            return
        kept = FrameworkInfo("", roles=info.roles, principal=info.principal)
        if self._owners.get(framework_id) == kept:
            return
        self._owners[framework_id] = kept
        ctx.persist(OWNER_PREFIX + framework_id, AgentFrameworkRecord(framework_id, kept))
        if len(self._owners) > MAX_OWNERS:
            (at,) = evicted([self._home_of(one.principal) for one in self._owners.values()], 1)
            oldest = list(self._owners)[at]
            del self._owners[oldest]
            ctx.persist(OWNER_PREFIX + oldest, None)

    def restore(self, records: Mapping[str, Record]) -> None:
        """Load the owners from an agent's records."""
        mine = [
            one
            for key, one in records.items()
            if isinstance(one, AgentFrameworkRecord) and key.startswith(OWNER_PREFIX)
        ]
        mine.sort(key=lambda one: id_number(one.framework_id))
        self._owners = {one.framework_id: one.info for one in mine}
