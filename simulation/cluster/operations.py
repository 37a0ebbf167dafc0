"""The steps of a workload that last: drains, failing probes, and jobs that the cluster runs."""

from __future__ import annotations

import json
from collections.abc import Iterator

from ...features.jobs.hosting.runner import make_scheduler
from ...features.jobs.hosting.submission import Submission
from ...features.jobs.shell.cron_schedule import CronSchedule
from ...protocol.ids import FrameworkId, OperationId
from ...protocol.messages.base import Message
from ...protocol.messages.clients import Instruct
from ...protocol.messages.hosts import CordonAgent, Drain, UncordonAgent
from ...protocol.messages.scheduler import Teardown
from ..world.probes import passes_by_default
from .interface import Cluster
from .workload import DrainAgent, FailProbes, RunJob


class Operations:
    """Starts these steps for `Play`, and ends them."""

    def __init__(self, sim: Cluster) -> None:
        self._sim = sim
        self._clients = sim.clients
        #: The requests that submit jobs.
        self._submissions: list[OperationId] = []
        #: Of those, the jobs that run until they are removed, and have not been asked to.
        self._endless: list[tuple[OperationId, str]] = []

    def drain(self, step: DrainAgent) -> None:
        """Cordon or drain the agent, unless it is down, and uncordon it later."""
        agent_id = self._sim.agents[step.agent % len(self._sim.agents)].agent_id
        if not agent_id:
            return
        drain = Drain(deadline_ms=step.deadline_ms, force=step.force) if step.evicts else None
        order = self._clients.ask(lambda operation_id: CordonAgent(operation_id, agent_id, "", drain))
        end_us = self._sim.world.now_us + step.lasts_us

        def uncordon(operation_id: OperationId) -> Message | None:
            is_due = self._sim.world.now_us >= end_us and self._clients.answer(order) is not None
            return UncordonAgent(operation_id, agent_id) if is_due else None

        self._clients.ask(uncordon)

    def fail_probes(self, step: FailProbes) -> None:
        """Let the probes of one agent fail or hang for a time."""
        world = self._sim.world
        end_us, result = world.now_us + step.lasts_us, None if step.hangs else False
        agent = self._sim.agents[step.agent % len(self._sim.agents)]
        agent.probes = lambda order: result if world.now_us < end_us else passes_by_default(order)

    def run_job(self, step: RunJob) -> None:
        """Submit the job as an operator."""
        job = Submission(step.kind, step.spec(f"job{len(self._submissions)}"))
        scheduler = make_scheduler(CronSchedule, job)
        self._submissions.append(self._clients.ask(lambda operation_id: job.message(operation_id, scheduler)))
        if step.kind != "batch":
            self._endless.append((self._submissions[-1], step.kind))
        if self._sim.world.plan.calm:
            self.wind_up()

    def wind_up(self) -> None:
        """Remove the services and cron jobs."""
        while self._endless:
            self._remove(*self._endless.pop())

    def _remove(self, submission: OperationId, kind: str) -> None:
        def removal(operation_id: OperationId) -> Message | None:
            answer = self._clients.answer(submission)
            if answer is None or not answer.ok:
                return None
            job = FrameworkId(answer.data.decode())
            if kind == "cron":
                return Teardown(job, operation_id, "removed")
            return Instruct(operation_id, job, json.dumps({"do": "remove"}).encode())

        self._clients.ask(removal)

    def unfinished(self) -> Iterator[str]:
        """Yield the jobs that are not submitted or have not ended, including the runs of cron jobs."""
        yield from (f"the job of {one}" for one in self._submissions if self._clients.answer(one) is None)
        if self._submissions and (leader := self._sim.leading()) is not None:
            yield from (one.info.name for one in leader.cluster.frameworks.values() if one.job is not None)
