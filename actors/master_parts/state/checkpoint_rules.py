"""The rules by which an attempt inherits the checkpoint folder of the attempts before it.

The attempts of one instance, or of one gang, form a **line**, and have ascending numbers. What an attempt leaves on one
host is a **part**. Agents store their parts. The job's scheduler stores where it has launched attempts, before it
launches them. The leader stores nothing.

1. An attempt gets all parts with the highest number, merged.
2. It starts only if no host that is away could have such a part, or a later one, and if no task still writes to one.
3. An agent records a part only when the whole merge is on its disk, and starts a task only after that. So a part holds
   all that lower numbers held, and those may then be deleted.
4. No host of a gang merges before all have their copies, because a merge and a start change what the others read.
5. A part goes only to the job that has written it, or to another job of that job's owner, with the same Unix user.

A **handed-on** part is one that later tasks get once its attempt has finished. Unless it is a checkpoint too, each
attempt has a line of its own, and so needs nothing from the leader to begin. Rule 5 holds for the later tasks as well.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.checkpoints import HeldPart
from mesos_actor.protocol.messages.values.commands import ExpectedPart


class Holding(NamedTuple):
    """One part of a checkpoint, together with an agent that stores it."""

    agent_id: AgentId
    part: HeldPart
    is_in_use: bool = False


def newest(holdings: Sequence[Holding]) -> list[Holding]:
    """Return the holdings with the highest number."""
    number = max((holding.part.number for holding in holdings), default=0)
    return [holding for holding in holdings if holding.part.number == number]


def find_missing(
    expected: Iterable[ExpectedPart], found: Sequence[Holding], is_heard: Callable[[AgentId], bool]
) -> ExpectedPart | None:
    """Return a part that the next attempt may need, and that is not among the newest holdings, `found`."""
    number = found[0].part.number if found else 0
    origins = {holding.part.origin for holding in found}
    for part in expected:
        is_covered = part.number < number or (part.number == number and part.agent_id in origins)
        if not is_covered and (part.has_run or not is_heard(part.agent_id)):
            return part
    return None


def choose_sources(found: Sequence[Holding], target: AgentId) -> list[Holding]:
    """Return one holding of each part, which is the target's own if it has one."""
    own_last = sorted(found, key=lambda holding: holding.agent_id == target)
    return list({holding.part.origin: holding for holding in own_last}.values())
