"""The labels of a framework that the cluster interprets, with their types.

Any client can set any label to any text. So admission refuses a value of the wrong type, and later code gets numbers
only from `number_in`. An earlier release may have stored such a value: it counts as absent, and `status` names the job.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

PRIORITY_LABEL = "mesos-actor/priority"
"""The label with a framework's priority."""
NICE_LABEL = "mesos-actor/nice"
"""The label with a job's nice value. Among the waiting jobs of one user that have the same priority, the lower value
goes first. It never preempts.
"""
PREEMPTIBLE_LABEL = "mesos-actor/preemptible"
"""The label that lets a framework's tasks be preempted for fair share, except as many as its value says."""
MINIMUM_LABEL = "mesos-actor/min-instances"
"""The label with the number of ready instances that moves and preemptions must leave. Set for a stated minimum, and
with volumes.
"""

MAX_PRIORITY = 1_000
"""The highest priority. Priorities are from -MAX_PRIORITY to MAX_PRIORITY; the default is 0."""
MAX_NICE = 2_147_483_645
"""The highest nice value, as in Slurm. Values are from -MAX_NICE to MAX_NICE; the default is 0."""
MAX_COUNT = 999_999_999
"""The largest number of tasks or instances that a label can state."""


class WholeNumber(NamedTuple):
    """The type of a label that holds a number in decimal digits."""

    lowest: int
    highest: int

    def parse(self, text: str) -> int | None:
        """Return the number; None if `text` is anything else, or is out of range."""
        if re.fullmatch(r"-?[0-9]{1,10}", text) and self.lowest <= int(text) <= self.highest:
            return int(text)
        return None

    def error(self, value: object) -> str | None:
        """Why `value`, a number or a text, is not of this type; or None."""
        if self.parse(str(value)) is not None:
            return None
        return f"{str(value)[:40]!r} is not a whole number from {self.lowest} to {self.highest}"


NUMBERS = {
    PRIORITY_LABEL: WholeNumber(-MAX_PRIORITY, MAX_PRIORITY),
    NICE_LABEL: WholeNumber(-MAX_NICE, MAX_NICE),
    PREEMPTIBLE_LABEL: WholeNumber(0, MAX_COUNT),
    MINIMUM_LABEL: WholeNumber(0, MAX_COUNT),
}
"""The labels that hold numbers, each with its range."""
FLAGS = (
    "mesos-actor/every-host",
    "mesos-actor/handles-drains",
    "mesos-actor/joined-streams",
    "mesos-actor/revocable",
    "mesos-actor/stable-identities",
    "mesos-actor/workers",
    "passed-variables-kept",
)
"""The labels of which only the presence counts."""
NAMES = (
    "mesos-actor/again",
    "mesos-actor/commit",
    "mesos-actor/cron",
    "mesos-actor/executors",
    "mesos-actor/file",
    "mesos-actor/folder",
    "mesos-actor/kind",
    "mesos-actor/parent",
    "mesos-actor/request",
    "mesos-actor/run",
    "mesos-actor/scheduled",
    "mesos-actor/started-by",
    "mesos-actor/workdirs",
    "passed-shell",
    "passed-variables",
    "passed-variables-secret",
    "slurm/mail",
    "variables-left-at-home",
)
"""The labels whose values are only compared, looked up or shown, so that every text is valid."""
DOCUMENTS = ("mesos-actor/notify", "mesos-actor/output", "mesos-actor/stands-for", "slurm/options", "slurm/request")
"""The labels whose values have a format that a feature defines. Their readers must expect any text."""
OF_TASKS = ("mesos-actor/checkpoint-from", "mesos-actor/exclusive", "mesos-actor/may-requeue")
"""The labels of a task. Their values are at most shown."""


def number_in(labels: Mapping[str, str], name: str) -> int | None:
    """Return the value of the label `name`, a key of NUMBERS; None if the label is absent or invalid."""
    text = labels.get(name)
    return None if text is None else NUMBERS[name].parse(text)


def labels_error(labels: Mapping[str, str], stored: Mapping[str, str] | None = None) -> str | None:
    """Name the first label whose value has the wrong type, or return None. A value that is already `stored` passes,
    because its job must be able to go on."""
    for name, kind in NUMBERS.items():
        is_new = name in labels and (stored is None or stored.get(name) != labels[name])
        if is_new and (problem := kind.error(labels[name])):
            return f"{name}: {problem}"
    return None
