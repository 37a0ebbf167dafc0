"""A simulated executor with Mesos' native driver. It runs for every executor whose command is `native-executor`."""

from __future__ import annotations

import zlib

from ...features.mesos_api.conversion.translation import Json
from ...features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from ...protocol.ids import Principal
from ...protocol.messages.http import HttpRequest, PeerGone
from ..world.http import FakeHttp
from .http_executor import HttpExecutor

PROGRAM = "native-executor"
IP = "127.0.0.1"
EVENTS = {"RunTask": "LAUNCH", "KillTask": "KILL", "StatusUpdateAcknowledgement": "ACKNOWLEDGED"}


class NativeExecutor(HttpExecutor):
    """Follows Mesos' src/exec/exec.cpp: registers once, and again only when the agent asks for that."""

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
                tasks, updates = self._unacknowledged_tasks.values(), self._unacknowledged_updates.values()
                self._post("ReregisterExecutor", self._ids() | {"tasks": list(tasks), "updates": list(updates)})
            else:
                self._on_event(EVENTS.get(kind, kind), read_protobuf(message.name, message.body))

    def _update(self, task_id: str, state: str) -> None:
        name, status = next(self._numbers).to_bytes(16), {"task_id": {"value": task_id}, "state": state}
        update = self._unacknowledged_updates[name] = self._ids() | {"status": status, "timestamp": 0.0, "uuid": name}
        self._post("StatusUpdate", {"update": update})

    def _post(self, kind: str, body: Json) -> None:
        if (server := self._server()) is not None:
            name, principal = f"mesos.internal.{kind}Message", Principal(f"executor:{self._launch.container_id}")
            headers, data = {"libprocess-from": self.peer}, write_protobuf(name, body)
            server.request(HttpRequest(0, "POST", f"/slave(1)/{name}", "", headers, data, principal=principal, peer=IP))
