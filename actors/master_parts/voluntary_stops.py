"""Decides whether an update, a restart, a drain or the move of a volume may stop a service's ready instance now.

The leader decides, because only the leader sees all of these at once. A host that has lost its power still looks
connected for many seconds, so an instance counts only if its host has just answered. Nothing is stored: a new leader
counts no instance whose host has not registered, and the schedulers ask again.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.master_parts.state.disruption_budget import DisruptionBudget
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.scheduler import (
    PERMIT_US,
    OperationResult,
    RequestStops,
    VoluntaryStop,
    shortage_text,
)
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.suggestions import command

FRESH_US = SECOND_US
"""The age below which a host's last Pong counts as having just answered."""
MAX_PINGED_HOSTS = 100
"""The most hosts that are pinged before a service's instance is stopped. For a service on more hosts, it is enough that
they are connected.
"""


class Decision(NamedTuple):
    """The leader's decision on which of a service's instances may be stopped now."""

    permitted: list[TaskId]
    obstacle: str
    """The reason why the first stop that is not permitted must wait. Empty if such stops wait only for the hosts'
    answers.
    """


class VoluntaryStops(TermPart):
    """The leader's part that permits stops of a service's instances only within its disruption budget. `ping` asks an
    agent for a Pong out of turn.
    """

    def __init__(self, tables: TermTables, ping: Callable[[Context, AgentEntry], None]) -> None:
        super().__init__(tables)
        self._ping = ping

    @handles(RequestStops, sender=Sender.FRAMEWORK)
    def on_request_stops(self, ctx: Context, framework: FrameworkEntry, message: RequestStops) -> None:
        decision = self.decide(ctx, framework, message.stops)
        permits = framework.stop_permits | dict.fromkeys(decision.permitted, ctx.now_us + PERMIT_US)
        framework.stop_permits = {task_id: permits[task_id] for task_id in permits if task_id in framework.tasks}

        data = msgspec.json.encode(decision.permitted)
        ctx.send(framework.address, OperationResult(message.operation_id, ok=True, text=decision.obstacle, data=data))

    def decide(self, ctx: Context, service: FrameworkEntry, stops: Sequence[VoluntaryStop]) -> Decision:
        """Return the stops after all of which the minimum holds, and whose instances can come back. If that depends on
        hosts that have not just answered, those are pinged, and the caller should ask again."""
        silent = self._silent_hosts(service, ctx.now_us)
        likely = DisruptionBudget(self.cluster, service, ctx.now_us)
        certain = DisruptionBudget(self.cluster, service, ctx.now_us, silent)

        permitted = []
        obstacles = []
        for stop in stops:
            task = service.tasks.get(stop.task_id)
            if task is not None and stop.restarts_in_place and (obstacle := self._obstacle_to_restart(task)):
                obstacles.append(obstacle)
            elif not likely.allows(stop.task_id, stop.minimum):
                obstacles.append(shortage_text(stop.task_id, likely.ready_without(stop.task_id), stop.minimum))
            else:
                likely.remove(stop.task_id)
                if certain.allows(stop.task_id, stop.minimum):
                    certain.remove(stop.task_id)
                    permitted.append(stop.task_id)

        if len(permitted) + len(obstacles) < len(stops):
            for agent in silent.values():
                self._ping(ctx, agent)
        return Decision(permitted, obstacles[0] if obstacles else "")

    def _silent_hosts(self, service: FrameworkEntry, now_us: int) -> dict[AgentId, AgentEntry]:
        hosts = {task.agent_id: self.cluster.agents[task.agent_id] for task in service.tasks.values()}
        if len(hosts) > MAX_PINGED_HOSTS:
            return {}
        connected = (agent for agent in hosts.values() if agent.connected)
        return {agent.agent_id: agent for agent in connected if now_us - agent.answered_us >= FRESH_US}

    def _obstacle_to_restart(self, task: TaskEntry) -> str:
        agent = self.cluster.agents[task.agent_id]
        host = agent.info.hostname
        if not (agent.connected and agent.ready):
            return f"{task.task_id} could not start again, because {host} takes no tasks; see: {command('why', host)}"
        if any(move.includes(mount.role, mount.volume_id) for move in agent.moves for mount in task.summary.mounts):
            return f"the volume of {task.task_id} is being moved; see: mesos-actor volume list"
        return ""
