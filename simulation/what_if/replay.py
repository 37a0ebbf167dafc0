"""Submits a workload to a simulated cluster, each job as its user, and records when its tasks run.

The replay acts only as users and an operator can: by messages and settings. The cluster never learns a run time.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.curves.sampler import CurveSampler
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import ChangeRequest, Query, QueryResult, TimeRequest
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.hosts import ApplyPool
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.what_if.workload import LoggedJob, Workload
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.kernel import WorldSettings
from mesos_actor.simulation.world.process import is_dead_timer

DAY_MS = 86_400_000
"""The milliseconds in a day."""
QUIET_MASTER = {
    "ping_interval_ms": DAY_MS,
    "framework_heartbeat_ms": DAY_MS,
    "allocation_interval_ms": DAY_MS,
    "registry_max_age_ms": DAY_MS,
}
"""The master's settings in a replay. Nothing fails there, so the checks for failures can be rare."""
QUIET_AGENT = {"gc_interval_ms": DAY_MS, "gc_delay_ms": 0, "max_completed_tasks": 0}
"""The agents' settings in a replay. Nothing fails there, so the checks for failures can be rare, and ended tasks can be
forgotten.
"""
OPERATOR = "cluster"
"""The principal that sends the operator's requests."""
STEP_S = 3_600
"""The virtual time between two progress reports. If the cluster is empty for a whole step, the jobs that still wait
will never start.
"""
ANSWER_WITHIN_S = 600
"""The most virtual time that the replay waits for the master's answer, or for the agents to register."""
SWEEP_EVERY_JOBS = 200
"""The number of started jobs after which dead timers are removed from the event queue."""
LAST_MOMENT_US = 100
"""The time that is taken off each run, so that a job that uses all of its time limit ends just before it would be
killed.
"""


class Period(NamedTuple):
    """The period in which a replayed task or a whole gang ran, in seconds since the first submission."""

    start_s: float
    end_s: float


class JobOutcome(msgspec.Struct):
    """The outcome of one job in the replay of a job log: whether it was accepted, and when its tasks ran."""

    job: LoggedJob
    framework_id: str = ""
    """The job's id; empty if the job was refused."""
    start_s: float | None = None
    """When its first task started."""
    periods: list[Period] = []
    was_killed: bool = False

    @property
    def wait_s(self) -> float:
        assert self.start_s is not None
        return self.start_s - self.job.submit_s


class _Client(BasePort):
    """The port through which one principal asks the master."""

    def __init__(self) -> None:
        self.answers: list[Message] = []

    def start(self, outlet: Outlet) -> None:
        self.outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self.answers.append(message)


class Replay:
    """One replay of a prepared job log on a simulated cluster. It adds the jobs that did not run as they should to the
    workload's `oddities`.

    `settings` are fields of MasterSettings. Raises InvalidInput if the master refuses one of the operator's `requests`.
    """

    def __init__(
        self,
        workload: Workload,
        settings: Mapping[str, int] | None = None,
        requests: Sequence[ChangeRequest] = (),
        seed: int = 0,
    ) -> None:
        self._workload = workload
        self._outcomes = [JobOutcome(job) for job in workload.jobs]
        self._clients: dict[str, _Client] = {}
        #: user -> principal. A log's names need not be valid ones, and must not be the operator's.
        self._principals: dict[str, str] = {}
        #: container -> its job and its start. The first rank stands for a gang.
        self._running: dict[ContainerId, tuple[JobOutcome, float]] = {}
        self._started_count = 0
        self._last_end_s = 0.0

        self.sim = cluster(
            agents=0,
            seed=seed,
            master={**QUIET_MASTER, **(settings or {})},
            runs=self._start_task,
            settings=WorldSettings(keeps_trace=False),
            invariants=False,
        )
        self.sim.world.listen(ContainerExited, self._end_task)
        self._add_hosts()
        pools = [ApplyPool(OperationId(group.pool.name), group.pool) for group in workload.hosts if group.pool]
        for request in (*requests, *pools):
            self._request(OPERATOR, request)
        self._origin_s = self.sim.now_s
        self._origin_us = self.sim.world.schedule.now_us
        #: How long an empty cluster may take to start what waits.
        self._patience_s = STEP_S + max(
            (workload.boot_s + request.pool.start_after_ms / 1_000 for request in pools), default=0
        )

    def run(self, report_progress: Callable[[int, float], None] = lambda _started, _now_s: None) -> list[JobOutcome]:
        """Play all jobs to their ends. `report_progress` gets the number of started jobs and the virtual time."""
        for number, outcome in enumerate(self._outcomes):
            self.sim.run(max(0, outcome.job.submit_s - self._now_s))
            self._submit(number, outcome)
            report_progress(self._started_count, self._now_s)

        self.sim.run(self._patience_s)
        while self._running or self._now_s < self._last_end_s + self._patience_s:
            self.sim.run(STEP_S)
            report_progress(self._started_count, self._now_s)

        self._count_failures()
        return self._outcomes

    def count_host_hours(self) -> float:
        """The time of all hosts, from the first submission to the last end."""
        end_us = self._origin_us + round(self._last_end_s * SECOND_US)
        rented_us = sum(
            max(0, min(rented.ended_us or end_us, end_us) - rented.since_us) for rented in self.sim.cloud.instances
        )
        lasting = sum(group.count for group in self._workload.hosts if group.pool is None)
        return (lasting * self._last_end_s + rented_us / SECOND_US) / 3_600

    @property
    def _now_s(self) -> float:
        return self.sim.now_s - self._origin_s

    def _add_hosts(self) -> None:
        self.sim.agent_settings = QUIET_AGENT
        # Nobody reads usage curves here, and weeks of samples would take longer than the jobs' own events.
        self.sim.agent_extensions = tuple(extension for extension in AGENT_EXTENSIONS if extension is not CurveSampler)
        self.sim.cloud.weather.boot_s = self._workload.boot_s
        for group in (group for group in self._workload.hosts if group.pool is None):
            size = group.size
            resources = f"cpus:{size.cpus_milli / MILLI};mem:{size.mem_mib};gpus:{size.gpus};ports:[10000-60000]"
            for _ in range(group.count):
                self.sim.add_agent(resources, settings=QUIET_AGENT)

        for _ in range(ANSWER_WITHIN_S):
            self.sim.run(1)
            if all(agent.agent_id for agent in self.sim.agents):
                return
        raise InvalidInput("the simulated master does not admit all hosts; check its settings, such as max_agents")

    # -- requests ---------------------------------------------------------------------------------------------------

    def _ask(self, principal: str, request: Message) -> Message:
        """Wait for the answer, so that the jobs of one second get their numbers in the log's order."""
        if principal not in self._clients:
            self._clients[principal] = _Client()
            host = self.sim.world.add_host(f"client-{principal}", principal=principal)
            host.add_port("client", lambda: self._clients[principal]).start()

        client = self._clients[principal]
        client.outlet.send(self.sim.masters[0].address, request)
        self.sim.until(lambda: bool(client.answers), ANSWER_WITHIN_S)
        return client.answers.pop()

    def _request(self, principal: str, request: Message) -> OperationResult:
        answer = self._ask(principal, request)
        assert isinstance(answer, OperationResult | Refused), answer
        if isinstance(answer, Refused) or not answer.ok:
            raise InvalidInput(answer.text)
        return answer

    def _submit(self, number: int, outcome: JobOutcome) -> None:
        job = outcome.job
        principal = self._principals.setdefault(job.user, f"user{len(self._principals)}")
        spec = _make_spec(number, job)
        try:
            checked = batch_spec(spec)
            self._check_time_limit(principal, checked.task[0].time_request(job.role))
            request = Submission("batch", spec).message(f"job{number}", Batch(checked))
            outcome.framework_id = self._request(principal, request).data.decode()
        except InvalidInput as refusal:
            self._workload.count_oddity("refused", f"{job.source}: {refusal}")

    def _query(self, principal: str, what: str, match: dict[str, str]) -> list[Any]:
        answer = self._ask(principal, Query(OperationId("query"), what, match))
        assert isinstance(answer, QueryResult), answer
        return [json.loads(row) for row in answer.rows]

    def _check_time_limit(self, principal: str, request: TimeRequest) -> None:
        """Ask first, as `submit` does."""
        for row in self._query(principal, TimeRequest.QUERY, request.match()):
            if row["refusal"]:
                raise InvalidInput(row["refusal"].partition("; ")[0])

    def _count_failures(self) -> None:
        for outcome in self._outcomes:
            source = outcome.job.source
            if outcome.was_killed:
                self._workload.count_oddity("killed", source)
            elif outcome.framework_id and outcome.start_s is None:
                if "never_started" not in self._workload.oddities:  # only the first is shown
                    source += f": {self._ask_why(outcome)}"
                self._workload.count_oddity("never_started", source)

    def _ask_why(self, outcome: JobOutcome) -> str:
        rows = self._query(OPERATOR, "why", {"framework_id": outcome.framework_id})
        reasons = [row["limit"] for row in rows if row.get("limit")]
        reasons += [row["text"] for row in rows if row["kind"] == "agent"]
        reasons += [row["text"] for row in rows if row["kind"] == "framework"]
        return next(iter(reasons), "the master has removed it")

    # -- tasks ------------------------------------------------------------------------------------------------------

    def _start_task(self, launch: LaunchContainer) -> Run:
        outcome = self._outcomes[int(launch.command.argv[-1])]
        if outcome.start_s is None:
            outcome.start_s = self._now_s
            self._started_count += 1
            if self._started_count % SWEEP_EVERY_JOBS == 0:  # a timer that is weeks away keeps its ended scheduler
                self.sim.world.schedule.discard(is_dead_timer)

        index = int(launch.command.env.get(INDEX, 0))
        if outcome.job.ranks > 1 and index > 0:
            index = 0
        else:
            self._running[launch.container_id] = (outcome, self._now_s)

        run_us = round(outcome.job.run_times_s[index] * SECOND_US)
        return Run(duration_us=max(0, run_us - LAST_MOMENT_US))

    def _end_task(self, _host: str, message: Message) -> None:
        assert isinstance(message, ContainerExited)
        if message.container_id in self._running:
            outcome, start_s = self._running.pop(message.container_id)
            outcome.periods.append(Period(start_s, self._now_s))
            outcome.was_killed |= message.killed
            self._last_end_s = self._now_s


def _make_spec(number: int, job: LoggedJob) -> dict[str, object]:
    """The batch file that the job's user would have written."""
    group = {
        "name": "task",
        "command": ["job", str(number)],
        "instances": job.ranks * len(job.run_times_s),
        "gang": job.ranks > 1,
        "max_failures": len(job.run_times_s) - 1,  # an array goes on when a task meets its time limit
        "cpus": job.size.cpus_milli / MILLI,
        "mem": job.size.mem_mib,
        "gpus": job.size.gpus,
        "time_limit": job.limit_s,
    }
    return {"name": f"job{number}", "role": job.role, "priority": job.priority, "task": [group]}
