"""What a user is told after a change: the same words on the command line and on the web page."""

from collections.abc import Mapping
from typing import Any

from mesos_actor.features.jobs.summary import RESTORE_ADVICE, instance_of
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.messages.health import CRASHES, FEWER_RESOURCES
from mesos_actor.protocol.task_state import HELD_BY_RESTORE, state_of_outcome

CANCELLED_INSTANCES = {"cancelling": "is ended for good", "cancelled": "is not run any more"}
"""The states in which a batch answers `Cancel` if the instance had not ended, and what they mean."""


def cron_answer(name: str, instruction: instructions.AnyInstruction, shown: Mapping[str, Any]) -> str:
    """Return what `Trigger`, `Suspend` or `Resume` has done, given the cron job's answer. Raises MesosActorError if the
    job has taken the instruction, but nothing will run."""
    if isinstance(instruction, instructions.Trigger):
        run = shown["runs"][-1]
        if state_of_outcome(run["outcome"]) == "skipped":
            raise MesosActorError(f"{name}: run {run['run']} {run['outcome']}")
        return f"{name}: run {run['run']} {'queued' if run.get('queued') else 'triggered'}"

    if isinstance(instruction, instructions.Suspend):
        return f"{name}: suspended"
    if shown["state"] == HELD_BY_RESTORE:
        raise InvalidInput(f"{name} is still {RESTORE_ADVICE}")
    return f"{name}: next run at {shown['next']}"


def service_answer(name: str, instruction: instructions.AnyInstruction, shown: Mapping[str, Any]) -> str:
    """Return what an instruction has done, given the service's answer."""
    match instruction:
        case instructions.Scale(instances):
            return f"{name}: {instances} wanted"
        case instructions.Remove():
            return f"{name}: being removed"
        case _:
            return f"{name}: {instruction.verb()}, to run version {shown['version']}"


def instance_answer(label: str, task_id: str, shown: Mapping[str, Any]) -> str:
    """Return what `Cancel` has done to a task's instance, given the batch's answer."""
    if shown["state"] in CANCELLED_INSTANCES:
        return f"{label}: {shown['instance']} {CANCELLED_INSTANCES[shown['state']]}"
    return f"{label}: {instance_of(task_id)} has ended already"


def cancel_answer(label: str, *, is_stopping: bool) -> str:
    """Return the answer for a job that a cancellation has ended."""
    return f"{label} is being cancelled; its tasks are still stopping" if is_stopping else f"{label} is cancelled"


def ended_answer(label: str, state: str) -> str:
    """Return the answer for a job that had ended before the request."""
    return f"{label} has ended already: {state}"


def kill_answer(task_id: str) -> str:
    """Return the answer to a kill, which the leader has only passed on."""
    return f"killing {task_id}"


def cordon_answer(hostname: str, *, is_draining: bool) -> str:
    """Return the answer to a cordon or a drain. A cordon does not end a drain, so the host may be draining after it."""
    return f"{hostname}: {'draining' if is_draining else 'cordoned'}"


def accepted_trouble(conditions: Mapping[str, str]) -> str:
    """Return the conditions of a connected host that wait for an operator's uncordon, given their texts by kind."""
    return "; ".join(conditions[kind] for kind in (FEWER_RESOURCES, CRASHES) if kind in conditions)


def uncordon_answer(hostname: str, trouble: str, *, was_cordoned: bool) -> str:
    """Return the answer to an uncordon that the leader has carried out. `trouble` is from `accepted_trouble`."""
    if was_cordoned and trouble:
        return f"{hostname}: uncordoned, but {trouble}; to accept that, uncordon it again"
    if was_cordoned:
        return f"{hostname}: uncordoned"
    return f"{hostname}: accepted that {trouble}" if trouble else f"{hostname}: the host's failures are forgotten"
