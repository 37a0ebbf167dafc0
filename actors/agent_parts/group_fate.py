"""The shared fate of a task group. Pure. Source: Mesos src/launcher/default_executor.cpp; sidecars as in Kubernetes."""

from __future__ import annotations

from collections.abc import Collection

from ...protocol.task_state import Reason, TaskState
from .launches import TaskOutcome
from .workload import TaskRun


def members_to_kill(members: Collection[TaskRun], has_failed: bool) -> list[TaskRun]:
    """Return the members to kill after one has ended. Sidecars serve the other tasks until the last has ended."""
    live = [run for run in members if not run.stream.terminal and run.executor is None]
    main = [run for run in live if not run.task.sidecar]
    if main and not has_failed:
        return []
    return [run for run in main or live if run.stream.state is not TaskState.KILLING]


def sidecar_failure(run: TaskRun, outcome: TaskOutcome) -> str:
    """Return the text with which the group's other tasks fail; empty unless a sidecar has ended by its own fault."""
    why = "" if run.stream.checks is None else run.stream.checks.fatal_failure
    if outcome.state is TaskState.FAILED and outcome.reason is not Reason.EXIT_STATUS_UNKNOWN:
        why = outcome.message
    return f"Its sidecar {run.task.task_id} has failed: {why}" if why and run.task.sidecar else ""
