"""Task history: state changes with their times and reasons, in a format that agent and master share."""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.protocol.ids import UpdateId
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION, SHUTDOWN, VOLUME_MOVE
from mesos_actor.protocol.task_state import TaskState

Change = tuple[int, str, str, str]
"""One state change of a task, as a tuple of the fields of `NamedChange`. Histories hold plain tuples, as on the wire,
since those are much quicker to make.
"""


class NamedChange(NamedTuple):
    """One state change in a task's history, with named fields."""

    time_us: int
    state: str
    reason: str
    """A `Reason`, or else a `Notice`."""
    message: str


MAX_HISTORY = 20
"""The most state changes that are remembered for a task: the first and the newest ones."""
MAX_TEXT = 500
"""The most characters of a message that a task's history keeps."""
EVICTIONS: dict[str, str] = {
    DRAIN: "killed because its agent is draining",
    SHUTDOWN: "killed because its host was stopped",
    VOLUME_MOVE: "killed because its volume is being moved",
    PREEMPTION: "preempted (CONTAINER_PREEMPTED): other tasks have a stronger claim to its resources",
}
"""The status message for each cause for which the cluster itself kills a task. Do not reword these: the history stores
only the message, and its queries find the cause by that text (features/history/shell/job_sums.py)."""
BEFORE_KILLER = "killed at the request of "
"""The words before the name of a user who has killed a task. The history's queries find the name by them."""
AFTER_KILLER = ", not of its job"
"""The words after that name."""


def note(history: list[Change], time_us: int, state: str, reason: str, message: str) -> None:
    """Append a change."""
    if len(history) >= MAX_HISTORY:
        del history[MAX_HISTORY // 2]
    history.append((time_us, state, reason, message[:MAX_TEXT] if message else message))


def missed(known: Sequence[Change], told: Sequence[Change]) -> Sequence[Change]:
    """The changes in an agent's history `told` that follow the newest one in `known`. UNREACHABLE does not count,
    because only the master records it, and the launch is always known."""
    newest = next((state for _, state, _, _ in reversed(known) if state != TaskState.UNREACHABLE), "")
    for at in range(len(told) - 1, 0, -1):
        if told[at][1] == newest:
            return told[at + 1 :]
    return told[1:]


def complete(history: list[Change], state: str, reason: str, message: str) -> bool:
    """Replace the shortened text of a change with the full text. Returns whether the history has the change."""
    for at in range(len(history) - 1, -1, -1):
        at_us, known, why, text = history[at]
        if (known, why) == (state, reason) and message.startswith(text):
            history[at] = (at_us, state, reason, message[:MAX_TEXT])
            return True
    return False


def with_killer(message: str, principal: str) -> str:
    """The status message of a task that was killed by `principal` rather than by its framework."""
    text = EVICTIONS.get(principal) or f"{BEFORE_KILLER}{principal!r}{AFTER_KILLER}"
    return f"{message}; {text}" if message else text


BRIEF_CHANGES = 4
"""The most state changes in a shortened history."""
BRIEF_TEXT = 100
"""The most characters of a message in a shortened history."""


def brief(history: Sequence[Change]) -> tuple[Change, ...]:
    """The launch and the newest changes, with shortened texts: an agent may report 100,000 tasks in one message."""
    if len(history) > BRIEF_CHANGES:
        history = (history[0], *history[1 - BRIEF_CHANGES :])
    return tuple((at, state, reason, text[:BRIEF_TEXT]) for at, state, reason, text in history)


def covers_update(known: UpdateId, update_id: UpdateId) -> bool:
    """Whether this update is `known` or an earlier one of the same launch."""
    run, _, number = update_id.rpartition(":")
    known_run, _, known_number = known.rpartition(":")
    return run == known_run and number.isdecimal() and known_number.isdecimal() and int(number) <= int(known_number)
