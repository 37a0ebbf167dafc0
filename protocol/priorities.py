"""Reading and validation of the labels that give a framework's priority, nice value and preemptibility. Mesos' API can
set them too.
"""

from collections.abc import Mapping

from mesos_actor.protocol.labels import NICE_LABEL, NUMBERS, PREEMPTIBLE_LABEL, PRIORITY_LABEL, number_in

REVOCABLE_LABEL = "mesos-actor/revocable"
"""The label by which a framework asks for offers of revocable resources, like Mesos' capability REVOCABLE_RESOURCES."""
EXCLUSIVE_LABEL = "mesos-actor/exclusive"
"""The label of a task that wants a host to itself. While it has all cpus of its host, nothing is lent there."""


def priority_error(priority: object) -> str | None:
    """Why `priority`, a number or a label's value, is not a priority; or None."""
    problem = NUMBERS[PRIORITY_LABEL].error(priority)
    return problem and f"priority: {problem}"


def priority_of(labels: Mapping[str, str]) -> int:
    """The priority of a framework with these labels. An invalid label counts as 0."""
    return number_in(labels, PRIORITY_LABEL) or 0


def nice_error(nice: object) -> str | None:
    """Why `nice`, a number or a label's value, is not valid; or None."""
    problem = NUMBERS[NICE_LABEL].error(nice)
    return problem and f"nice: {problem}"


def nice_of(labels: Mapping[str, str]) -> int:
    """The nice value of a framework with these labels. An invalid label counts as 0."""
    return number_in(labels, NICE_LABEL) or 0


def min_tasks_of(labels: Mapping[str, str]) -> int | None:
    """How many tasks a preemptible framework keeps. None for any other framework, or an invalid label."""
    return number_in(labels, PREEMPTIBLE_LABEL)
