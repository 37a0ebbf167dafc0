"""Messages between an agent and its port `checks`, which probes running tasks."""

from __future__ import annotations

from ..ids import ContainerId
from .base import Message
from .containers import LaunchContainer
from .values import Check


class StartCheck(Message, frozen=True):
    """Tells the port to probe a container until StopChecks. A repeat changes nothing."""

    launch: LaunchContainer
    pid: int
    """The container's main process."""
    purpose: str
    check: Check
    """Its `delay_ms` counts from now."""


class StopChecks(Message, frozen=True):
    """Tells the port to end all checks of a container, and to abort their probes."""

    container_id: ContainerId


class ProbeResult(Message, frozen=True):
    """The result of a probe. Not sent for a probe that passes with the same code as the probe before it."""

    container_id: ContainerId
    purpose: str
    code: int | None
    """As in CheckStatus."""
    text: str
    """The result in words."""
