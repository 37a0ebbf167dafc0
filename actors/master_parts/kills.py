"""The master's handling of requests to kill tasks, from frameworks and operators.

A framework resends a kill to the next leader. An operator retries until it gets a reply, which is sent when the agent
has confirmed the request. Source: Mesos src/master/master.cpp `kill`.
"""

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.reconciliation import explicit
from mesos_actor.actors.master_parts.state.cluster_state import MAX_KILLS
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.durations import MAX_DURATION_MS
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, Principal, TaskId, id_number
from mesos_actor.protocol.messages.agents import KillTaken, KillTask
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.scheduler import WARN_FIRST, Kill, OperationResult, Refused, SetTimeLimits, Update
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, TaskState

MAX_REQUESTS = 1_000
"""The most pending kill requests; further ones are refused. A client gets half of what others leave."""
PATIENCE_US = 3_000_000
"""Timeout for the agent's confirmation; after it, the request is reported to the operator as unconfirmed."""
MAX_NAMED = 20
"""The most frameworks that one reply to a kill request lists."""
LOOK_US = 300_000
"""The interval at which pending kill requests are checked."""
ENDING = TERMINAL | {TaskState.KILLING}
"""The states of a task that has ended or is being killed."""


# Operators' kill requests that no agent has confirmed yet. Pure.
#
# A master that loses leadership forgets its pending kills. So the operator gets `ok` only once the agent has the
# request, and retries until then, with the next leader if necessary.


class KillRequest(msgspec.Struct):
    """A kill request and its sender."""

    asker: Address
    message: KillByOperator
    principal: Principal
    since_us: int
    framework_id: FrameworkId = FrameworkId("")
    agent_id: AgentId = AgentId("")
    """The task's framework and agent, once those are known."""


class KillRequests:
    """A table of the operators' pending kill requests."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._waiting: dict[tuple[Address, OperationId], KillRequest] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __iter__(self) -> Iterator[KillRequest]:
        return iter(list(self._waiting.values()))

    def put(self, request: KillRequest) -> bool:
        """Add a request. A retry does not extend its timeout. Returns False if too many are pending."""
        key = (request.asker, request.message.operation_id)
        known = self._waiting.get(key)
        owners = (request.principal for request in self._waiting.values())
        if known is None and self._access.is_full_for(request.principal, len(self._waiting), MAX_REQUESTS, owners):
            return False
        request.since_us = request.since_us if known is None else known.since_us
        self._waiting[key] = request
        return True

    def done(self, request: KillRequest) -> None:
        """Remove a request that was answered."""
        self._waiting.pop((request.asker, request.message.operation_id), None)

    def pop(self, framework_id: FrameworkId, task_id: TaskId) -> list[KillRequest]:
        """Remove and return the requests for this task."""
        if not self._waiting:
            return []
        found = [o for o in self if (o.framework_id, o.message.task_id) == (framework_id, task_id)]
        for request in found:
            self.done(request)
        return found


class Kills(TermPart):
    """The leader's part that handles requests to kill tasks, from frameworks and operators."""

    def __init__(self, tables: TermTables) -> None:
        super().__init__(tables)
        self.requests = KillRequests(tables.cluster.access)

    @handles(Kill, sender=Sender.FRAMEWORK)
    def on_kill(self, ctx: Context, framework: FrameworkEntry, message: Kill) -> None:
        task = framework.tasks.get(message.task_id)
        ok = True
        reason = ""
        text = ""
        if task is None:
            ok = False
            reason = "unknown-task"
            text = f"Task '{message.task_id}' is not known"
            self._kill_unknown(ctx, framework, message)
        elif message.agent_id and message.agent_id != task.agent_id:
            ok = False
            reason = "invalid"
            text = f"Task '{message.task_id}' is on agent {task.agent_id}, not on {message.agent_id}"
            ctx.warn("kill_ignored", framework=framework.framework_id, task=message.task_id, text=text)
        else:
            self.kill(ctx, task, message.grace_ms)
        if message.operation_id:
            ctx.send(framework.address, OperationResult(message.operation_id, ok, reason, text))

    def kill(self, ctx: Context, task: TaskEntry, grace_ms: int) -> None:
        """Kill a task. The kill is stored until the task ends, and resent when its agent registers again."""
        agent = self.cluster.agents[task.agent_id]
        if task.state not in TERMINAL:
            grace_ms = _bounded(grace_ms)
            agent.kills[task.framework_id, task.task_id] = grace_ms
            agent.revision += 1
            if agent.connected:
                ctx.send(agent.address, kill_message(ctx, self, task.framework_id, task.task_id, grace_ms))

    @handles(SetTimeLimits, sender=Sender.FRAMEWORK)
    def on_set_time_limits(self, ctx: Context, framework: FrameworkEntry, message: SetTimeLimits) -> None:
        parts: dict[Address, dict[TaskId, int]] = {}
        for task_id, limit_ms in message.limits_ms:
            if (task := framework.tasks.get(task_id)) and (agent := self.cluster.agents[task.agent_id]).connected:
                allowed_ms = self._cap_time_limit(framework, task, max(0, _bounded(limit_ms)))
                task.summary = replace(task.summary, max_completion_ms=allowed_ms)
                agent.revision += 1
                self.cluster.changes.note(task)
                parts.setdefault(agent.address, {})[task_id] = task.summary.max_completion_ms
        for address, part in parts.items():
            ctx.send(address, SetTimeLimits(framework.framework_id, tuple(part.items())))

    def _cap_time_limit(self, framework: FrameworkEntry, task: TaskEntry, limit_ms: int) -> int:
        """Cap a task's new time limit at the operator's maximum. A task that was launched before the operator lowered
        the maximum may keep what it has.
        """
        limits = self.cluster.time_limits
        present_ms = task.summary.max_completion_ms
        if not present_ms or not limits.binds(framework):
            return limit_ms

        agent = self.cluster.agents[task.agent_id]
        if not limit_ms and limits.default_on(agent, task.role):  # as at a launch, 0 does not escape a default
            return present_ms
        max_ms = limits.strictest_on(agent, task.role).max_ms
        return min(limit_ms, max(max_ms, present_ms)) if max_ms else limit_ms

    def would_hasten(self, task: TaskEntry, grace_ms: int) -> bool:
        """Whether a kill with this grace period (-1: the task's own) adds anything to the kills sent so far."""
        sent_ms = self.cluster.agents[task.agent_id].kills.get((task.framework_id, task.task_id))
        return sent_ms is None or (grace_ms >= 0 and not 0 <= sent_ms <= grace_ms)

    def _kill_unknown(self, ctx: Context, framework: FrameworkEntry, message: Kill) -> None:
        """Kill an unknown task. An agent that is still expected may have it; otherwise report its state."""
        agent = self.cluster.agents.get(message.agent_id)
        if agent is not None and not agent.registered and len(agent.kills) < MAX_KILLS:
            agent.kills[framework.framework_id, message.task_id] = _bounded(message.grace_ms)
            return
        status = explicit(self.cluster, framework, message.task_id, message.agent_id, ctx.now_us)
        if status is not None:
            ctx.send(framework.address, Update(framework.framework_id, status))

    @handles(KillByOperator, sender=Sender.OWNER)
    def on_kill_by_operator(self, ctx: Context, sender: Address, message: KillByOperator) -> None:
        """Send the kill to the task's agent, and reply once the agent has confirmed it."""
        self._request(ctx, KillRequest(sender, message, ctx.principal, ctx.now_us))

    def give_up(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refuse the pending requests, so that operators ask the next leader."""
        for request in self.requests:
            ctx.send(request.asker, replace(refused, operation_id=request.message.operation_id))

    def _request(self, ctx: Context, request: KillRequest) -> None:
        message = request.message
        found = self._tasks_named(message.framework_id, message.task_id)
        allowed = [task for task in found if self.cluster.access.may(request.principal, "kill", self._info_of(task))]
        if len(allowed) == 1:
            task = allowed[0]
            request.framework_id = task.framework_id
            request.agent_id = task.agent_id
            task.killed_by = request.principal
            ctx.log("killed_by_order", task=task.task_id, framework=task.framework_id, principal=request.principal)
            self.kill(ctx, task, message.grace_ms)
            if task.state in TERMINAL:
                self._answer_request(ctx, request)
            else:
                self._await_agent(ctx, request)
        elif len(allowed) > 1:
            text = f"Task '{message.task_id}' exists in {len(allowed)} jobs; say which: " + ", ".join(
                str(id_number(task.framework_id)) for task in allowed[:MAX_NAMED]
            )
            self._answer_request(ctx, request, "ambiguous", text)
        elif seen := [
            info for info in map(self._info_of, found) if self.cluster.access.may_see(request.principal, info)
        ]:
            text = self.cluster.access.refusal_text(request.principal, seen[0], "kill")
            self._answer_request(ctx, request, "unauthorized", text)
        elif self.cluster.not_reregistered:
            self._await_agent(ctx, request)  # early in the term: not all agents have reported their tasks
        else:
            self._answer_request(ctx, request, "unknown-task", f"Task '{message.task_id}' is not known")

    def _await_agent(self, ctx: Context, request: KillRequest) -> None:
        if self.requests.put(request):
            self.timers.arm(ctx, "kill-requests", LOOK_US)
        else:
            self._answer_request(ctx, request, "full", "Too many kills wait for their agents; ask again later")

    def _answer_request(self, ctx: Context, request: KillRequest, reason: str = "", text: str = "") -> None:
        self.requests.done(request)
        ctx.send(request.asker, OperationResult(request.message.operation_id, not reason, reason, text))

    @handles(KillTaken, sender=Sender.AGENT)
    def on_kill_taken(self, ctx: Context, _agent: AgentEntry, message: KillTaken) -> None:
        """The agent has confirmed the request, which now survives a master failover."""
        for request in self.requests.pop(message.framework_id, message.task_id):
            self._answer_request(ctx, request)

    @timer("kill-requests")
    def check_requests(self, ctx: Context, _rest: str) -> None:
        """Check the pending requests: complete those whose task has ended, send those whose task has appeared, and
        report timeouts to the operators."""
        for request in self.requests:
            late = ctx.now_us - request.since_us >= PATIENCE_US
            framework = self.cluster.frameworks.get(request.framework_id)
            task = framework.tasks.get(request.message.task_id) if framework is not None else None
            if not request.framework_id and not late:
                self._request(ctx, request)
            elif request.framework_id and task is None and not self._is_connected(request.agent_id):
                text = (
                    f"The host of '{request.message.task_id}' was lost before it confirmed the kill, so the task may "
                )
                self._answer_request(ctx, request, "unavailable", text + "still run; ask again if that host returns")
            elif request.framework_id and (task is None or task.state in ENDING):
                self._answer_request(ctx, request)
            elif late:
                self._answer_request(ctx, request, "unavailable", self._why_late(request, task))
        if self.requests:
            self.timers.arm(ctx, "kill-requests", LOOK_US)

    def _is_connected(self, agent_id: AgentId) -> bool:
        agent = self.cluster.agents.get(agent_id)
        return agent is not None and agent.connected

    def _why_late(self, request: KillRequest, task: TaskEntry | None) -> str:
        if task is None:
            return (
                f"Task '{request.message.task_id}' is not known, and {len(self.cluster.not_reregistered)} agents have "
                "not yet reported their tasks to the new leader: ask again"
            )
        return (
            f"The task's host has not confirmed that it ends '{task.task_id}'. This master repeats the request; a new "
            "leader would not: look at `mesos-actor tasks`, and ask again"
        )

    def _tasks_named(self, framework_id: FrameworkId, task_id: TaskId) -> list[TaskEntry]:
        frameworks = self.cluster.frameworks
        some = [frameworks[framework_id]] if framework_id in frameworks else []
        found = [f.tasks.get(task_id) for f in (some if framework_id else frameworks.values())]
        return [task for task in found if task is not None]

    def _info_of(self, task: TaskEntry) -> FrameworkInfo:
        return self.cluster.frameworks[task.framework_id].info


def kill_message(ctx: Context, part: TermPart, framework_id: FrameworkId, task_id: TaskId, grace_ms: int) -> KillTask:
    """Return the message that kills a task, or repeats its kill. The leader need not know the task."""
    framework = part.cluster.frameworks.get(framework_id)
    task = framework.tasks.get(task_id) if framework is not None else None
    killed_by = task.killed_by if task is not None else Principal("")
    within_ms = part.settings.preemption_max_grace_ms if killed_by == PREEMPTION else 0
    warning_ms = _longest_warning_ms(part, framework_id, ctx.now_us) if grace_ms == WARN_FIRST else 0
    return KillTask(
        part.term.number, framework_id, task_id, grace_ms, killed_by, within_ms=within_ms, warning_ms=warning_ms
    )


def _longest_warning_ms(part: TermPart, framework_id: FrameworkId, now_us: int) -> int:
    """Return the most time that the operator allows any evicted task of the job: by a preemption, or by a drain."""
    draining = (agent for agent in part.cluster.vacating.values() if agent.drain is not None)
    deadlines_us = [agent.deadline_us for agent in draining if any(user == framework_id for user, _ in agent.used)]
    return max(part.settings.preemption_max_grace_ms, (max(deadlines_us, default=0) - now_us) // 1_000)


def _bounded(grace_ms: int) -> int:
    return grace_ms if grace_ms == WARN_FIRST else max(-1, min(grace_ms, MAX_DURATION_MS))
