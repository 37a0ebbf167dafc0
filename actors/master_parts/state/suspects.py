"""The records of suspects, the agents whose latest tasks all failed quickly, and the test of whether the host or the
work is at fault.

A failure alone says nothing about a host. The evidence is the contrast: the same framework's tasks succeed elsewhere.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.task_state import Reason, TaskState

QUICK_US = 30 * SECOND_US
"""The time after its launch within which a task's failure counts as quick. A task that fails later has had a working
host.
"""
MAX_STREAK = 100
"""The most quick failures that are remembered for one agent."""
MAX_SAMPLED = 300
"""The most ended tasks, and the most live ones, of a framework that are examined for successes."""
MAX_CHANCE = 1e-6
"""The significance level for blaming a host: the failure rate elsewhere must make its streak less likely than this."""
_OWN_FAULTS = frozenset(
    {
        Reason.CONTAINER_LIMITATION,
        Reason.CONTAINER_LIMITATION_DISK,
        Reason.CONTAINER_LIMITATION_MEMORY,
        Reason.IDLE_LIMIT_REACHED,
        Reason.MAX_COMPLETION_TIME_REACHED,
    }
)


class QuickFailure(NamedTuple):
    """A record of a task that failed soon after its launch. The framework's entry stays useful after the framework's
    removal.
    """

    task: TaskEntry
    framework: FrameworkEntry
    duration_us: int


@dataclass(slots=True)
class Blame:
    """The finding that one framework's tasks fail because of a host. Until `until_us` the host is withheld from it."""

    framework: FrameworkEntry
    failure: QuickFailure
    since_us: int
    until_us: int


@dataclass(slots=True)
class Suspect:
    """An agent's failure streak: the tasks that have failed quickly since the last one that worked there,
    oldest first.
    """

    streak: deque[QuickFailure] = field(default_factory=deque)
    last_us: int = 0
    blames: dict[FrameworkId, Blame] = field(default_factory=dict)
    """The frameworks' findings against the host. Expired ones stay until a task works there."""
    periods: int = 0
    """How often the agent was withheld or quarantined in this streak; each period doubles the next."""
    until_us: int = 0
    """The end of its quarantine; 0: none."""

    def outlive_us(self) -> int:
        """Return the run time beyond which a task does not fail as the streak's tasks do."""
        return min(QUICK_US, SECOND_US + 3 * max((failure.duration_us for failure in self.streak), default=0))

    def has_independent_blames(self, team_of: Callable[[str], str]) -> bool:
        """Whether two frameworks blame the host that are not both of one team's keys (`Access.team_of`), or of clients
        in the same top-level role other than `*`."""
        owners = [team_of(blame.framework.info.principal) for blame in self.blames.values()]
        teams = {blame.failure.task.role.partition("/")[0] for blame in self.blames.values()}
        is_one_team = len(set(owners)) == 1 or (len(teams) == 1 and "*" not in teams)
        return len(owners) > 1 and (not is_one_team or not TRUSTED.isdisjoint(owners))


def quick_failure_us(task: TaskEntry) -> int | None:
    """How long after its launch the task failed; None if it did not, or failed late or by exceeding its own limits."""
    ended_us, state, reason, _ = task.history[-1]
    duration_us = ended_us - task.launched_us
    return duration_us if state == TaskState.FAILED and reason not in _OWN_FAULTS and duration_us <= QUICK_US else None


def worked(tasks: Iterable[TaskEntry], outlive_us: int, now_us: int) -> Iterator[TaskEntry]:
    """Yield the tasks that finished, or have been running for longer than `outlive_us`."""
    for task in tasks:
        time_us, state, _, _ = task.history[-1]
        if state == TaskState.FINISHED or (state == TaskState.RUNNING and now_us - time_us > outlive_us):
            yield task


def successes(like: QuickFailure, outlive_us: int, now_us: int) -> list[TaskEntry]:
    """Return the framework's recent tasks that worked and have the failed task's size, and so are likely its kind."""
    framework = like.framework
    size = like.task.resources.scalars()
    recent = (islice(reversed(some), MAX_SAMPLED) for some in (framework.completed, framework.tasks.values()))
    return [task for task in worked(chain(*recent), outlive_us, now_us) if task.resources.scalars() == size]


def hosts_at_fault(streaks: dict[AgentId, int], other_failures: int, good: list[TaskEntry]) -> list[AgentId] | None:
    """Judge one framework. `streaks` has the lengths of its long streaks, `other_failures` counts its other quick
    failures, and `good` are its tasks that worked.

    Returns the agents whose streaks chance does not explain; None if the work fails on more agents than it works on.
    """
    elsewhere = [task for task in good if task.agent_id not in streaks]
    if len(streaks) > len({task.agent_id for task in elsewhere}):
        return None
    rate = (other_failures + 1) / (other_failures + len(elsewhere) + 2)  # Laplace's rule of succession
    return [agent_id for agent_id, length in streaks.items() if rate**length < MAX_CHANCE]
