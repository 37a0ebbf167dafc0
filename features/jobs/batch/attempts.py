"""The retry rules of a batch, which decide after each attempt whether the instance is done, runs again, or has failed.

A gang has one fate. It is decided when all ranks have ended, because a rank that loses its peer often exits before the
peer does, with any status.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.ends import AttemptEnd, read_end
from mesos_actor.features.jobs.lost_hosts import (
    FORGIVE_US,
    MAX_CUT_OFFS,
    LostHosts,
    after_running,
    are_too_many,
    give_up_text,
    with_host,
)
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Notice, Reason, TaskState
lazy from mesos_actor.features.jobs.specs.jobs import TaskSpec

REFUSED = "error: "
"""The prefix of the description of a task that has ended as ERROR."""
MAX_REFUSAL_CHARS = 200
"""The most characters that an instance's record keeps of the reason for a refused launch."""
REQUEUE_LABEL = "mesos-actor/may-requeue"
"""The label that a task has while its instance has requeues left."""
MAX_LOSSES = 50
"""Limit on consecutive losses of one instance; more fail the batch. Retrying does not fix such a problem, and a batch
that never ends would hide it."""

_NEVER_RAN = frozenset(
    {
        Reason.CONTAINER_LAUNCH_FAILED,
        Reason.FETCH_FAILED,
        Reason.NO_FREE_PROCESSORS,
        Reason.STORAGE_FULL,
        Reason.TASK_KILLED_DURING_LAUNCH,
    }
)


class InstanceRecord(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The persisted state of one instance of a batch, with its counts of attempts and losses."""

    state: str
    """`launched`, `done`, `failed`; `skipped`: not completed because of another failure; `cancelled`: ended permanently
    by an operator; `cancelling` and `requeueing`: its task is being killed for that."""
    attempt: int
    failures: int
    agent_id: AgentId = AgentId("")
    losses: int = 0
    """Consecutive losses."""
    agent_losses: int = 0
    """Unused. It keeps its place, because records are stored as arrays."""
    awaits_retry: bool = False
    """Whether the end of this attempt has been counted. A restarted scheduler must not count the end again."""
    restarts: int = 0
    """Ended attempts in which the command may have run."""
    requeues: int = 0
    end: AttemptEnd | None = None
    """Set while a rank that has ended waits for the rest of its gang."""
    why: str = ""
    """The description of `end`, if this rank was the first to end that way. For a failed instance: why its launch was
    refused.
    """
    is_chained: bool = False
    """Whether this attempt was queued behind its dependency, which is not known to have finished."""
    cut_offs: int = 0
    """Attempts that have ended as CUT_OFF since the last one that counted."""
    lost_hosts: LostHosts = ()
    running_since_us: int = 0
    """The time since which this attempt has run without forgiving a lost host. Set only while there are lost hosts."""


def end_of(status: Status, spec: TaskSpec, was_queued: bool = False) -> AttemptEnd:
    """Return what a task's end counts as in a batch, where queues and gangs add to `read_end`."""
    end = read_end(status)
    if status.state is TaskState.DROPPED and was_queued:
        return AttemptEnd.DROPPED
    # A gang is refused as a whole for an invalid offer. But other ranks may have run while one host was out of touch.
    if spec.gang and status.notice is Notice.LAUNCH_EXPIRED and status.reason is not Reason.INVALID_OFFERS:
        return AttemptEnd.LOST
    if spec.gang and end is AttemptEnd.EVICTED and not status.killed_by:
        return AttemptEnd.WITH_GANG
    return end


def end_of_gang(ends: Iterable[AttemptEnd]) -> AttemptEnd:
    """Return the end that counts for all ranks of one attempt."""
    return min(set(ends), key=list(AttemptEnd).index)


def with_time_run(record: InstanceRecord, status: Status) -> InstanceRecord:
    """Return the record without the lost hosts that its attempt has forgiven by the time of `status`."""
    now_us = status.unreachable_since_us or status.timestamp_us
    if not record.running_since_us:
        return replace(record, running_since_us=now_us) if status.state is TaskState.RUNNING else record

    left = after_running(record.lost_hosts, now_us - record.running_since_us)
    used_us = (len(record.lost_hosts) - len(left)) * FORGIVE_US
    return replace(record, lost_hosts=left, running_since_us=record.running_since_us + used_us)


def after_end(record: InstanceRecord, end: AttemptEnd, spec: TaskSpec) -> InstanceRecord:
    """Return the instance's record with this end counted. It is `done`, `failed`, or awaits a retry."""
    if end is AttemptEnd.FINISHED:
        return InstanceRecord("done", record.attempt, record.failures)
    if end is not AttemptEnd.DROPPED:
        record = replace(record, restarts=record.restarts + 1)
    if end is AttemptEnd.HOST_LOST:
        record = replace(record, lost_hosts=with_host(record.lost_hosts, record.agent_id, spec.max_agent_losses))
    if end is AttemptEnd.CUT_OFF:
        record = replace(record, cut_offs=record.cut_offs + 1)
        if record.cut_offs >= MAX_CUT_OFFS:
            end = AttemptEnd.UNFINISHED

    runs_again = True  # an eviction or a drop costs nothing
    if end is AttemptEnd.UNFINISHED and record.requeues < spec.requeues:
        record = replace(record, requeues=record.requeues + 1, losses=0, lost_hosts=())
    elif end in (AttemptEnd.UNFINISHED, AttemptEnd.FAILED, AttemptEnd.INVALID):
        record = replace(record, failures=record.failures + 1, losses=0, lost_hosts=())
        runs_again = record.failures <= spec.retries and end is not AttemptEnd.INVALID
    elif end in (AttemptEnd.HOST_LOST, AttemptEnd.LOST, AttemptEnd.WITH_GANG):
        record = replace(record, losses=record.losses + 1)
        runs_again = record.losses <= MAX_LOSSES and not are_too_many(record.lost_hosts, spec.max_agent_losses)

    if runs_again and end in (AttemptEnd.UNFINISHED, AttemptEnd.FAILED):
        record = replace(record, cut_offs=0)

    state = "launched" if runs_again else "failed"
    return replace(record, state=state, awaits_retry=runs_again, end=None, why="", is_chained=False, running_since_us=0)


def with_refusal(record: InstanceRecord, task_id: str, why: str) -> InstanceRecord:
    """Add `why` to a failed instance's record if its launch was refused, since no host and no history records a
    refusal. The text lacks the task's id, so that neighbours still share one record.
    """
    if not why.startswith(REFUSED):
        return record
    return replace(record, why=why.replace(task_id, "...")[:MAX_REFUSAL_CHARS])


def failure_text(name: str, record: InstanceRecord, why: str) -> str:
    """Explain a failed instance. `why` describes the end of its last attempt."""
    if record.losses > MAX_LOSSES:
        return f"{name} was lost {record.losses} times in a row; last {why}"
    if record.cut_offs >= MAX_CUT_OFFS:
        return (
            f"{name} is not launched again: {record.cut_offs} hosts in a row have reached their pool's lifetime while "
            "they ran it; give it a time_limit, so that it starts only on a host that lasts that long"
        )
    if record.lost_hosts:
        return give_up_text(name, record.lost_hosts)
    if why.startswith("failed: "):  # the outcome begins with that word
        return name + why.removeprefix("failed")
    return f"{name} {why}"


def may_have_written(state: str, reason: str) -> bool:
    """Whether a task that is in this state for this reason has run and ended, so that it may have output."""
    return state in (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED) and reason not in _NEVER_RAN
