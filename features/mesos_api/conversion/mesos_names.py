"""Apache Mesos' terms for this cluster's data: states, sources, reasons, texts, capabilities and pids."""

import re
from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.features.gateway.mirroring.mirror import COUNTED_OUT, Transition
from mesos_actor.features.gateway.mirroring.mirrored_state import Holder, MirroredFramework
from mesos_actor.features.mesos_api.conversion.translation import REASONS
from mesos_actor.protocol.ids import Principal, host_of
from mesos_actor.protocol.messages.values import AgentInfo, FrameworkInfo, Status
from mesos_actor.protocol.messages.watching import AgentRow, ExecutorRow
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.entry import summed
from mesos_actor.protocol.task_state import TERMINAL, Notice, Reason, Source, TaskState

MESOS_VERSION = "1.11.0"
"""The Mesos version reported to clients, which use it to decide which features exist."""
AGENT_CAPABILITIES = (
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
)
"""The Mesos capabilities that are reported for every agent."""
FRAMEWORK_CAPABILITIES = ("MULTI_ROLE", "RESERVATION_REFINEMENT", "PARTITION_AWARE", "TASK_KILLING_STATE")
"""Capabilities reported for frameworks that use this cluster's own protocol."""
RECOVERING = "recovering"
"""The state of an agent that is in the registry, but has not registered with this leader yet."""
NAMES = {str(reason): name for reason, name in REASONS.items()} | {str(notice): "" for notice in Notice}
"""Mesos' name for each of our reasons and notices that differs; empty where Mesos reports none."""
OF_MASTER = frozenset(
    {
        Reason.AGENT_DISCONNECTED,
        Reason.AGENT_REMOVED,
        Reason.AGENT_REMOVED_BY_OPERATOR,
        Reason.AGENT_REREGISTERED,
        Reason.FRAMEWORK_REMOVED,
        Reason.INVALID_OFFERS,
        Reason.RECONCILIATION,
        Reason.TASK_INVALID,
        Reason.TASK_UNAUTHORIZED,
    }
)
"""Reasons that only masters give."""
OF_EXECUTOR = frozenset({Reason.NONE, Reason.COMMAND_FAILED, Reason.MAX_COMPLETION_TIME_REACHED})
"""Reasons whose source in Mesos is the executor. The remaining reasons come from the agent."""


def pid_of(info: AgentInfo) -> str:
    """Return the agent's libprocess pid, `slave(1)@ip:port`, from which clients take its HTTP address."""
    return f"slave(1)@{host_of(info.address)}:{agent_port(info)}"


def agent_port(info: AgentInfo) -> int:
    """Return the agent's HTTP port, or its ZeroMQ port if it serves no HTTP."""
    if info.http_port:
        return info.http_port
    port = info.address.rpartition("/")[0].rpartition(":")[2]
    return int(port) if port.isdigit() else 0


def is_listed(row: AgentRow) -> bool:
    """Return whether the agent has registered with this leader and is neither unreachable nor gone."""
    return row.state != RECOVERING and row.state not in COUNTED_OUT


def is_active(row: AgentRow) -> bool:
    """Return whether the agent's resources are offered."""
    return row.state == "active" and row.ready


def capabilities_of(info: FrameworkInfo) -> Sequence[str]:
    return FRAMEWORK_CAPABILITIES if info.capabilities is None else info.capabilities


def is_multi_role(info: FrameworkInfo) -> bool:
    """Return whether the framework is MULTI_ROLE capable."""
    return "MULTI_ROLE" in capabilities_of(info)


def source_of(reason: str) -> str:
    """Return the source of a status with this reason."""
    if reason in OF_EXECUTOR or reason in Notice.__members__:
        return "SOURCE_EXECUTOR"
    if reason in OF_MASTER:
        return "SOURCE_MASTER"
    return "SOURCE_AGENT"


def reason_of(reason: str) -> str:
    """Return Mesos' name for the reason; empty if Mesos reports none."""
    name = NAMES.get(reason, reason)
    return f"REASON_{name}" if name else ""


def transitions(history: Sequence[Transition]) -> list[Transition]:
    """Return the transitions that Mesos lists: the newest for each state, without the launch."""
    found: list[Transition] = []
    for step in history:
        if step[1] == TaskState.STAGING:
            continue
        if found and found[-1][1] == step[1]:
            found.pop()
        found.append(step)
    return found


def used_by(holder: Holder) -> Resources:
    """Return the total resources of the holder's tasks and executors."""
    used = [task.resources for task in holder.tasks.values() if task.state not in TERMINAL]
    return _sum(used + [executor.resources for executor in holder.executors.values()])


def offered_by(holder: Holder) -> Resources:
    """Return the total resources of the holder's offers."""
    return _sum([offer.resources for offer in holder.offers.values()])


def _sum(bundles: list[Resources]) -> Resources:
    if len(bundles) <= 1:
        return bundles[0] if bundles else Resources()
    # Most of a framework's thousands of tasks and offers have equal resources.
    counted = Counter(bundles).items()
    return Resources(
        summed(replace(entry, scalar=entry.scalar * count) for bundle, count in counted for entry in bundle)
    )


def executors_for(framework: MirroredFramework, reader: Principal) -> list[ExecutorRow]:
    """Return the framework's executors. Commands can hold secrets, so only the owner and operators see them."""
    allowed = may_act_for(framework.row.info.principal, reader)
    return [row if allowed else replace(row, command="") for row in framework.executors.values()]


# -- the texts of statuses, which some clients match -------------------------------------------------------------------

MASTER_TEXTS = (
    (
        r"Task uses invalid limits: 'cpus' .* below its resource request.*",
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
"""The pattern of our message about a command that a signal has ended, which Mesos words differently."""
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
        for pattern, text in MASTER_TEXTS:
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
