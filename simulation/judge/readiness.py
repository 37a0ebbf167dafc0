"""Works out which instances of a service were ready for clients when one instance was stopped."""

from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, Facts
from mesos_actor.simulation.judge.files import seconds
from mesos_actor.simulation.judge.record import Process, Span


def was_serving(facts: Facts, process: Process) -> bool:
    """Whether the instance was ready when its kill was decided, and the cluster certainly knew that."""
    to_s = min(process.ordered_s, process.signalled_s)
    from_s = facts.decided_after_s(to_s)
    files = facts.service_files(facts.instance_of[process].job, 0, to_s)
    if process.readiness is None and any(file.has_checks for file in files):
        return False

    parts = (process, *facts.helpers.get((process.job_id, process.task_id), ()))
    return all(any(span.start_s <= from_s and to_s < span.end_s for span in ready_spans(part)) for part in parts)


def could_take_over(facts: Facts, replacement: Process, process: Process) -> bool:
    """Whether the replacement may have been ready for its `healthy_after` when the kill of the instance was decided."""
    to_s = min(process.ordered_s, process.signalled_s)
    files = facts.service_files(facts.instance_of[process].job, 0, to_s)
    healthy_after_s = min(seconds(file.update.healthy_after) for file in files) * CLOCK_TOLERANCE
    spans = ready_spans(replacement)
    if not facts.calm.on(replacement.host, process.host).holds(replacement.start_s, to_s):
        return any(span.start_s <= to_s for span in spans)  # the news of a later failure may have been held up

    recent = (span for span in spans if min(span.end_s, replacement.end_s) >= to_s - IN_FLIGHT_S)
    return any(span.start_s + healthy_after_s <= to_s for span in recent)


def is_ready_throughout(process: Process, from_s: float, to_s: float) -> bool:
    """Whether the process was ready all the time in between, and was not told to stop."""
    is_ready = any(span.start_s <= from_s and to_s < span.end_s for span in ready_spans(process))
    return is_ready and process.works_at(to_s)


def ready_spans(process: Process) -> tuple[Span, ...]:
    """Return the periods in which the process's checks have passed; from its start on, if it has no checks. A span may
    outlast the process.
    """
    return (Span(process.start_s),) if process.readiness is None else process.readiness
