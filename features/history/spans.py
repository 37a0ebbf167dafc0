"""The steps of a task from its submission to its exit, as `mesos-actor trace` and OpenTelemetry show them."""

import hashlib
from typing import NamedTuple

from mesos_actor.protocol.messages.history import TaskHistory

STEPS = {
    "queue": "the task waits for an offer since its batch was submitted",
    "offer": "the framework holds the offer",
    "dispatch": "the leader sends the task to the agent",
    "start": "the agent fetches files and starts the container",
    "run": "the task runs",
    "stop": "the task is being killed",
}
"""Each step's name and meaning, in order."""


class Span(NamedTuple):
    """One step of a task's life, as a span of its trace. Times are microseconds since 1970, on the agent's clock."""

    name: str
    start_us: int
    end_us: int


def trace_id(task: TaskHistory) -> str:
    """Return the task's trace id, 32 hexadecimal digits. Every master and client derives the same one."""
    return hashlib.blake2b(f"{task.agent_id} {task.run_id}".encode(), digest_size=16).hexdigest()


def spans(task: TaskHistory, last_us: int) -> list[Span]:
    """Return the steps that the task has begun. Each lasts until the next, and the last one until `last_us`.

    If the agent's clock is behind the leader's, the leader's times are moved back so that `dispatch` takes no time.
    """
    behind_us = max(0, task.accepted_us - task.launched_us)
    of_leader = (at_us and at_us - behind_us for at_us in (task.submitted_us, task.offered_us, task.accepted_us))
    starts = zip(STEPS, (*of_leader, task.launched_us, task.started_us, task.killing_us), strict=True)
    found: list[Span] = []
    for name, start_us in reversed([pair for pair in starts if pair[1]]):
        found.append(Span(name, min(start_us, last_us), last_us))
        last_us = found[-1].start_us
    return found[::-1]
