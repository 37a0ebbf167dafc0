"""The texts that say how often the cluster has interrupted the tasks of a batch, and why."""

from collections import Counter
from collections.abc import Sequence

from mesos_actor.protocol.durations import brief_text
lazy from mesos_actor.protocol.rows.jobs import Interruptions, JobRow
lazy from mesos_actor.protocol.suggestions import command


def count_interruptions(causes: Sequence[Interruptions]) -> int:
    """Return the number of interrupted tasks."""
    return sum(cause["tasks"] for cause in causes)


def _checkpoints_text(causes: Sequence[Interruptions]) -> str:
    """Return the clause about the attempts that followed the interrupted tasks; empty if none has started."""
    given = sum(cause["with_checkpoint"] for cause in causes)
    lacking = sum(cause["without_checkpoint"] for cause in causes)
    if given and lacking:
        return f"; of the next attempts, {given:,} got the checkpoint folder and {lacking:,} did not"
    if not (given or lacking):
        return ""

    attempts = "the next attempt" if given + lacking == 1 else f"the {given + lacking:,} next attempts"
    return f"; {attempts} got {'the' if given else 'no'} checkpoint folder"


def interruptions_text(causes: Sequence[Interruptions]) -> str:
    """Return a text such as `3 tasks were interrupted after 9h in all: 2 by a preemption, 1 by a drain`; empty if no
    task was."""
    count = count_interruptions(causes)
    if not count:
        return ""

    ran = brief_text(sum(cause["ran_ms"] for cause in causes) / 1_000, 1)
    if count == 1:
        return f"1 task was interrupted after {ran}, by {causes[0]['cause']}{_checkpoints_text(causes)}"
    counts = Counter[str]()
    for cause in causes:  # each rerun of a job has a list of its own
        counts[cause["cause"]] += cause["tasks"]
    listed = ", ".join(f"{tasks:,} by {name}" for name, tasks in counts.most_common())
    return f"{count:,} tasks were interrupted after {ran} in all: {listed}{_checkpoints_text(causes)}"


def interruptions_note(causes: Sequence[Interruptions], job: JobRow) -> str:
    """Return the line for `wait` and for the job's report; empty if no task was interrupted."""
    text = interruptions_text(causes)
    return text and f"{text}; see: {command('tasks', '--all', job['number'])}"
