"""Failure detector: pings all agents from one timer, and tracks their re-registration deadlines.

The agents are divided into slices and each tick pings one slice, which spreads the cost of 10,000 agents over time.
(Mesos: SlaveObserver, src/master/master.cpp, one process per agent.)
"""

from itertools import islice

from mesos_actor.protocol.ids import AgentId

SLICES = 10
"""The number of ticks in one ping interval; each tick pings one slice of the agents."""
MIN_OUTAGE_AGENTS = 2
"""The fewest silent agents that can count as an outage. One silent agent says nothing about the leader's own
network.
"""


class FailureDetector:
    """A failure detector for agents, which tracks unanswered pings and re-registration windows by agent id."""

    def __init__(self, max_missed: int) -> None:
        self.max_missed = max_missed
        #: slice -> agent -> pings sent since the last answer
        self._slices: list[dict[AgentId, int]] = [{} for _ in range(SLICES)]
        self._slice_of: dict[AgentId, int] = {}
        self._next_slice = 0
        self._dealt = 0
        #: agent -> re-registration deadline
        self._windows: dict[AgentId, int] = {}

    def watch(self, agent: AgentId) -> None:
        """Start pinging the agent, with no missed pings and no re-registration window."""
        self._windows.pop(agent, None)
        at = self._slice_of.get(agent)
        if at is None:
            at = self._slice_of[agent] = self._dealt % SLICES
            self._dealt += 1
        self._slices[at][agent] = 0

    def forget(self, agent: AgentId) -> None:
        self._windows.pop(agent, None)
        at = self._slice_of.pop(agent, None)
        if at is not None:
            del self._slices[at][agent]

    def answered(self, agent: AgentId) -> None:
        at = self._slice_of.get(agent)
        if at is not None:
            self._slices[at][agent] = 0

    def missed(self, agent: AgentId) -> int:
        """The pings since the agent's last answer, of which the latest may still be on its way."""
        at = self._slice_of.get(agent)
        return 0 if at is None else self._slices[at][agent]

    def tick(self, *, counts: bool = True) -> tuple[list[AgentId], list[AgentId]]:
        """Return (agents to ping now, agents that missed too many pings). The latter recur until forgotten. A tick that
        does not count holds nothing against any agent."""
        current = self._slices[self._next_slice]
        self._next_slice = (self._next_slice + 1) % SLICES
        if not counts:
            return list(current), []

        lost = [agent for agent, missed in current.items() if missed >= self.max_missed]
        for agent in current:
            current[agent] += 1
        return list(current), lost

    def open_window(self, agent: AgentId, deadline_us: int) -> None:
        """Require the agent to register again before `deadline_us`."""
        self._windows.pop(agent, None)
        self._windows[agent] = deadline_us

    def awaits(self, agent: AgentId) -> bool:
        """Whether the agent has a re-registration window, expired or not."""
        return agent in self._windows

    def overdue(self, now_us: int, at_most: int) -> list[AgentId]:
        """Up to `at_most` agents past their re-registration deadline. They recur until forgotten or watched."""
        return list(islice((agent for agent, deadline_us in self._windows.items() if deadline_us <= now_us), at_most))


class OutageDetector:
    """A detector of outages, in which most agents are silent at once. That is more likely a fault of the network than
    of all those hosts.

    Agents return one by one, so an outage is over only when most are back and no other has returned for a while.
    (Kubernetes: the node controller stops evicting when all zones are unhealthy.)
    """

    def __init__(self) -> None:
        self.since_us: int | None = None
        """When most agents last fell silent; None if there is no outage."""
        self._silent = 0
        self._is_most = False
        self._changed_us = 0

    def update(self, now_us: int, silent: int, agents: int, quiet_us: int) -> None:
        """Count the `silent` among all `agents`. An outage ends `quiet_us` after the last of them has returned."""
        is_most = silent >= MIN_OUTAGE_AGENTS and 2 * silent > agents
        if is_most or silent < self._silent:
            self._changed_us = now_us

        if is_most and not self._is_most:
            self.since_us = now_us
        elif not is_most and now_us - self._changed_us >= quiet_us:
            self.since_us = None
        self._silent = silent
        self._is_most = is_most
