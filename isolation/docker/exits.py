"""Finds out how a Docker container has ended.

An engine that shuts down sends SIGTERM to its containers, and afterwards shows their exit codes like any others. A
program that saves its state and exits with 0 would look finished. So an exit code counts only with evidence that the
engine has not stopped the container. Without such evidence the status is unknown, and the task counts as lost.
"""

from msgspec.structs import replace

from mesos_actor.isolation.docker.engine import Engine
from mesos_actor.isolation.docker.relay import RelayReport
from mesos_actor.isolation.docker.spec import EngineState, exited_of
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited

STOPPED = "Docker Engine has stopped the container"
REMOVED = "somebody removed the container from the engine"
UNSEEN = "the container has ended while Docker Engine or the agent was away"
NO_EXIT_CODE = 255
"""The exit code that a restarted engine shows for a container that has vanished."""


def reported_exit(container_id: ContainerId, state: EngineState, report: RelayReport) -> ContainerExited | None:
    """Return the exit that the relay has seen; None if the relay has ended first. `state` may be an earlier one."""
    if "stop" in report.actions:
        return ContainerExited(container_id, text=STOPPED)
    if "destroy" in report.actions:
        return ContainerExited(container_id, text=REMOVED)
    if report.exit_code is None:
        return None

    ended = replace(state, exit_code=report.exit_code, oom="oom" in report.actions)
    return with_output_loss(exited_of(container_id, ended), report)


def with_output_loss(exited: ContainerExited, report: RelayReport) -> ContainerExited:
    """Return the exit with a text about output that could not be written. A success then has no status."""
    if not report.error:
        return exited

    # The program got no error for these writes, so its success says nothing about its output.
    amount = f"at least {report.dropped_bytes:,} bytes" if report.dropped_bytes else "a part"
    text = f"{amount} of its output could not be written: {report.error}"
    if exited.exit_status == 0:
        return ContainerExited(exited.container_id, text=text)
    return replace(exited, text="; ".join(filter(None, (exited.text, text))))


def unreported_exit(container_id: ContainerId, state: EngineState, engine: Engine) -> ContainerExited:
    """Return the exit of an ended container that had no relay at its end. Raises EngineError."""
    actions = engine.recent_actions(state.engine_id)
    if actions & {"kill", "stop"}:
        return ContainerExited(container_id, text=STOPPED)

    # An engine remembers no events from before its own start.
    is_own_end = "die" in actions or engine.has_live_restore()
    if is_own_end and state.exit_code != NO_EXIT_CODE:
        return exited_of(container_id, state)
    return ContainerExited(container_id, text=UNSEEN)
