"""The leader's side of copying checkpoint parts from one agent to another, whatever the copy is for."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import batched

import msgspec

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.state.checkpoint_rules import Holding
from mesos_actor.actors.master_parts.state.known_parts import KnownParts
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.checkpoints import CopyStep, HeldPart
from mesos_actor.protocol.messages.operations import TransferReport
from mesos_actor.protocol.resources.bundle import MIB

MAX_COPIES_PER_AGENT = 4
"""The most copies of checkpoint parts that one agent sends or receives at a time."""
MAX_PARTS_PER_COPY = 1_000
"""The most parts that travel in one copy. Each of its steps names all of them."""


class Copy(msgspec.Struct, eq=False):
    """The transfer of one checkpoint part to the agent `target`. `move_id` is also the version of its
    directory there.
    """

    source: Holding
    target: AgentId
    move_id: str = ""
    """Empty while the copy waits for its turn."""
    is_complete: bool = False
    error: str = ""
    is_refused: bool = False
    """Whether the error is the target's."""
    is_final: bool = False
    """Whether the error is in the files, so that no other target would do."""
    progress: str = "behind other copies"
    more: tuple[HeldPart, ...] = ()
    """As in `CopyStep`."""

    @property
    def parts(self) -> tuple[HeldPart, ...]:
        return self.source.part, *self.more


def bundles_of(holdings: Iterable[Holding]) -> Iterator[tuple[Holding, ...]]:
    """Yield the holdings in groups that can travel in one copy."""
    together = defaultdict[tuple[AgentId, str, str], list[Holding]](list)
    for holding in holdings:
        if holding.part.is_for_later_tasks:
            together[holding.agent_id, holding.part.writer.framework_id, holding.part.writer.user].append(holding)
        else:
            yield (holding,)
    for alike in together.values():
        yield from batched(alike, MAX_PARTS_PER_COPY, strict=False)


class PartCopies:
    """Collects the agents' steps in one pass. An agent gives up each copy that a pass has not advanced."""

    def __init__(self, known: KnownParts) -> None:
        self._known = known
        self.steps: dict[AgentId, list[CopyStep]] = defaultdict(list)
        #: How many copies each agent takes part in.
        self.load = Counter[AgentId]()

    def begin_pass(self) -> None:
        self.load = Counter({agent_id: len(steps) for agent_id, steps in self.steps.items()})
        self.steps = defaultdict(list)

    def advance(self, ctx: Context, copy: Copy) -> None:
        """Pass each side's report to the other, and note the copy's end."""
        source = copy.source.agent_id
        for agent_id in (copy.target,) if copy.is_complete else (source, copy.target):
            if self._known.connected(agent_id) is None:
                copy.error = f"{self._known.hostname(agent_id)} went away during the copy"
        if copy.error or copy.is_complete:
            return
        if not copy.move_id and max(self.load[source], self.load[copy.target]) < MAX_COPIES_PER_AGENT:
            copy.move_id = f"{ctx.rng.getrandbits(64):016x}"
            self.load.update((source, copy.target))
        if not copy.move_id:
            return

        sent = self._transfer_of(source, copy)
        received = self._transfer_of(copy.target, copy)
        copy.progress = f"{sent.copied_bytes // MIB:,} of {sent.total_bytes // MIB:,} MiB"
        if sent.error or received.error:
            copy.error = (
                f"{self._known.hostname(source if sent.error else copy.target)}: {sent.error or received.error}"
            )
            copy.is_refused = not sent.error
            copy.is_final = sent.is_final
        elif not (sent.digest and received.digest):
            self.steps[source].append(CopyStep(copy.source.part, is_source=True, peer=received, more=copy.more))
            self.steps[copy.target].append(CopyStep(copy.source.part, is_source=False, peer=sent, more=copy.more))
        elif sent.digest == received.digest:
            copy.is_complete = True
        else:
            copy.error = f"the copy on {self._known.hostname(copy.target)} differs from the original"

    def keep(self, copy: Copy) -> None:
        """Tell the target of a complete copy to hold it as parts of its own. This is repeated until it reports them."""
        received = self._transfer_of(copy.target, copy)
        copy.error = copy.error or received.error
        step = CopyStep(copy.source.part, is_source=False, peer=received, is_kept=True, more=copy.more)
        self.steps[copy.target].append(step)

    def _transfer_of(self, agent_id: AgentId, copy: Copy) -> TransferReport:
        report = self._known.report_of(agent_id)
        transfers = report.transfers if report else ()
        return next((side for side in transfers if side.move_id == copy.move_id), TransferReport(copy.move_id))
