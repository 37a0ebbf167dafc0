"""Native executors: programs that use `MesosExecutorDriver` of C++, Java or Python 2, such as Aurora's and Spark's.

A driver posts libprocess messages to the agent, and receives messages on a port of its own. It never reconnects by
itself, so the agent persists the driver's address and sends ReconnectExecutorMessage after a restart or a broken
connection. Source: Mesos src/exec/exec.cpp, and src/slave/slave.cpp `registerExecutor` and `reregisterExecutor`.
"""

import functools
import re

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.workload import Executor
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.features.gateway.answers import CallError, answer, check_method
from mesos_actor.features.mesos_api.agent.executor_api import ExecutorApi
from mesos_actor.features.mesos_api.agent.executor_events import EventBacklog, events_of, status_of
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from mesos_actor.features.mesos_api.master.operator_messages import framework_info
from mesos_actor.features.mesos_api.scheduler.event_channels import LIBPROCESS
from mesos_actor.protocol.ids import Address, ContainerId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ContainerExited
from mesos_actor.protocol.messages.executors import ExecutorUpdate, LaunchTasks
from mesos_actor.protocol.messages.http import ClosePeer, HttpRequest, PeerGone, PeerMessage
from mesos_actor.protocol.messages.records import ExecutorRecord
from mesos_actor.protocol.messages.scheduler import FromExecutor
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.network import MAX_PORT

RECEIVED = ("RegisterExecutor", "ReregisterExecutor", "StatusUpdate", "ExecutorToFramework")
"""The types of a driver's messages, without `mesos.internal.` and `Message`."""
PEER = re.compile(r"(executor[\w()-]{0,100})@[\w.:\[\]-]{1,255}:([0-9]{1,5})", re.ASCII)
"""A driver's pid. Its name becomes the path of the agent's requests, so an executor must not choose it freely."""
RECONNECT_TIMER = "reconnect-executor:"
"""Prefix of the timer that reconnects to an executor's driver; the container's id follows."""
RECONNECT_US = 500_000
"""Pause before each attempt to reconnect. Attempts end with the executor's registration timeout."""
SLICE_TIMER = "driver-slice:"
"""Prefix of the timer that sends a driver its next slice of messages; the driver's pid follows."""
SLICE_BYTES = 48 << 10
"""The size of the messages that are encoded for one driver at once."""
SLICE_GAP_US = 1_000
"""The pause before a driver's next slice of messages."""
CONNECTED = Address("/libprocess:driver")
"""The `address` of a connected executor, whose messages go through its `channel`."""


class NativeExecutors:
    """The part of an agent that serves executors which use Mesos' native driver. Callers are authenticated as
    in `api`.
    """

    def __init__(self, view: AgentView, executors: Executors, api: ExecutorApi) -> None:
        self._view = view
        self._executors = executors
        self._api = api
        self._peers: dict[ContainerId, str] = {}
        #: driver -> the kinds and bodies of its unsent messages
        self._backlogs: dict[str, EventBacklog[tuple[str, Json]]] = {}
        #: the time of the latest turn, and the bytes that were encoded in it
        self._sent = 0, 0

    def recover(self, ctx: Context) -> None:
        """Schedule a reconnection with the driver of each recovered executor."""
        for record in ctx.recovered.values():
            if isinstance(record, ExecutorRecord) and record.driver:
                self._peers[record.container_id] = record.driver
                ctx.set_timer(RECONNECT_TIMER + record.container_id, RECONNECT_US)

    def on_request(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        """Carry out a message of type `kind`, one of RECEIVED. Raises CallError."""
        check_method(request, "POST")
        self._api.check_identified(request)
        sent = read_protobuf(f"mesos.internal.{kind}Message", request.body)
        sent = sent.get("update", sent)
        try:
            self._carry_out(ctx, kind, request, sent)
        except CallError as error:
            ctx.warn("executor_call_refused", kind=kind, text=f"{error!s:.500}")  # a driver discards responses
            raise
        answer(ctx, request, 202)

    def _carry_out(self, ctx: Context, kind: str, request: HttpRequest, sent: Json) -> None:
        executor = self._api.caller(ctx, request, {"executor_id": {"value": ""}} | sent)
        framework_id = executor.framework_id
        executor_id = executor.info.executor_id
        if kind in ("RegisterExecutor", "ReregisterExecutor"):
            self._register(ctx, executor, _peer_of(request), sent, is_first=kind == "RegisterExecutor")
        elif executor.address != CONNECTED:
            # The driver repeats its updates, in order, when it registers again.
            raise CallError(403, "Executor is not subscribed")
        elif kind == "StatusUpdate":
            self._executors.on_update(ctx, executor, ExecutorUpdate(framework_id, executor_id, _status(sent, executor)))
        else:
            message = FromExecutor(framework_id, self._view.agent_id, executor_id, sent["data"])
            self._executors.on_from_executor(ctx, executor, message)
        peer = self._peers[executor.container_id]
        if (backlog := self._backlogs.get(peer)) is not None and backlog.is_overrun:
            self._disconnect(ctx, peer)

    def _register(self, ctx: Context, executor: Executor, peer: str, sent: Json, is_first: bool) -> None:
        updates = [_status(update, executor) for update in sent.get("updates", ())]
        tasks = [TaskId(task["task_id"]["value"]) for task in sent.get("tasks", ())]
        if self._peers.get(executor.container_id) != peer:
            if executor.container_id in self._peers or peer in self._peers.values():
                raise CallError(409, f"Driver '{peer}' serves another executor, or this executor has another driver")
            self._peers[executor.container_id] = peer
            ctx.persist(executor.record_key, replace(executor.record(self._view.settings.boot_id), driver=peer))
        if executor.stopping:
            self._post(ctx, executor, peer, "ShutdownExecutor", {})
            return
        if executor.address == CONNECTED:
            tasks = list(executor.runs)  # a repeat does not list the tasks that are on their way to the driver
        executor.address = CONNECTED
        executor.channel = functools.partial(self._send, executor, peer, is_first)
        self._executors.connect(ctx, executor, tasks, updates)

    def _send(self, executor: Executor, peer: str, is_first: bool, ctx: Context, message: Message) -> None:
        agent = self._view.agent_info()
        framework_id = executor.framework_id
        framework = {"framework_id": {"value": framework_id}}
        ids = framework | {"agent_id": agent["id"]}
        hosted = self._view.workload.frameworks
        info = framework_info(framework_id, hosted[framework_id].info) if isinstance(message, LaunchTasks) else {}
        post = functools.partial(self._post, ctx, executor, peer)
        for event in events_of(message, executor, agent):
            payload = event.get(event["type"].lower(), {})
            match event["type"]:
                case "SUBSCRIBED" if is_first:
                    del payload["container_id"]
                    post("ExecutorRegistered", payload | ids)
                case "SUBSCRIBED":
                    post("ExecutorReregistered", {"agent_id": agent["id"], "agent_info": agent})
                case "LAUNCH":
                    # Drivers before Mesos 0.24 require `pid`, and ignore its value.
                    post("RunTask", payload | framework | {"framework": info, "pid": ""})
                case "KILL":
                    post("KillTask", payload | framework)
                case "ACKNOWLEDGED":
                    post("StatusUpdateAcknowledgement", payload | ids)
                case "MESSAGE":
                    receiver = {"executor_id": {"value": executor.info.executor_id}}
                    post("FrameworkToExecutor", payload | ids | receiver)
                case "SHUTDOWN":
                    post("ShutdownExecutor", {})
                case other:
                    ctx.warn("event_not_for_native_driver", type=other, executor=executor.info.executor_id)

    def _post(self, ctx: Context, executor: Executor, peer: str, kind: str, body: Json) -> None:
        """Send a message now, or in a later turn if the driver has had a slice. Each task repeats its executor's and
        its framework's info, so encoding all at once could exhaust the agent's memory."""
        if (backlog := self._backlogs.get(peer)) is not None:
            if kind == "FrameworkToExecutor" and backlog.is_full:
                name = executor.info.executor_id
                ctx.warn("executor_message_dropped", executor=name, framework=executor.framework_id)
            else:
                backlog.add((kind, body), len(body.get("data", b"")))
            return
        sent_bytes = self._sent[1] if self._sent[0] == ctx.now_us else 0
        self._sent = ctx.now_us, sent_bytes + self._encode(ctx, peer, kind, body)
        if kind == "RunTask" and self._sent[1] >= SLICE_BYTES:
            self._backlogs[peer] = EventBacklog(self._api.backlog_total)
            ctx.set_timer(SLICE_TIMER + peer, SLICE_GAP_US)

    def _encode(self, ctx: Context, peer: str, kind: str, body: Json) -> int:
        name = f"mesos.internal.{kind}Message"
        sender = f"slave(1)@{self._view.settings.http_endpoint}"
        data = write_protobuf(name, body)
        ctx.send(LIBPROCESS, PeerMessage(peer, sender, name, data))
        return len(data)

    @timer(SLICE_TIMER)
    def send_slice(self, ctx: Context, peer: str) -> None:
        """Send the next messages of the driver's backlog, if it still has one."""
        backlog = self._backlogs.get(peer)
        size_bytes = 0
        while backlog and size_bytes < SLICE_BYTES:
            size_bytes += self._encode(ctx, peer, *backlog.pop())
        if backlog:
            ctx.set_timer(SLICE_TIMER + peer, SLICE_GAP_US)
        else:
            self._drop_backlog(peer)

    def _drop_backlog(self, peer: str) -> None:
        if peer in self._backlogs:
            self._backlogs.pop(peer).clear()

    @handles(PeerGone, sender=Sender.PORT)
    def on_peer_gone(self, ctx: Context, _sender: Address, gone: PeerGone) -> None:
        self._disconnect(ctx, gone.peer)

    def _disconnect(self, ctx: Context, peer: str) -> None:
        """Disconnect the driver's executor, and schedule a reconnection. It then gets the requests that it has
        missed."""
        self._drop_backlog(peer)
        for container_id in [key for key, its_peer in self._peers.items() if its_peer == peer]:
            executor = self._view.workload.containers.get(container_id)
            if isinstance(executor, Executor) and executor.address == CONNECTED:
                self._executors.disconnect(ctx, executor)
            ctx.set_timer(RECONNECT_TIMER + container_id, RECONNECT_US)

    @timer(RECONNECT_TIMER)
    def on_reconnect_timer(self, ctx: Context, name: str) -> None:
        container_id = ContainerId(name)
        executor = self._view.workload.containers.get(container_id)
        if not isinstance(executor, Executor):
            self._peers.pop(container_id, None)
        elif not executor.pid:  # the driver's answer could not be authenticated yet
            ctx.set_timer(RECONNECT_TIMER + name, RECONNECT_US)
        elif not executor.address:
            body = {"agent_id": {"value": self._view.agent_id}}
            self._post(ctx, executor, self._peers[container_id], "ReconnectExecutor", body)

    @on_event("container_exited")
    def on_container_exited(self, ctx: Context, exited: ContainerExited) -> None:
        """Close the connection to the container's driver, if it has one."""
        if exited.container_id in self._peers:
            self._drop_backlog(peer := self._peers.pop(exited.container_id))
            ctx.send(LIBPROCESS, ClosePeer(peer))


def _peer_of(request: HttpRequest) -> str:
    """Return the driver's pid at the address from which it connected, so that it cannot name another host."""
    found = PEER.fullmatch(named := request.headers.get("libprocess-from", ""))
    if found is None or not 0 < int(found[2]) <= MAX_PORT:
        raise CallError(400, f"Libprocess-From: '{named}' is not executor(N)@HOST:PORT")
    return f"{found[1]}@{request.peer}:{int(found[2])}"


def _status(update: Json, executor: Executor) -> Status:
    """Convert a mesos.internal.StatusUpdate. Older drivers set the uuid and the time only there, not in its status."""
    outer = {"source": "SOURCE_EXECUTOR", "uuid": update.get("uuid", b""), "timestamp": update["timestamp"]}
    return status_of(update["status"] | outer | {"executor_id": {"value": executor.info.executor_id}}, executor)
