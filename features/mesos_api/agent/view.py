"""The agent's state in Mesos' structure: frameworks have executors, and executors have tasks.

As in Mesos, a command task appears as the only task of an executor with the task's id. The view holds no command line,
environment or data, because ZeroMQ clients cannot read these from an agent either.
"""

from collections import defaultdict
from functools import cache, partial
from typing import NamedTuple

import msgspec

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.client_requests import may_see
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun
from mesos_actor.features.mesos_api.conversion.translation import Json, attributes_json, domain_field
from mesos_actor.features.mesos_api.master.operator_messages import plain
from mesos_actor.protocol.ids import AgentId, ContainerId, ExecutorId, FrameworkId, Principal, TaskId, node_of
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.values import FrameworkInfo, TaskReport
from mesos_actor.protocol.messages.watching import TaskRow
from mesos_actor.protocol.resources.bundle import Resources

FORGOTTEN = FrameworkInfo("", capabilities=())
"""A placeholder for the description of a framework whose ended tasks were read from disk."""


class ExecutorView(msgspec.Struct, kw_only=True):
    """One container as Mesos' agent API shows it: an executor, with its tasks by the names of Mesos' lists."""

    framework_id: FrameworkId
    executor_id: str
    container_id: ContainerId
    role: str
    is_custom: bool
    is_running: bool = False
    resources: Resources = Resources()
    """The resources of the executor and its live tasks together."""
    own_resources: Resources = Resources()
    pid: int = 0
    tasks: dict[str, list[TaskRow]] = msgspec.field(default_factory=lambda: defaultdict(list))
    """The tasks by list: `queued`, `launched`, `terminated` (the end is not acknowledged yet) and `completed`."""

    @property
    def name(self) -> str:
        """The executor's name, as Mesos gives it to command executors."""
        return "" if self.is_custom else f"Command Executor (Task: {self.executor_id})"

    @property
    def source(self) -> str:
        """The field by which dashboards find the task of a command executor."""
        return "" if self.is_custom else self.executor_id


class FrameworkView(NamedTuple):
    """One framework as Mesos' agent API shows it, with its executors, oldest first."""

    framework_id: FrameworkId
    info: FrameworkInfo
    is_active: bool
    executors: list[ExecutorView]


class AgentView:
    """A read-only view of an agent's tables in Mesos' structure of frameworks, executors and tasks. `work_dir` is the
    absolute path of the directory that holds `sandboxes`.
    """

    def __init__(self, agent: Agent, work_dir: str) -> None:
        self.resources = agent.resources
        self.settings = agent.settings
        self.registration = agent.registration
        self.workload = agent.workload
        self.sandboxes = f"{work_dir}/sandboxes"
        self.started_us = 0
        self.address = f"tcp://{agent.settings.http_endpoint}/agent"
        self._work_dir = work_dir

    @property
    def agent_id(self) -> AgentId:
        """The agent's id; empty before its first registration."""
        return self.registration.agent_id

    def agent_info(self) -> Json:
        """Return the mesos.v1.AgentInfo."""
        settings = self.settings
        found = {"hostname": settings.hostname, "port": settings.http_port, "resources": plain(settings.resources)}
        attributes = {"attributes": attributes_json(settings.attributes)} if settings.attributes.entries else {}
        return {**found, **attributes, **domain_field(settings.attributes), "id": {"value": self.agent_id}}

    def flags(self, request: HttpRequest) -> dict[str, str]:
        """Return those flags of mesos-agent that have a counterpart here."""
        settings = self.settings
        has_keys = str(request.principal != "anonymous").lower()
        return {
            **{f"authenticate_http_{realm}": has_keys for realm in ("executors", "readonly", "readwrite")},
            "executor_registration_timeout": f"{settings.executor_registration_timeout_ms}ms",
            "gc_delay": f"{settings.gc_delay_ms}ms",
            "hostname": settings.hostname,
            "ip": settings.http_endpoint.rpartition(":")[0].strip("[]"),
            "isolation": settings.isolation,
            "master": ",".join(node_of(master).removeprefix("tcp://") for master in settings.masters),
            "port": str(settings.http_port),
            "work_dir": self._work_dir,
        }

    def directory(self, executor: ExecutorView) -> str:
        """Return the absolute path of the executor's sandbox."""
        return f"{self.sandboxes}/{executor.framework_id}/{executor.container_id}"

    def running(self) -> list[ExecutorView]:
        """Return the running containers, without their tasks."""
        return [_running(entry) for entry in self.workload.containers.values()]

    def executors(self, principal: Principal) -> list[ExecutorView]:
        """Return the executors that `principal` may see, ended ones first. An executor sees only itself."""
        # The asker pays for the time, so nothing is built for what it may not see.
        sees = cache(partial(may_see, self.workload, principal))
        containers = (
            container
            for container in self.workload.containers.values()
            if sees(container.framework_id, container.container_id)
        )
        running = {container.container_id: _running(container) for container in containers}
        ended: dict[ContainerId, ExecutorView] = {}
        tasks = [
            ("completed", report) for report in self.workload.ended if sees(report.framework_id, report.container_id)
        ]
        runs = (run for run in self.workload.runs() if sees(run.framework_id, run.container_id))
        tasks += [(_list_of(run), run.report(whole=True)) for run in runs]
        for name, task in tasks:
            executor = running.get(task.container_id) or ended.setdefault(task.container_id, _ended(task))
            executor.tasks[name].append(self._row(task))
        return list((ended | running).values())

    def is_visible(self, principal: Principal, executor: ExecutorView) -> bool:
        return may_see(self.workload, principal, executor.framework_id, executor.container_id)

    def frameworks(self, principal: Principal) -> list[FrameworkView]:
        """Return the frameworks of the executors that `principal` may see."""
        found: dict[FrameworkId, FrameworkView] = {}
        for executor in self.executors(principal):
            name = executor.framework_id
            if name not in found:
                hosted = self.workload.frameworks.get(name)
                info = self.workload.former_frameworks.get(name, FORGOTTEN) if hosted is None else hosted.info
                found[name] = FrameworkView(name, info, hosted is not None, [])
            found[name].executors.append(executor)
        return list(found.values())

    def latest(self, framework_id: FrameworkId, executor_id: str) -> ContainerId | None:
        """Return the newest container of an executor or command task."""
        workload = self.workload
        live = workload.executor(framework_id, ExecutorId(executor_id)) or workload.run(
            framework_id, TaskId(executor_id)
        )
        if live is not None:
            return live.container_id
        mine = (task for task in reversed(workload.ended) if task.framework_id == framework_id)
        return next((task.container_id for task in mine if (task.executor_id or task.task_id) == executor_id), None)

    def _row(self, task: TaskReport) -> TaskRow:
        return TaskRow(
            0,
            task.framework_id,
            task.task_id,
            self.agent_id,
            task.role,
            task.state,
            task.resources,
            task.history,
            executor_id=task.executor_id,
            container_id=task.container_id,
            name=task.name,
            labels=task.labels,
        )


def _list_of(run: TaskRun) -> str:
    if run.stream.terminal:
        return "terminated"
    return "queued" if run.executor is not None and not run.executor.registered else "launched"


def _running(entry: TaskRun | Executor) -> ExecutorView:
    return ExecutorView(
        framework_id=entry.framework_id,
        executor_id=entry.info.executor_id if isinstance(entry, Executor) else entry.task.task_id,
        container_id=entry.container_id,
        role=entry.role,
        is_custom=isinstance(entry, Executor),
        is_running=True,
        resources=entry.total.now()[0] if isinstance(entry, Executor) else entry.task.resources,
        own_resources=entry.info.resources if isinstance(entry, Executor) else Resources(),
        pid=entry.pid,
    )


def _ended(task: TaskReport) -> ExecutorView:
    return ExecutorView(
        framework_id=task.framework_id,
        executor_id=task.executor_id or task.task_id,
        container_id=task.container_id,
        role=task.role,
        is_custom=bool(task.executor_id),
    )
