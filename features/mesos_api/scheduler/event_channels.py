"""Event channels to a framework: the v1 API's event stream, and messages to Mesos' native driver.

The native driver (`MesosSchedulerDriver`) uses libprocess: each side sends HTTP requests whose path names the receiver
and the message type, and whose body is protobuf.
"""

from collections.abc import Sequence

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import HTTP
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import WRITERS, write_protobuf
from mesos_actor.features.mesos_api.encoding.recordio import record
from mesos_actor.protocol.ids import local
from mesos_actor.protocol.messages.http import ClosePeer, HttpChunks, HttpResponse, PeerMessage

LIBPROCESS = local("libprocess")
"""The port that sends to native drivers."""
AWAY = "slave(1)@0.0.0.0:1"
"""Placeholder pid of an agent that was never offered to this driver. Drivers only acknowledge updates with a pid."""


class EventStream:
    """The stream of events to an HTTP framework: the response to its SUBSCRIBE. `kind` is the media type of
    its events.
    """

    def __init__(self, exchange: int, kind: str, stream_id: str) -> None:
        self._exchange = exchange
        self._kind = kind
        self._stream_id = stream_id

    def begin(self, ctx: Context) -> None:
        headers = (("Mesos-Stream-Id", self._stream_id), ("Content-Type", self._kind))
        ctx.send(HTTP, HttpResponse(self._exchange, 200, headers, more=True))

    def send(self, ctx: Context, events: Sequence[Json], last: bool) -> None:
        write = WRITERS[self._kind]
        chunks = tuple(record(write("scheduler.Event", event)) for event in events)
        ctx.send(HTTP, HttpChunks(self._exchange, chunks, last))


class DriverMessages:
    """The channel of events to a native scheduler driver: messages to `peer`, `<name>@<ip>:<port>`, from `here`,
    `master@<ip>:<port>`.
    """

    def __init__(self, peer: str, here: str) -> None:
        self._peer = peer
        self._here = here
        self._framework_id: Json = {}
        #: pid of each offered agent, by agent id
        self._pids: dict[str, str] = {}

    def begin(self, ctx: Context) -> None:
        """Do nothing: the connection is opened by the first message."""

    def send(self, ctx: Context, events: Sequence[Json], last: bool) -> None:
        for event in events:
            found = self._message(event)
            if found is not None:
                name = f"mesos.internal.{found[0]}"
                ctx.send(LIBPROCESS, PeerMessage(self._peer, self._here, name, write_protobuf(name, found[1])))
        if last:
            ctx.send(LIBPROCESS, ClosePeer(self._peer))

    def _message(self, event: Json) -> tuple[str, Json] | None:
        """Return the type and body of the equivalent driver message; None if there is none, as for HEARTBEAT."""
        kind = event["type"]
        told = event.get(kind.lower(), {})
        match kind:
            case "SUBSCRIBED":
                self._framework_id = told["framework_id"]
                registered = {"framework_id": told["framework_id"], "master_info": told["master_info"]}
                return "FrameworkRegisteredMessage", registered
            case "OFFERS":
                pids = [_pid(offer) for offer in told["offers"]]
                self._pids.update(zip((offer["agent_id"]["value"] for offer in told["offers"]), pids, strict=True))
                return "ResourceOffersMessage", {"offers": told["offers"], "pids": pids}
            case "RESCIND":
                return "RescindResourceOfferMessage", told
            case "UPDATE":
                return "StatusUpdateMessage", self._update(told["status"])
            case "MESSAGE":
                return "ExecutorToFrameworkMessage", told | {"framework_id": self._framework_id}
            case "FAILURE" if "executor_id" in told:
                return "ExitedExecutorMessage", told | {"framework_id": self._framework_id}
            case "FAILURE":
                return "LostSlaveMessage", told
            case "ERROR":
                return "FrameworkErrorMessage", told
            case _:
                return None

    def _update(self, status: Json) -> Json:
        """Return a StatusUpdateMessage. Without a uuid it has no agent and no pid, and is not acknowledged."""
        update = {
            "framework_id": self._framework_id,
            "status": status,
            "timestamp": status["timestamp"],
            "latest_state": status["state"],
        }
        if "uuid" not in status:
            return {"update": update}
        update |= {name: status[name] for name in ("uuid", "agent_id", "executor_id")}
        return {"update": update, "pid": self._pids.get(status["agent_id"]["value"], AWAY)}


type EventChannel = EventStream | DriverMessages
"""Delivers mesos.v1.scheduler.Event messages: `begin` precedes the first `send`, whose `last` closes the channel."""


def _pid(offer: Json) -> str:
    """Return the pid of the offer's agent, to which the driver sends messages for executors."""
    address = offer["url"]["address"]
    return f"slave(1)@{address['ip']}:{address['port']}"
