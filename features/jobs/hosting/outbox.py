"""The mails that a master has yet to deliver, for `notify` and for Slurm's `--mail-type`.

The mails of one job leave in their order. One that fails is tried again for a day, with growing pauses, and holds up
only the later mails of its job.
"""

from collections import Counter, deque
from collections.abc import Iterator
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.messages.jobs import MailFailure

MAX_WAITING = 10_000
"""The most mails of one owner in the outbox."""
FIRST_PAUSE_US = 10 * SECOND_US
"""The pause after a mail's first failure. It doubles."""
MAX_PAUSE_US = 1_800 * SECOND_US
"""The longest such pause."""
DAY_US = 86_400 * SECOND_US
"""How long a mail is tried, and how long a lost one is reported."""


class Letter(msgspec.Struct, frozen=True):
    """One mail about a job: what the mail program gets, and whose job it is."""

    owner: str
    job_number: int
    recipients: str
    subject: str
    body: str
    variables: dict[str, str]
    file_name: str = ""
    """Its file in the master's spool; empty if it has none."""


class Failure(NamedTuple):
    """Why a mail was not delivered."""

    reason: str
    output: str = ""
    """The end of what the mail program has printed."""
    is_final: bool = False


class _JobQueue(msgspec.Struct):
    #: Each mail, with the time at which it was added.
    letters: deque[tuple[Letter, int]]
    pauses: Backoff[int]
    #: The failure of the first mail's latest try, and the time of its first failure.
    failure: Failure | None = None
    failing_since_us: int = 0


class Outbox:
    """The queue of a master's mails. It says which mail to try next and when, and its caller does the trying."""

    def __init__(self) -> None:
        self._queues: dict[tuple[str, int], _JobQueue] = {}
        self._counts: Counter[str] = Counter()
        #: owner -> the mails that were given up, and when the last of them was
        self._lost: dict[str, tuple[MailFailure, int]] = {}

    def add(self, letter: Letter, now_us: int) -> bool:
        """Queue the mail, and return whether to try it now. Raises OverflowError if the mail is lost instead."""
        if self._counts[letter.owner] >= MAX_WAITING:
            reason = f"{MAX_WAITING:,} mails of its owner were waiting"
            self._lose(letter, Failure(reason), now_us)
            raise OverflowError(reason)

        self._counts[letter.owner] += 1
        empty = _JobQueue(deque(), Backoff(FIRST_PAUSE_US, MAX_PAUSE_US))
        queue = self._queues.setdefault((letter.owner, letter.job_number), empty)
        queue.letters.append((letter, now_us))
        return len(queue.letters) == 1

    def end_try(self, letter: Letter, failure: Failure | None, now_us: int) -> tuple[Letter, int] | None:
        """Note how a try has ended. Returns the job's mail to try next and the pause before that, if there is one."""
        key = (letter.owner, letter.job_number)
        queue = self._queues[key]
        _, added_us = queue.letters[0]
        if failure is not None and not failure.is_final and now_us < added_us + DAY_US:
            queue.failure = failure
            queue.failing_since_us = queue.failing_since_us or now_us
            return letter, queue.pauses.next()

        if failure is not None:
            self._lose(letter, failure, now_us)
        self._counts -= Counter([letter.owner])
        queue.letters.popleft()
        if not queue.letters:
            del self._queues[key]
            return None

        self._queues[key] = _JobQueue(queue.letters, Backoff(FIRST_PAUSE_US, MAX_PAUSE_US))
        return queue.letters[0][0], 0

    def _lose(self, letter: Letter, failure: Failure, now_us: int) -> None:
        lost = MailFailure(letter.owner, letter.job_number, failure.reason, failure.output, now_us, is_lost=True)
        before, _ = self._lost.get(letter.owner, (None, 0))
        self._lost[letter.owner] = (_merge(before, lost), now_us)

    def find_failures(self, now_us: int) -> Iterator[MailFailure]:
        """Yield, for each owner, the mails that wait after a failure, and those that were lost within a day."""
        delayed: dict[str, MailFailure] = {}
        for (owner, number), queue in self._queues.items():
            if queue.failure is not None:
                reason, output, _ = queue.failure
                failure = MailFailure(owner, number, reason, output, queue.failing_since_us, len(queue.letters))
                delayed[owner] = _merge(delayed.get(owner), failure)
        yield from delayed.values()

        self._lost = {owner: (lost, at_us) for owner, (lost, at_us) in self._lost.items() if now_us < at_us + DAY_US}
        yield from (lost for lost, _ in self._lost.values())


def _merge(before: MailFailure | None, latest: MailFailure) -> MailFailure:
    if before is None:
        return latest
    return replace(latest, count=before.count + latest.count, since_us=min(before.since_us, latest.since_us))
