"""The retry rules of a batch, which decide after each attempt whether the instance is done, runs again, or has failed.

A gang has one fate. It is decided when all ranks have ended, because a rank that loses its peer often exits before the
peer does, with any status.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.lost_hosts import (
    FORGIVE_US,
    MAX_CUT_OFFS,
    LostHosts,
    after_running,
    are_too_many,
    give_up_text,
    is_host_lost,
    with_host,
)
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import DRAIN, EVICTORS
from mesos_actor.protocol.task_state import Notice, Reason, TaskState

if TYPE_CHECKING:  # reading records needs no specs
    from mesos_actor.features.jobs.specs.jobs import TaskSpec

LOST = frozenset(
    {TaskState.DROPPED, TaskState.GONE, TaskState.GONE_BY_OPERATOR, TaskState.UNKNOWN, TaskState.UNREACHABLE}
)
"""The task states that count as a loss, and not as the task's own failure."""
REFUSED = "error: "
"""The prefix of the description of a task that has ended as ERROR."""
MAX_REFUSAL_CHARS = 200
"""The most characters that an instance's record keeps of the reason for a refused launch."""
REQUEUE_STATUS = 75
"""EX_TEMPFAIL: the exit status with which a program asks to run again."""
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


class AttemptEnd(enum.StrEnum):
    """The ways in which an attempt of a batch's instance can end. Among the ranks of a gang, an earlier member of this
    enum explains the later ones.
    """

    INVALID = "invalid"
    EVICTED = "evicted"
    """The attempt was stopped by a preemption, a drain, an operator or the orderly stop of its host."""
    CUT_OFF = "cut-off"
    """The attempt's host has reached the `lifetime` of its pool, of which the attempt has had only a part."""
    HOST_LOST = "host-lost"
    LOST = "lost"
    DROPPED = "dropped"
    """The attempt never ran, for a transient reason: its queue was dropped, its offer or its host's lease was over, or
    its port or its user's share was taken.
    """
    UNFINISHED = "unfinished"
    """The attempt reached its time limit, or exited with REQUEUE_STATUS."""
    FAILED = "failed"
    WITH_GANG = "with-gang"
    """The scheduler killed this rank. If no other rank explains that, the gang did not start in time."""
    FINISHED = "finished"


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


def is_unfinished(reason: str, exit_status: int | None) -> bool:
    """Whether a task has reached its time limit, or has asked to run again."""
    return reason == Reason.MAX_COMPLETION_TIME_REACHED or exit_status == REQUEUE_STATUS


def counts_as_loss(status: Status) -> bool:
    """Whether a task has ended or is unreachable, with no evidence that it was at fault."""
    return status.state in LOST or status.reason is Reason.EXIT_STATUS_UNKNOWN


def end_of(status: Status, spec: TaskSpec, was_queued: bool = False) -> AttemptEnd:
    """Classify a status that is terminal or lost."""
    state = status.state
    if state is TaskState.FINISHED:
        return AttemptEnd.FINISHED
    if state is TaskState.DROPPED and (was_queued or status.reason is Reason.TASK_UNAUTHORIZED or status.taken_port):
        return AttemptEnd.DROPPED
    # A gang is refused as a whole for an invalid offer. But other ranks may have run while one host was out of touch.
    if status.notice is Notice.LAUNCH_EXPIRED and (status.reason is Reason.INVALID_OFFERS or not spec.gang):
        return AttemptEnd.DROPPED
    if state in LOST and status.killed_by == DRAIN:  # the loss was announced
        return AttemptEnd.EVICTED
    if is_host_lost(status):
        return AttemptEnd.HOST_LOST
    if state in LOST:
        return AttemptEnd.LOST
    if status.reason is Reason.AGENT_LIFETIME_REACHED:
        return AttemptEnd.CUT_OFF
    if state is TaskState.KILLED and (status.killed_by in EVICTORS or not status.is_killed_as_unhealthy):
        return AttemptEnd.WITH_GANG if spec.gang and not status.killed_by else AttemptEnd.EVICTED
    if is_unfinished(status.reason, status.exit_status):
        return AttemptEnd.UNFINISHED
    return AttemptEnd.INVALID if state is TaskState.ERROR else AttemptEnd.FAILED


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
