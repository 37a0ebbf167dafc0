"""Turns probe results into a task's check state, and that state into the fields of a status update. Pure.

Source: Mesos src/checks/health_checker.cpp, src/checks/checker.cpp.
"""

from msgspec.structs import replace

from mesos_actor.protocol.messages.containers import ProbeResult
from mesos_actor.protocol.messages.records import CheckState
from mesos_actor.protocol.messages.values import GENERAL, HEALTH, Check, CheckStatus, Status, Task
from mesos_actor.protocol.task_state import TERMINAL, TaskState


def after_probe(state: CheckState, check: Check, result: ProbeResult, running_ms: int) -> tuple[CheckState, str]:
    """Return the new state and the message of the update to send; the message is empty if no update is due."""
    if result.purpose == GENERAL:
        return replace(state, code=result.code), "" if result.code == state.code else f"Check result: {result.text}"
    if result.purpose == HEALTH:
        return _after_health_probe(state, check, result, running_ms)
    if check.passes(result.code):
        return replace(state, is_ready=True, readiness_failures=0), "" if state.is_ready else "Readiness check passed"
    failures = state.readiness_failures + 1
    # A slow server binds its port only after its refusals have been reported.
    has_new_cause = failures > check.consecutive_failures and result.is_on_loopback and not state.is_on_loopback
    if failures == check.consecutive_failures or has_new_cause:
        failed = replace(state, is_ready=False, readiness_failures=failures, is_on_loopback=result.is_on_loopback)
        return failed, f"Readiness check failed: {result.text}"
    return replace(state, readiness_failures=failures), ""


def _after_health_probe(
    state: CheckState, check: Check, result: ProbeResult, running_ms: int
) -> tuple[CheckState, str]:
    if check.passes(result.code):
        passed = replace(state, has_passed=True, health_failures=0)
        return passed, "" if passed == state else "Health check passed"
    if not state.has_passed and running_ms < check.grace_ms:
        return state, ""
    failures = state.health_failures + 1
    # The history stores no other sign of a kill by a health check, so `is_failure` looks for the first three words.
    text = f"Health check failed ({failures} of {check.consecutive_failures}): {result.text}"
    is_fatal = failures >= check.consecutive_failures
    return replace(state, health_failures=failures, fatal_failure=text if is_fatal else ""), text


def is_healthy(task: Task, state: CheckState, uses_mesos_api: bool) -> bool | None:
    """Return `Status.healthy` of a running task. Mesos' frameworks expect no value before the first result."""
    if task.health_check is not None and (state.health_failures or not state.has_passed):
        return None if uses_mesos_api and not state.health_failures else False
    if task.readiness_check is not None or state.image_check is not None:
        return state.is_ready
    return None if task.health_check is None else True


def with_checks(status: Status, task: Task, state: CheckState, uses_mesos_api: bool) -> Status:
    """Return `status` with the results of the task's checks."""
    if task.check is not None:
        code = None if status.state in TERMINAL else state.code
        status = replace(status, check_status=CheckStatus(task.check.kind, code))
    if status.state is TaskState.RUNNING:
        healthy = is_healthy(task, state, uses_mesos_api)
        waiting = "Waiting for its checks to pass" if healthy is False else ""
        return replace(status, healthy=healthy, message=status.message or waiting)
    if state.fatal_failure:
        return replace(status, healthy=False, message="; ".join(filter(None, (status.message, state.fatal_failure))))
    return status
