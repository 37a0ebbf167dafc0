"""Checks that the rest of a parameter sweep continues after an instance has failed, unless too many instances have
failed.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.demand import may_have_failed, possible_failures
from mesos_actor.simulation.judge.facts import Facts, Instance
from mesos_actor.simulation.judge.files import BatchFile, TaskSection
from mesos_actor.simulation.judge.needs import may_lack_needs
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import JobTrace, Process

FIRST_INSTANCES = 10
"""The number of first instances whose failure stops a sweep, by Exemption.FIRST_TEN_HAVE_FAILED."""


def excuse_of_stop(
    facts: Facts, job: JobTrace, group: TaskSection, time_s: float, besides: Process | None = None
) -> Exemption | None:
    """The rule by which failures may have stopped the group by then. The end of `besides` does not count."""
    assert isinstance(job.file, BatchFile)
    failed = set(possible_failures(facts, job, time_s, besides))
    if _may_lack_attempts(facts, job, time_s) and may_have_failed(facts, job, time_s, besides):
        failed = {Instance(job, other.name, index) for other in job.file.task for index in other.chosen}

    for other in job.file.task:
        count = sum(instance.group == other.name for instance in failed)
        if other.max_failures is not None and count > other.max_failures:
            return Exemption.BATCH_HAS_FAILED

    own = {instance.number for instance in failed if instance.group == group.name}
    if group.gang and own:
        return Exemption.GANGS_FATE
    first = sorted(group.chosen)[:FIRST_INSTANCES]
    if group.max_failures is None and len(group.chosen) > FIRST_INSTANCES and own.issuperset(first):
        return Exemption.FIRST_TEN_HAVE_FAILED
    return None


def _may_lack_attempts(facts: Facts, job: JobTrace, time_s: float) -> bool:
    """Whether a host's trouble may have ended an attempt before its start. Such an attempt is in no ledger."""
    return any(facts.troubles(host, job.submitted_s - RECOVERY_S, time_s) for host in facts.hosts)


def check_sweeps(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each group that has begun, and of which a failed batch has left an instance out."""
    for job, file in facts.batches:
        if not job.outcome.startswith("failed") or job.requested_s("cancel", "cancel-task") <= job.ended_s:
            continue
        if _may_lack_attempts(facts, job, job.ended_s) or facts.record.time_limits:
            continue

        if any(may_lack_needs(facts, job, group, job.ended_s) for group in file.task):
            continue

        for group in file.task:
            started = {process.index for process in facts.of_group(job, group)}
            left_out = group.chosen - started
            is_judged = group.is_foreseeable and not any(text.endswith(":same-index") for text in group.after)
            if is_judged and started and left_out and excuse_of_stop(facts, job, group, job.ended_s) is None:
                text = f"{job.name} has ended without running {group.name}.{min(left_out)}, after too few failures"
                yield Breach(Promise.SWEEPS_GO_ON, job.ended_s, text)
