"""Messages within a gateway's process, between the routing actor, the frameworks' actors and the `host` port."""

from __future__ import annotations

from typing import Any

from ..ids import FrameworkId, Principal
from .base import Message


class FrameworkOpened(Message, frozen=True):
    """An HTTP framework has subscribed; its calls go to the sender of this message."""

    exchange: int
    framework_id: FrameworkId
    stream_id: str
    principal: Principal
    user: str = ""
    checkpoint: bool = False


class FrameworkOver(Message, frozen=True):
    """The sender's subscription has ended. `removed` is whether the framework itself was removed."""

    framework_id: FrameworkId
    removed: bool = False


class FrameworkCall(Message, frozen=True):
    """A decoded and validated `mesos.v1.scheduler.Call`."""

    call: dict[str, Any]


class MeasureHost(Message, frozen=True):
    """Requests the host's load. The response is HostLoad."""

    exchange: int


class HostLoad(Message, frozen=True):
    """The host's load averages, processors and memory."""

    exchange: int
    load_1min: float
    load_5min: float
    load_15min: float
    cpus: int
    mem_free_bytes: int
    mem_total_bytes: int
    metrics: dict[str, float] = {}
    """The metrics of this process and its neighbours, by name."""
