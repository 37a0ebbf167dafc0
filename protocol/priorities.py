"""The labels by which a framework gives its priority and says what it yields. Mesos' API can set them too."""

from __future__ import annotations

import re
from collections.abc import Mapping

PRIORITY_LABEL = "mesos-actor/priority"
REVOCABLE_LABEL = "mesos-actor/revocable"
"""A framework with this label, or with Mesos' capability REVOCABLE_RESOURCES, is offered revocable resources."""
EXCLUSIVE_LABEL = "mesos-actor/exclusive"
"""While a task with this label has all cpus of its host, nothing is lent there."""
MAX_PRIORITY = 1_000
"""Priorities are from -MAX_PRIORITY to MAX_PRIORITY; the default is 0."""


def priority_error(priority: object) -> str | None:
    """Why `priority`, a number or a label's value, is not a priority; or None."""
    if re.fullmatch(r"-?[0-9]{1,9}", str(priority)) and abs(int(str(priority))) <= MAX_PRIORITY:
        return None
    return f"priority: {str(priority)[:40]!r} is not a whole number from {-MAX_PRIORITY} to {MAX_PRIORITY}"


def priority_of(labels: Mapping[str, str]) -> int:
    """The priority of a framework with these labels. An invalid label counts as 0."""
    text = labels.get(PRIORITY_LABEL)
    return 0 if text is None or priority_error(text) else int(text)


NICE_LABEL = "mesos-actor/nice"
"""Among the waiting jobs of one user that have the same priority, the lower value goes first. It never preempts."""
MAX_NICE = 2_147_483_645
"""As in Slurm. Values are from -MAX_NICE to MAX_NICE; the default is 0."""


def nice_error(nice: object) -> str | None:
    """Why `nice`, a number or a label's value, is not valid; or None."""
    if re.fullmatch(r"-?[0-9]{1,10}", str(nice)) and abs(int(str(nice))) <= MAX_NICE:
        return None
    return f"nice: {str(nice)[:40]!r} is not a whole number from {-MAX_NICE} to {MAX_NICE}"


def nice_of(labels: Mapping[str, str]) -> int:
    """The nice value of a framework with these labels. An invalid label counts as 0."""
    text = labels.get(NICE_LABEL)
    return 0 if text is None or nice_error(text) else int(text)


PREEMPTIBLE_LABEL = "mesos-actor/preemptible"
"""The framework's tasks yield for fair share, apart from as many as the value says."""


def min_tasks_of(labels: Mapping[str, str]) -> int | None:
    """How many tasks a preemptible framework keeps. None for any other framework, or an invalid label."""
    text = labels.get(PREEMPTIBLE_LABEL)
    if text is None or not re.fullmatch(r"[0-9]{1,9}", text):
        return None
    return int(text)
