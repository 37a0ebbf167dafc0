"""Translates the scheduler messages that preceded `mesos.scheduler.Call` into calls.

mesos-go's v0 driver, pesos and Apache's driver before 0.24 send them. Apache's current driver sends one of them,
DeactivateFrameworkMessage, when it aborts. Source: Mesos src/master/master.cpp, `Master::initialize`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ..conversion.translation import Json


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
