"""Detects the agents that are much slower than the others."""

from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.health import SLOW_HANDLER_US, SLOW_SYNC_US
from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.protocol.slowness import find_slow


class SlowHosts:
    """A detector of slow agents, which compares the agents' reports of one measured duration. No time below `limit_us`
    is slow.
    """

    def __init__(self, limit_us: int) -> None:
        self._limit_us = limit_us
        self.timings: dict[AgentId, Timings] = {}
        """The reports of the connected agents that measure at present."""
        self.slow: dict[AgentId, int] = {}
        """Each slow agent -> since when."""

    def note(self, agent_id: AgentId, timings: Timings | None) -> None:
        """Record an agent's report; None if it has none, or has gone."""
        if timings is None:
            self.timings.pop(agent_id, None)
            self.slow.pop(agent_id, None)
        else:
            self.timings[agent_id] = timings

    def compare(self, now_us: int) -> None:
        """Bring `slow` up to date with the reports."""
        found = find_slow(self.timings, self.slow, self._limit_us)
        self.slow = {agent_id: self.slow.get(agent_id, now_us) for agent_id in found}

    def with_long_sample(self) -> list[AgentId]:
        """Return the agents that have lately had a long time, whether or not their peers have too."""
        return [agent_id for agent_id, timings in self.timings.items() if timings.most_us >= self._limit_us]


class HostSpeeds:
    """The leader's measurements of the agents' speed: how long their disk writes take, and how late their
    timers are.
    """

    def __init__(self) -> None:
        self.disks = SlowHosts(SLOW_SYNC_US)
        self.processors = SlowHosts(SLOW_HANDLER_US)

    def forget(self, agent_id: AgentId) -> None:
        """Drop the timings of an agent that is away."""
        self.disks.note(agent_id, None)
        self.processors.note(agent_id, None)

    def has_slow_disk(self, agent_id: AgentId) -> bool:
        """Whether the host's disk is much slower than the others. A slow processor makes every write seem slow."""
        return agent_id in self.disks.slow and agent_id not in self.processors.slow
