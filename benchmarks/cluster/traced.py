"""Runs `mesos-actor` and records when its actors handle messages, for benchmarks/cluster/latency.py.

    python -m benchmarks.cluster.traced FILE start ...

The marks are written to FILE at exit, as JSON pairs of CLOCK_MONOTONIC in nanoseconds and a name. All processes of a
host share that clock. A mark costs about 2 microseconds.
"""

import atexit
import json
import os
import runpy
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.master import Master
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.transport.zmq import ZmqTransport

marks: list[tuple[int, str]] = []


def traced(method: Callable[..., None], part: str) -> Callable[..., None]:
    """Wrap a method whose last argument is a message. Calls leave the marks `PART KIND` and `PART KIND done`."""

    def call(*arguments: Any) -> None:
        message = arguments[-1]
        name = f"{part} {message.status.state.name if isinstance(message, Update) else type(message).__name__}"
        marks.append((time.monotonic_ns(), name))
        method(*arguments)
        marks.append((time.monotonic_ns(), f"{name} done"))

    return call


def run_here(_program: str, command: list[str]) -> None:
    """Run `python -m MODULE ...` in this process."""
    sys.argv = command[2:]
    runpy.run_module(command[2], run_name="__main__")


def main() -> None:
    path = Path(sys.argv.pop(1))
    for owner, method, part in (
        (Master, "on_message", "master"),
        (Agent, "on_message", "agent"),
        (ProcessContainerizer, "on_message", "containerizer"),
        (ZmqTransport, "send", "send"),
    ):
        setattr(owner, method, traced(getattr(owner, method), part))
    atexit.register(lambda: path.write_text(json.dumps(marks)))
    os.execv = run_here  # type: ignore[assignment]  # `start` would replace this process with an untraced daemon
    runpy.run_module("mesos_actor", run_name="__main__")


if __name__ == "__main__":
    main()
