"""Has handed-on parts copied to the agents whose launches wait for them. This is one step of the pass in
checkpoints.py.

A launch whose parts no host has goes back to its scheduler, which waits for the host or makes the files again.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.master_parts.refusals import Refusals
from mesos_actor.actors.master_parts.state.checkpoint_rules import Holding
from mesos_actor.actors.master_parts.state.known_parts import KnownParts
from mesos_actor.actors.master_parts.state.part_copies import Copy, PartCopies, bundles_of
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.checkpoints import (
    AwaitedParts,
    AwaitedStep,
    PartName,
    Writer,
    may_inherit,
    may_receive,
)

PATIENCE_US = 5 * SECOND_US
"""How long a launch holds its resources while no host is known to have one of its parts."""
YOUNG_US = SECOND_US
"""How long after a copy was planned it may still be a small one."""


class _Handout(msgspec.Struct):
    """The copies to one agent for one heir."""

    planned_us: int
    complete_us: int
    """When some host has last had each of the parts."""
    copies: list[Copy] = []


class Handouts:
    """The copies for launches that wait for handed-on parts. `steps` has the agents' answers of the last pass."""

    def __init__(self, known: KnownParts, copies: PartCopies, refusals: Refusals) -> None:
        self._known = known
        self._copies = copies
        self._refusals = refusals
        self._handouts: dict[AgentId, dict[Writer, _Handout]] = {}
        self.steps: dict[AgentId, list[AwaitedStep]] = {}

    def is_young(self, ctx: Context, agent_id: AgentId) -> bool:
        """Whether the agent has only just begun to wait for some copy."""
        handouts = self._handouts.get(agent_id)
        return not handouts or any(ctx.now_us < handout.planned_us + YOUNG_US for handout in handouts.values())

    def advance(self, ctx: Context) -> None:
        before, self._handouts = self._handouts, defaultdict(dict)
        self.steps = defaultdict(list)
        for agent_id, heard in self._known.heard.items():
            for awaited in heard.report.awaited:
                handout = before.get(agent_id, {}).get(awaited.heir) or _Handout(ctx.now_us, ctx.now_us)
                self._handouts[agent_id][awaited.heir] = handout
                self.steps[agent_id] += self._advance(ctx, agent_id, awaited, handout)

    def _advance(
        self, ctx: Context, target: AgentId, awaited: AwaitedParts, handout: _Handout
    ) -> Iterator[AwaitedStep]:
        # A copy that has not begun is planned anew, since a host with less to do may have its parts by now.
        wanted = set(awaited.parts)
        begun = [copy for copy in handout.copies if copy.move_id and any(part.name in wanted for part in copy.parts)]
        coming = {part.name for copy in begun for part in copy.parts}
        sources = {name: self._choose_source(awaited.heir, name) for name in awaited.parts if name not in coming}
        planned = [
            Copy(first, target, more=tuple(holding.part for holding in others))
            for first, *others in bundles_of(filter(None, sources.values()))
        ]

        handout.copies = begun + planned
        for copy in handout.copies:
            yield self._advance_copy(ctx, awaited.heir, copy)
        if any(copy.move_id for copy in planned):
            handout.planned_us = ctx.now_us
        handout.copies = [
            copy for copy in handout.copies if not copy.error or self._known.connected(copy.source.agent_id)
        ]

        if absent := [name for name, source in sources.items() if source is None]:
            yield self._explain_absence(ctx, target, awaited.heir, absent, handout)
        else:
            handout.complete_us = ctx.now_us

    def _choose_source(self, heir: Writer, name: PartName) -> Holding | None:
        usable = (holding for holding in self._known.reachable(name.key) if may_receive(heir, name, holding.part))
        return min(usable, key=lambda holding: self._copies.load[holding.agent_id], default=None)

    def _advance_copy(self, ctx: Context, heir: Writer, copy: Copy) -> AwaitedStep:
        self._copies.advance(ctx, copy)
        if copy.is_complete and not copy.error:
            self._copies.keep(copy)

        keys = tuple(part.key for part in copy.parts)
        source = copy.source.agent_id
        what = f"the files of {copy.source.part.writer.task_id}" + (
            f" and {len(copy.more):,} more" if copy.more else ""
        )
        if copy.error and self._known.connected(source):  # otherwise another host may have them
            return AwaitedStep(heir, keys, error=f"{what} could not be copied: {copy.error}", is_final=copy.is_final)
        return AwaitedStep(heir, keys, f"copying {what} from {self._known.hostname(source)}: {copy.progress}")

    def _explain_absence(
        self, ctx: Context, target: AgentId, heir: Writer, absent: Sequence[PartName], handout: _Handout
    ) -> AwaitedStep:
        keys = tuple(name.key for name in absent)
        parts = (holding.part for name in absent for holding in self._known.reachable(name.key))
        if any(part.writer.user != heir.user and may_inherit(heir, part.writer) for part in parts):
            return AwaitedStep(heir, keys, error="the files that it needs belong to another Unix user", is_final=True)

        text = f"no host that is here has the files that were made on {self._known.hostname(absent[0].origin)}"
        if ctx.now_us <= handout.complete_us + PATIENCE_US:
            return AwaitedStep(heir, keys, text)
        self._refusals.excuse(ctx, heir.framework_id, target)
        return AwaitedStep(heir, keys, error=text)
