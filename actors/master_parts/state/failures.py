"""A circuit breaker for the leader's own code, so that no stored job can keep the cluster down.

A master whose handler raises is restarted, and loads the same records again. So its process remembers the failures:

1. A job on which the leader has failed twice is **suspended**. Later terms load only its name, owner and roles. Its
   tasks go on, it gets no scheduler and no offers, and it can be cancelled.
2. A timer that goes on failing, because no job is to blame or suspending did not help, is **paused**. It is tried
   again when the blamed jobs have ended, or after PAUSE_US.

Nothing of this is stored. A restart of the process, as for an upgrade, and another leader both begin afresh.
"""

from collections.abc import Container
from dataclasses import dataclass, field

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.passed_variables import SECRET_LABEL
from mesos_actor.protocol.validation.workdirs import WORKDIRS_LABEL

REPEAT_US = 7_200 * SECOND_US
"""The time after a failure of the leader within which another counts as a repetition. The rarest timers fire more
often.
"""
PAUSE_US = 300 * SECOND_US
"""How long a timer that keeps failing is paused."""
MAX_BLAMED = 3
"""The most jobs that are suspended for one timer before that timer is paused. The blame is a guess, and may
be wrong.
"""
MAX_ERROR_CHARS = 200
"""The most characters that are kept of a failure's error message."""
RESTART_INTENSITY = 10
"""The number of restarts of a master that the supervisor must allow in its period. A master waits RESTART_DELAY_US
after each new measure, so only failures against which no measure helps use them up, and end the process.
"""
RESTART_DELAY_US = 2 * SECOND_US
"""How long a restarted master waits before it leads, after a job was suspended or a timer paused."""


@dataclass(slots=True)
class Failure:
    """A record of the latest exception that the leader raised on one job or in one timer."""

    step: str
    """What the leader was doing, such as `the timer 'claims'`."""
    error: str
    time_us: int
    blamed: list[FrameworkId] = field(default_factory=list)
    """For a timer: the jobs that were suspended because of it."""
    paused_until_us: int = 0


class LeaderFailures:
    """A circuit breaker that remembers the exceptions of one process's masters across their restarts, and suspends the
    jobs or pauses the timers that cause them.
    """

    def __init__(self) -> None:
        self.suspended: dict[FrameworkId, Failure] = {}
        self.timers: dict[str, Failure] = {}
        """The latest failure in each kind of timer."""
        self.resume_us = 0
        """A restarted master does not lead before this time."""
        self._of_jobs: dict[FrameworkId, Failure] = {}

    def record(self, now_us: int, error: Exception, step: str, job: FrameworkId | None, timer: str = "") -> None:
        """Remember a failure on `job`, or in the timer of the kind `timer`. If it is a repetition, take a measure."""
        failure = Failure(step, f"{type(error).__name__}: {error}"[:MAX_ERROR_CHARS], now_us)
        self._of_jobs = {name: last for name, last in self._of_jobs.items() if now_us - last.time_us < REPEAT_US}

        is_repeated = job in self._of_jobs
        if timer:
            last = self.timers.get(timer)
            if last is not None and now_us - last.time_us < REPEAT_US:
                is_repeated = True
                failure.blamed = last.blamed
            self.timers[timer] = failure
        if job is not None:
            self._of_jobs[job] = failure
        if not is_repeated:
            return

        if job is not None and job not in self.suspended and len(failure.blamed) < MAX_BLAMED:
            self.suspended[job] = failure
            failure.blamed.append(job)
        elif timer:
            failure.paused_until_us = now_us + PAUSE_US
        else:
            return
        self.resume_us = now_us + RESTART_DELAY_US

    def is_paused(self, timer: str, now_us: int, live: Container[FrameworkId]) -> bool:
        """Whether timers of this kind must wait. `live` are the jobs that have not ended."""
        failure = self.timers.get(timer)
        if failure is None or now_us >= failure.paused_until_us:
            return False
        return not failure.blamed or any(job in live for job in failure.blamed)


def find_job(error: Exception, live: Container[FrameworkId]) -> FrameworkId | None:
    """Return the job that the code nearest to the failure was working on, by its local variables; or None.

    No timer has to say which job it is at, so this also holds for code that is written later. Messages are left out,
    because a sender can name anybody's job.
    """
    frames = []
    traceback = error.__traceback__
    while traceback is not None:
        frames.append(traceback.tb_frame)
        traceback = traceback.tb_next

    for frame in reversed(frames):
        for name, value in reversed(list(frame.f_locals.items())):
            found = value if name == "framework_id" else getattr(value, "framework_id", None)
            if isinstance(found, str) and not isinstance(value, Message) and FrameworkId(found) in live:
                return FrameworkId(found)
    return None


def suspended_record(record: FrameworkRecord) -> FrameworkRecord:
    """Return what a leader loads of a suspended job. The remaining labels keep its stored files from being deleted."""
    labels = {name: value for name, value in record.info.labels.items() if name in (WORKDIRS_LABEL, SECRET_LABEL)}
    return replace(record, info=replace(record.info, labels=labels), job=None)
