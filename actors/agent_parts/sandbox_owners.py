"""The owners of the sandboxes that frameworks have left on an agent. Sandboxes outlive their framework's record."""

from __future__ import annotations

from collections.abc import Mapping

from mesos_actor.actors.actor import Context
from mesos_actor.protocol.ids import FrameworkId, Principal, id_number
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.records import AgentFrameworkRecord
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import LOCAL, TRUSTED

OWNER_PREFIX = "owner/"
MAX_OWNERS = 5_000
"""Limit on remembered frameworks. Only operators can read the sandboxes of older ones."""


class SandboxOwners:
    """Framework -> principal, with one write per framework. Operators' frameworks need no entry."""

    def __init__(self) -> None:
        self._owners: dict[FrameworkId, Principal] = {}

    def of(self, framework_id: FrameworkId) -> Principal:
        """The owner of a framework's sandboxes; the agent itself if no owner is known."""
        return self._owners.get(framework_id, LOCAL)

    def remember(self, ctx: Context, framework_id: FrameworkId, principal: Principal) -> None:
        """Persist the owner of a framework whose own record is deleted in this turn."""
        if not principal or principal in TRUSTED or framework_id in self._owners:
            return
        self._owners[framework_id] = principal
        ctx.persist(
            OWNER_PREFIX + framework_id, AgentFrameworkRecord(framework_id, FrameworkInfo("", principal=principal))
        )
        if len(self._owners) > MAX_OWNERS:
            oldest = next(iter(self._owners))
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
        self._owners = {one.framework_id: one.info.principal for one in mine}
