"""Native drivers: `MesosSchedulerDriver` of C++, Java and Python 2, used by Marathon, Aurora, Chronos and Spark.

A driver sends `POST /master/mesos.scheduler.Call` and receives messages at the address in its `Libprocess-From` header.
Older drivers send one message type for each call instead.
Like a v1 framework, each driver is served by one actor (http_framework.py).
"""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from mesos_actor.actors.actor import Context, handles
from mesos_actor.features.gateway.answers import CallError, answer
from mesos_actor.features.gateway.routes import SCHEDULER, Route
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import check_call, read_protobuf
from mesos_actor.features.mesos_api.scheduler.admission import Admission
from mesos_actor.features.mesos_api.scheduler.event_channels import LIBPROCESS, DriverMessages
from mesos_actor.features.mesos_api.scheduler.http_framework import HttpFramework
from mesos_actor.features.mesos_api.scheduler.subscription_rules import SubscribeRequest, owner_of, subscription_error
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.http import ClosePeer, FrameworkCall, HttpGone, HttpRequest, PeerGone
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.network import MAX_PORT

CALL = "mesos.scheduler.Call"
"""The message type in which a native driver sends its calls."""
MAILBOX = "native-framework-"
"""Prefix of the name of a driver's actor; the exchange of its first request follows."""
PEER = re.compile(r"scheduler[\w()-]{0,100}@([0-9a-fA-F.:\[\]]{2,45}):([0-9]{1,5})", re.ASCII)
"""A driver's pid. Its name becomes the path of the gateway's requests, so a client must not choose it freely."""


class NativeDrivers:
    """The part of the gateway that routes the calls of Mesos' native scheduler drivers to their proxy actors. `master`
    is as in SchedulerApi.
    """

    def __init__(self, masters: Sequence[Address], master: Callable[[str], Json], admission: Admission) -> None:
        self._admission = admission
        self._masters = masters
        self._master = master
        #: driver -> its mailbox here
        self._mailboxes: dict[str, Address] = {}
        self.routes = {
            f"/{kind}": Route(partial(self.on_call, kind), SCHEDULER, reads_cluster=False)
            for kind in (CALL, *LEGACY_CALLS)
        }

    def on_call(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        """Handle a driver's message of type `kind`. Raises CallError if the call is malformed or not allowed."""
        peer = request.headers.get("libprocess-from", "")
        found = PEER.fullmatch(peer)
        if found is None or found[1].strip("[]") != request.peer or not 0 < int(found[2]) <= MAX_PORT:
            # Connecting to any other host would let clients send requests from inside the cluster's network.
            raise CallError(
                403, f"Libprocess-From: '{peer}' is not scheduler-ID@{request.peer}:PORT; set LIBPROCESS_IP"
            )
        mailbox = self._mailboxes.get(peer)
        if mailbox is not None and not may_act_for(self._admission.subscribers[mailbox], request.principal):
            raise CallError(403, f"Driver '{peer}' belongs to another principal than '{request.principal}'")
        call = read_protobuf(kind, request.body)
        if kind != CALL:
            call = LEGACY_CALLS[kind](call)
        check_call("scheduler.Call", call)
        self._admission.charge(ctx, request)
        if mailbox is not None:
            if call["type"] == "UPDATE_FRAMEWORK":
                self._admission.update(mailbox, call)
            ctx.send(mailbox, FrameworkCall(call))
        elif call["type"] == "SUBSCRIBE":
            self._subscribe(ctx, request, peer, call)
        else:
            ctx.log("call_of_unknown_driver", peer=peer, type=call["type"])
        answer(ctx, request, 202, "")

    def _subscribe(self, ctx: Context, request: HttpRequest, peer: str, call: Json) -> None:
        channel = DriverMessages(peer, f"master@{request.here}")
        info = call["subscribe"]["framework_info"]
        try:
            whose = owner_of(info, request.principal)
            problem = subscription_error(info, call["subscribe"])
        except CallError as error:
            whose = request.principal
            problem = str(error)
        if problem:
            channel.send(ctx, [{"type": "ERROR", "error": {"message": problem}}], last=True)
            return
        call.setdefault("framework_id", info.get("id", {}))
        wanted = SubscribeRequest(request.exchange, call, whose, channel, self._master(request.here), driver=peer)
        name = f"{MAILBOX}{request.exchange}"
        self._admission.subscribe(Address(f"/{name}"), request, call)
        self._mailboxes[peer] = Address(f"/{name}")
        ctx.spawn(name, lambda: HttpFramework(wanted, self._masters))

    @handles(PeerGone, sender=Sender.PORT)
    def on_peer_gone(self, ctx: Context, _sender: Address, gone: PeerGone) -> None:
        """Disconnect the framework of a driver whose connection has closed."""
        mailbox = self._mailboxes.get(gone.peer) if gone.principal else self._mailboxes.pop(gone.peer, None)
        if mailbox is not None and gone.principal in ("", self._admission.subscribers.get(mailbox)):
            ctx.send(mailbox, HttpGone(0))

    def forget(self, ctx: Context, mailbox: Address) -> None:
        """Forget the driver whose actor has stopped, and close the connection to it."""
        for peer in [peer for peer, known in self._mailboxes.items() if known == mailbox]:
            del self._mailboxes[peer]
            ctx.send(LIBPROCESS, ClosePeer(peer))


# -- the messages that preceded `mesos.scheduler.Call` -----------------------------------------------------------------
# mesos-go's v0 driver, pesos and Apache's driver before 0.24 send them. Apache's current driver sends one of them,
# DeactivateFrameworkMessage, when it aborts. Source: Mesos src/master/master.cpp, `Master::initialize`.


def _subscribe(message: Json) -> Json:
    force = message.get("failover", False)
    return {"type": "SUBSCRIBE", "subscribe": {"framework_info": message["framework"], "force": force}}


def _as_call(kind: str) -> Callable[[Json], Json]:
    """Return the translation of a message whose fields have the names of the call's fields."""
    return lambda message: {"type": kind, "framework_id": message["framework_id"], kind.lower(): message}


def _launch(message: Json) -> Json:
    """A launch without tasks declines the offers, as does an ACCEPT."""
    launch = {"type": "LAUNCH", "launch": {"task_infos": message.get("tasks", [])}}
    return _as_call("ACCEPT")(message | {"operations": [launch]})


def _reconcile(message: Json) -> Json:
    return _as_call("RECONCILE")(message | {"tasks": message.get("statuses", [])})


LEGACY_CALLS: Mapping[str, Callable[[Json], Json]] = {
    f"mesos.internal.{name}Message": translate
    for name, translate in {
        "RegisterFramework": _subscribe,
        "ReregisterFramework": _subscribe,
        "UnregisterFramework": _as_call("TEARDOWN"),
        "DeactivateFramework": _as_call("SUPPRESS"),
        "LaunchTasks": _launch,
        "ReviveOffers": _as_call("REVIVE"),
        "KillTask": _as_call("KILL"),
        "StatusUpdateAcknowledgement": _as_call("ACKNOWLEDGE"),
        "FrameworkToExecutor": _as_call("MESSAGE"),
        "ReconcileTasks": _reconcile,
        "ResourceRequest": _as_call("REQUEST"),
    }.items()
}
"""The function that returns the mesos.v1.scheduler.Call of a decoded message, by message type."""
