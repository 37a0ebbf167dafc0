"""The v1 executor API: `POST /api/v1/executor`.

Calls go to the same code as the messages of ZeroMQ executors (agent_parts/executors.py). The 202 of an UPDATE is sent
after the update is on disk, because pymesos never repeats an update. Source: Mesos src/slave/http.cpp `executor`.
"""

from collections.abc import Iterable

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.workload import Executor
from mesos_actor.actors.composition import timer
from mesos_actor.features.gateway.answers import HTTP, JSON, CallError, answer, check_method
from mesos_actor.features.mesos_api.agent.executor_events import BacklogTotal, EventBacklog, events_of, status_of
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import READERS, accepted_kind, check_post, read_protobuf, records
from mesos_actor.protocol.ids import Address, ContainerId, Principal, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.executors import ExecutorUpdate, ShutdownYourself
from mesos_actor.protocol.messages.http import AwaitDrain, HttpChunks, HttpRequest, HttpResponse
from mesos_actor.protocol.messages.scheduler import FromExecutor, ToExecutor
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL

HEARTBEAT_TIMER = "executor-heartbeat"
"""The name of the timer that sends heartbeats to HTTP executors."""
HEARTBEAT_US = 30 * 60 * SECOND_US
"""The interval of the heartbeats to an HTTP executor (Mesos: DEFAULT_EXECUTOR_HEARTBEAT_INTERVAL)."""
WINDOW_BYTES = 1 << 20
"""Event bytes that are written before the agent waits for the executor to read."""
NOT_IDENTIFIED = "The request has no executor's token, and its connection belongs to no known executor's process"


class Subscription:
    """The event stream of one executor. Events wait here while the executor is behind in reading."""

    def __init__(
        self, exchange: int, media_type: str, executor: Executor, agent_info: Json, backlog: EventBacklog[Json]
    ) -> None:
        self.exchange = exchange
        self.executor = executor
        self.address = Address(f"/http:{exchange}")
        self._is_json = media_type == JSON
        self._agent_info = agent_info
        self.backlog = backlog
        self._unconfirmed_bytes = 0

    def send(self, ctx: Context, message: Message) -> None:
        """Queue the events for a message of the agent."""
        if isinstance(message, ToExecutor) and self._unconfirmed_bytes >= WINDOW_BYTES and self.backlog.is_full:
            ctx.warn("executor_message_dropped", executor=message.executor_id, framework=message.framework_id)
        else:
            self.write(ctx, events_of(message, self.executor, self._agent_info))

    def write(self, ctx: Context, events: Iterable[Json]) -> None:
        """Queue `events`, and write queued events until WINDOW_BYTES are unconfirmed."""
        for event in events:
            self.backlog.add(event, len(event.get("message", {}).get("data", b"")))
        chunks = []
        while self.backlog and self._unconfirmed_bytes < WINDOW_BYTES:
            chunks.append(records("executor.Event", self.backlog.pop(), self._is_json))
            self._unconfirmed_bytes += len(chunks[-1])
        if chunks:
            ctx.send(HTTP, HttpChunks(self.exchange, tuple(chunks)))
            if self._unconfirmed_bytes >= WINDOW_BYTES:
                ctx.send(HTTP, AwaitDrain(self.exchange))

    def on_drained(self, ctx: Context) -> None:
        """Continue writing events, now that the executor has read the earlier ones."""
        self._unconfirmed_bytes = 0
        self.write(ctx, ())


class ExecutorApi:
    """Serves the calls of HTTP executors, and keeps at most one subscription for each."""

    def __init__(self, view: AgentView, executors: Executors) -> None:
        self._view = view
        self._executors = executors
        self._subscriptions: dict[int, Subscription] = {}
        self._by_container: dict[ContainerId, Subscription] = {}
        self.backlog_total = BacklogTotal()

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Carry out one call. Raises CallError."""
        check_post(request)
        self.check_identified(request)
        call = READERS[request.headers["content-type"]]("executor.Call", request.body)
        executor = self.caller(ctx, request, call)
        if call["type"] == "SUBSCRIBE":
            self._subscribe(ctx, request, executor, call["subscribe"])
            return
        subscription = self._by_container.get(executor.container_id)
        if subscription is None or subscription.address != executor.address:
            raise CallError(403, "Executor is not subscribed")
        agent_id = self._view.agent_id
        if call["type"] == "UPDATE":
            status = status_of(call["update"]["status"], executor)
            if call["update"]["status"].get("agent_id", {}).get("value", agent_id) == agent_id:
                update = ExecutorUpdate(executor.framework_id, executor.info.executor_id, status)
                self._executors.on_update(ctx, executor, update)
            else:
                ctx.warn("update_for_another_agent", executor=executor.info.executor_id, task=status.task_id)
        elif call["type"] == "MESSAGE":
            message = FromExecutor(executor.framework_id, agent_id, executor.info.executor_id, call["message"]["data"])
            self._executors.on_from_executor(ctx, executor, message)
        elif call["type"] != "HEARTBEAT":
            raise CallError(501)
        answer(ctx, request, 202)
        if subscription.backlog.is_overrun:
            self._close(ctx, subscription)

    def check_identified(self, request: HttpRequest) -> None:
        """Raise CallError unless the request comes from an executor."""
        # The cluster's principal is not enough: a trust rule may give it to every task of this host.
        if request.principal == "anonymous" or request.principal.startswith(EXECUTOR_PRINCIPAL):
            return
        # An executor can connect before the agent knows its process id. Executors retry after 503, but not after 403.
        expected = any(not executor.address for executor in self._view.workload.executors())
        raise CallError(503 if expected else 403, NOT_IDENTIFIED)

    def caller(self, ctx: Context, request: HttpRequest, call: Json) -> Executor:
        """Return the executor that `call` names. Raises CallError if it is unknown or is not the sender."""
        framework = self._view.workload.frameworks.get(call["framework_id"]["value"])
        if framework is None:
            raise CallError(400, "Framework cannot be found")
        executor = framework.executors.get(call["executor_id"]["value"])
        if executor is None:
            raise CallError(400, "Executor cannot be found")
        if not may_speak_for(request.principal, executor):
            self._executors.kill_if_impostor(ctx, request.principal, executor.container_id)
            raise CallError(403, f"Principal '{request.principal}' is not executor '{executor.info.executor_id}'")
        return executor

    def _subscribe(self, ctx: Context, request: HttpRequest, executor: Executor, call: Json) -> None:
        media_type = accepted_kind(request)
        updates = [status_of(update["status"], executor) for update in call.get("unacknowledged_updates", ())]
        tasks = [TaskId(task["task_id"]["value"]) for task in call.get("unacknowledged_tasks", ())]
        if (replaced := self._by_container.get(executor.container_id)) is not None:
            self._close(ctx, replaced)
        if not self._subscriptions:
            ctx.set_timer(HEARTBEAT_TIMER, HEARTBEAT_US)
        backlog = EventBacklog[Json](self.backlog_total)
        subscription = Subscription(request.exchange, media_type, executor, self._view.agent_info(), backlog)
        self._subscriptions[request.exchange] = self._by_container[executor.container_id] = subscription
        ctx.send(HTTP, HttpResponse(request.exchange, 200, (("Content-Type", media_type),), more=True))
        if executor.stopping:
            subscription.send(ctx, ShutdownYourself(executor.info.shutdown_grace_ms))
        else:
            executor.address = subscription.address
            executor.channel = subscription.send
            self._executors.connect(ctx, executor, tasks, updates)

    def _close(self, ctx: Context, subscription: Subscription) -> None:
        ctx.send(HTTP, HttpChunks(subscription.exchange, last=True))
        self.on_gone(ctx, subscription.exchange)

    def on_gone(self, ctx: Context, exchange: int) -> None:
        """Forget a closed stream. Its executor, if still running, must subscribe again."""
        subscription = self._subscriptions.pop(exchange, None)
        if subscription is None:
            return
        subscription.backlog.clear()
        executor = subscription.executor
        del self._by_container[executor.container_id]
        if executor.address == subscription.address and executor.container_id in self._view.workload.containers:
            self._executors.disconnect(ctx, executor)

    def on_drained(self, ctx: Context, exchange: int) -> None:
        """Continue the event stream of this exchange, if it is one."""
        if exchange in self._subscriptions:
            self._subscriptions[exchange].on_drained(ctx)

    @timer(HEARTBEAT_TIMER)
    def on_heartbeat_timer(self, ctx: Context, _rest: str) -> None:
        for subscription in self._subscriptions.values():
            subscription.write(ctx, [{"type": "HEARTBEAT"}])
        if self._subscriptions:
            ctx.set_timer(HEARTBEAT_TIMER, HEARTBEAT_US)

    def on_driver_message(self, ctx: Context, request: HttpRequest) -> None:
        """Relay a native scheduler driver's FrameworkToExecutorMessage, at most once. Raises CallError."""
        check_method(request, "POST")
        sent = read_protobuf("mesos.internal.FrameworkToExecutorMessage", request.body)
        framework_id, agent_id, executor_id = (
            sent[f"{name}_id"]["value"] for name in ("framework", "agent", "executor")
        )
        message = ToExecutor(framework_id, agent_id, executor_id, sent["data"])
        self._executors.relay(ctx, HTTP, request.principal, message)
        answer(ctx, request, 202)


def may_speak_for(principal: Principal, executor: Executor) -> bool:
    """Return whether `principal` is this executor's own, or the cluster runs without keys."""
    return principal in ("anonymous", EXECUTOR_PRINCIPAL + executor.container_id)
