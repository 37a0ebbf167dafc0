"""Builds a master's history port from its settings."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from pathlib import Path

from ...features.history.shell.database import FileDatabase
from ...features.history.shell.port import HistoryPort, Retention
from ...protocol.errors import ConfigError
from ...protocol.messages.history import TaskHistory
from ...runtime.loop import Runtime
from .start_config import StartConfig

DIRECTORY = "history"
LOW_FACTOR = 2
"""The history stops at this multiple of `disk_low_bytes`, before the master reports a full disk."""


def history_port(runtime: Runtime, running: Callable[[], StartConfig], own: str, work_dir: Path) -> HistoryPort:
    """Return the port of the master `own`. `running` returns the settings, which a reload may change.

    Raises ConfigError if tracing is asked for and not installed.
    """
    config = running()
    return HistoryPort(
        own,
        config.masters,
        lambda _outlet: FileDatabase(work_dir / DIRECTORY, lambda: LOW_FACTOR * running().master.disk_low_bytes),
        retention_of(config),
        _tracer(runtime, config.otlp_endpoint) if config.otlp_endpoint else None,
    )


def retention_of(config: StartConfig) -> Retention:
    return Retention(config.master.history_max_age_ms * 1_000, config.master.history_max_bytes)


def _tracer(runtime: Runtime, endpoint: str) -> Callable[[Sequence[TaskHistory]], None]:
    try:
        from ...features.history.shell.otlp import TaskTracer, http_exporter
    except ImportError as error:
        raise ConfigError(f"otlp_endpoint: {error}; in a checkout, run: pip install '.[tracing]'") from None

    loop = asyncio.get_running_loop()

    def warn(text: str) -> None:
        with contextlib.suppress(RuntimeError):  # the process is ending, and its loop is closed
            loop.call_soon_threadsafe(runtime.log.event, "warning", "traces_not_exported", {"text": text})

    return TaskTracer(http_exporter(endpoint, warn)).export
