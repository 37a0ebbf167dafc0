"""The scheduler's table of workers: finds free slots, and retires idle workers. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from ....actors.framework import Framework
from ....protocol.ids import AgentId, ExecutorId
from ....protocol.messages.values import ExecutorInfo, Status
from ....protocol.resources.bundle import Resources
from .links import Links
from .state import Worker, is_leaving
from .wire import RETIRE

RETIRE_TICKS = 60
"""A worker without tasks is asked to exit after this many ticks (links.py), and again at the same interval."""
MAX_RETIRE_REQUESTS = 10
"""A worker is forgotten after this many requests to exit. It then ends with the framework."""


class Workers:
    """The workers of `framework`, each a copy of `pattern` with `slots` slots. False while there are none."""

    def __init__(self, framework: Framework, pattern: ExecutorInfo, slots: int, links: Links) -> None:
        self._framework = framework
        self._pattern = pattern
        self._slots = slots
        self._links = links
        self._by_agent: dict[AgentId, dict[ExecutorId, Worker]] = {}
        self._made = 0
        self.draining: set[AgentId] = set()

    def __bool__(self) -> bool:
        return bool(self._by_agent)

    def get(self, agent_id: AgentId, executor_id: ExecutorId) -> Worker | None:
        return self._by_agent.get(agent_id, {}).get(executor_id)

    def with_free_slot(self, agent_id: AgentId, free: Resources) -> tuple[Worker | None, Resources]:
        """Return a worker with a free slot and the rest of `free`, less the overhead of the worker if it is new."""
        for worker in self._by_agent.get(agent_id, {}).values():
            if len(worker.busy) < self._slots and worker.idle_ticks < RETIRE_TICKS:
                return worker, free
        part = free.take(self._pattern.resources)
        if part is None:
            return None, free
        info = replace(self._pattern, executor_id=ExecutorId(f"calls-{self._made}"), resources=part)
        return Worker(agent_id, info), free - part

    def occupy(self, worker: Worker, task_id: str) -> None:
        """Give a slot to a task, and add the worker to the table if it is new."""
        known = self._by_agent.setdefault(worker.agent_id, {})
        if worker.info.executor_id not in known:
            known[worker.info.executor_id] = worker
            self._made += 1
        worker.busy[task_id] = None
        worker.idle_ticks = 0

    def vacate(self, worker: Worker, status: Status) -> None:
        """Free the slot of a task that has ended, and remove the worker if the status shows that it is exiting."""
        worker.busy.pop(status.task_id, None)
        if is_leaving(status):
            self.remove(worker.agent_id, worker.info.executor_id)

    def remove(self, agent_id: AgentId, executor_id: ExecutorId) -> None:
        """Forget a worker, if it is known, and close its link."""
        known = self._by_agent.get(agent_id, {})
        if worker := known.pop(executor_id, None):
            self._links.close(worker)
            if not known:
                del self._by_agent[agent_id]

    def on_tick(self, reading: bool) -> None:
        """Maintain the links, and retire idle workers: on a draining agent at once, unless `reading` results."""
        for worker in [worker for known in self._by_agent.values() for worker in known.values()]:
            if not worker.busy and self._framework.connected:
                worker.idle_ticks += 1
                if worker.agent_id in self.draining and not reading:
                    worker.idle_ticks = max(worker.idle_ticks, RETIRE_TICKS)
            requests, rest = divmod(worker.idle_ticks, RETIRE_TICKS)
            if not requests:
                self._links.on_tick(worker)
            elif requests > MAX_RETIRE_REQUESTS:
                self.remove(worker.agent_id, worker.info.executor_id)
            elif not rest:
                self._links.close(worker)
                self._framework.message(worker.agent_id, worker.info.executor_id, RETIRE)
