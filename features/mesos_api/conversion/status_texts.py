"""Apache Mesos' wording and source of task statuses, where this cluster's own differ. Some clients match the texts."""

from __future__ import annotations

import re

from msgspec.structs import replace

from ....protocol.messages.values import Status
from ....protocol.task_state import Source
from .terms import OF_EXECUTOR

OF_MASTER = (
    (
        r"Task uses invalid limits: 'cpus' .* below its request.*",
        "The cpu limit must be greater than or equal to the cpu request",
    ),
    (
        r"ExecutorInfo is not compatible .*?ExecutorID: ",
        "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID.\n",
    ),
    (r"Reconciliation: Agent is unreachable", "Reconciliation: Task is unreachable"),
    (r"Reconciliation: Agent has been marked gone", "Reconciliation: Task is gone"),
    (r"Agent \S+ is unreachable", "health check timed out"),
    (r"Agent \S+ was marked gone by an operator", "Agent has been marked gone"),
    (r"Unreachable agent reregistered", "Unreachable agent re-reregistered"),
)
"""A pattern for the start of a master's text, and Mesos' replacement."""
SIGNALLED = re.compile(r"(Command terminated with signal) SIG(\w+)")
SIGNALS = {
    "ABRT": "Aborted",
    "BUS": "Bus error",
    "FPE": "Floating point exception",
    "HUP": "Hangup",
    "ILL": "Illegal instruction",
    "INT": "Interrupt",
    "KILL": "Killed",
    "PIPE": "Broken pipe",
    "QUIT": "Quit",
    "SEGV": "Segmentation fault",
    "TERM": "Terminated",
}
"""The strsignal(3) texts of common signals. Other signals keep their names."""


def as_in_mesos(status: Status) -> Status:
    """Return `status` with the source and the message that Mesos would give it."""
    if status.source is Source.MASTER:
        for pattern, text in OF_MASTER:
            if found := re.match(pattern, status.message):
                return replace(status, message=text + status.message[found.end() :])
    elif status.source is Source.AGENT and status.message.startswith("The executor has ended."):
        return replace(status, message="Executor terminated")  # the FAILURE event has the exit status
    elif not status.executor_id and status.reason in OF_EXECUTOR:
        # Here the agent runs commands itself; in Mesos a command executor does.
        found = SIGNALLED.match(status.message)
        message = f"{found[1]} {SIGNALS[found[2]]}" if found and found[2] in SIGNALS else status.message
        return replace(status, source=Source.EXECUTOR, message=message)
    return status
