"""Simulated executors of Mesos' HTTP API and of its native driver. They run for every executor whose command is
`http-executor` or `native-executor`."""

import base64
import itertools
import zlib
from collections.abc import Callable

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import FrameworkId, Principal, TaskId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.http import HttpRequest, PeerGone
from mesos_actor.simulation.world.http import Exchange, FakeHttp
from mesos_actor.simulation.world.schedule import Schedule

PROGRAM = "http-executor"
"""The command that starts an `HttpExecutor`."""
STEP_US = 100_000
"""The interval between two steps of a simulated executor."""
TASK_STEPS = 20
"""The number of an executor's steps after which a task finishes."""
NATIVE_PROGRAM = "native-executor"
"""The command that starts a `NativeExecutor`."""
IP = "127.0.0.1"
"""The IP address of every simulated native executor."""
EVENTS = {"RunTask": "LAUNCH", "KillTask": "KILL", "StatusUpdateAcknowledgement": "ACKNOWLEDGED"}
"""The name of a message to a native driver -> the matching event of the HTTP API."""


class HttpExecutor:
    """A simulated executor of Mesos' HTTP API. It follows Mesos' docs/executor-http-api.md: after a disconnection it
    subscribes again, with its unacknowledged tasks and updates. `server` returns the agent's server, or None while the
    agent is down. Each launch is appended to `launched`.
    """

    def __init__(
        self,
        launch: LaunchContainer,
        schedule: Schedule,
        server: Callable[[], FakeHttp | None],
        launched: list[tuple[FrameworkId, TaskId]],
    ) -> None:
        self.is_running = True
        self._launch = launch
        self._schedule = schedule
        self._server = server
        self._launched = launched
        self._connection: tuple[FakeHttp, Exchange] | None = None
        self._steps_left: dict[str, int] = {}
        self._unacknowledged_tasks: dict[str, Json] = {}
        self._unacknowledged_updates: dict[str | bytes, Json] = {}
        self._numbers = itertools.count()
        schedule.after(STEP_US, self._step)

    def disconnect(self) -> None:
        """Break the event stream."""
        if self._connection is not None and self._connection[0] is self._server():
            self._connection[0].disconnect(self._connection[1])
        self._connection = None

    def end(self) -> None:
        """End the process."""
        self.is_running = False
        self.disconnect()

    def _step(self) -> None:
        if not self.is_running:
            return
        self._schedule.after(STEP_US, self._step)
        self._receive(self._server())
        for task_id in list(self._steps_left):
            self._steps_left[task_id] -= 1
            if not self._steps_left[task_id]:
                del self._steps_left[task_id]
                self._update(task_id, "TASK_FINISHED")

    def _receive(self, server: FakeHttp | None) -> None:
        if self._connection is not None and self._connection[0] is server and self._connection[1].is_open:
            for event in self._connection[1].events():
                self._on_event(event["type"], event.get(event["type"].lower(), {}))
        else:
            subscribe = {
                "unacknowledged_tasks": list(self._unacknowledged_tasks.values()),
                "unacknowledged_updates": list(self._unacknowledged_updates.values()),
            }
            self._connection = None if server is None else (server, self._call(server, "SUBSCRIBE", subscribe))

    def _on_event(self, kind: str, event: Json) -> None:
        if kind == "LAUNCH":
            task_id = event["task"]["task_id"]["value"]
            self._launched.append((self._launch.framework_id, task_id))
            self._unacknowledged_tasks[task_id] = event["task"]
            self._steps_left[task_id] = TASK_STEPS
            self._update(task_id, "TASK_RUNNING")
        elif kind == "KILL" and self._steps_left.pop(event["task_id"]["value"], 0):
            self._update(event["task_id"]["value"], "TASK_KILLED")
        elif kind == "ACKNOWLEDGED":
            self._unacknowledged_updates.pop(event["uuid"], None)
            self._unacknowledged_tasks.pop(event["task_id"]["value"], None)

    def _update(self, task_id: str, state: str) -> None:
        name = base64.b64encode(next(self._numbers).to_bytes(16)).decode()
        update = {"status": {"task_id": {"value": task_id}, "state": state, "source": "SOURCE_EXECUTOR", "uuid": name}}
        self._unacknowledged_updates[name] = update
        if self._connection is not None:
            self._call(self._connection[0], "UPDATE", update)

    def _ids(self) -> Json:
        launch = self._launch
        return {
            "framework_id": {"value": launch.framework_id},
            "executor_id": {"value": launch.env[environment.EXECUTOR_ID]},
        }

    def _call(self, server: FakeHttp, kind: str, payload: Json) -> Exchange:
        call = {**self._ids(), "type": kind, kind.lower(): payload}
        return server.post("/api/v1/executor", call, f"executor:{self._launch.container_id}")


class NativeExecutor(HttpExecutor):
    """A simulated executor that uses Mesos' native driver. It follows Mesos' src/exec/exec.cpp: it registers once, and
    again only at the agent's request.
    """

    _has_registered = False

    @property
    def peer(self) -> str:
        """The driver's libprocess pid."""
        return f"executor({zlib.crc32(self._launch.container_id.encode())})@{IP}:4711"

    def disconnect(self) -> None:
        """Break the agent's connection to the driver. Unread messages are lost."""
        if (server := self._server()) is not None and server.to_peers.pop(self.peer, None) is not None:
            server.tell(PeerGone(self.peer))

    def _receive(self, server: FakeHttp | None) -> None:
        if not self._has_registered:
            self._has_registered = True
            self._post("RegisterExecutor", self._ids())
        while server is not None and server.to_peers.get(self.peer):
            message = server.to_peers[self.peer].pop(0)
            kind = message.name.removeprefix("mesos.internal.").removesuffix("Message")
            if kind == "ReconnectExecutor":
                tasks = self._unacknowledged_tasks.values()
                updates = self._unacknowledged_updates.values()
                self._post("ReregisterExecutor", self._ids() | {"tasks": list(tasks), "updates": list(updates)})
            else:
                self._on_event(EVENTS.get(kind, kind), read_protobuf(message.name, message.body))

    def _update(self, task_id: str, state: str) -> None:
        name = next(self._numbers).to_bytes(16)
        status = {"task_id": {"value": task_id}, "state": state}
        update = self._unacknowledged_updates[name] = self._ids() | {"status": status, "timestamp": 0.0, "uuid": name}
        self._post("StatusUpdate", {"update": update})

    def _post(self, kind: str, body: Json) -> None:
        if (server := self._server()) is not None:
            name = f"mesos.internal.{kind}Message"
            principal = Principal(f"executor:{self._launch.container_id}")
            headers = {"libprocess-from": self.peer}
            data = write_protobuf(name, body)
            server.request(HttpRequest(0, "POST", f"/slave(1)/{name}", "", headers, data, principal=principal, peer=IP))
