"""A Slurm job as `sbatch` or `srun` has submitted it, and the ids that follow from it. Each job's task imports this;
keep it light.

A job's id is its framework's number. The tasks of an array have the numbers that follow, but the last has the array's.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from mesos_actor.protocol.environment import PYTHON
from mesos_actor.protocol.ids import FrameworkId, id_number

NODE_COMMAND = ("/bin/sh", "-c", f'exec "${PYTHON}" -E -P -m mesos_actor.slurm_node')
"""The command of a job's task on each node."""
PLAIN_COMMAND = (*NODE_COMMAND, "plain")
"""The command of a plain job's task. The shell's $0 tells an agent that it may start the script itself."""
LABEL = "slurm/request"
"""The label of the job's framework that holds its request, as JSON."""
MAX_ARRAY_TASKS = 100_000
"""The most tasks of a job array."""
NO_INDEX = 4_294_967_294
"""The index of a job that is no array: Slurm's NO_VAL."""
CONTINUES = "continues"
"""The key in `Request.noted` of the ids of a continuation's earlier jobs. A new field would change the stored tuple."""
WAITS = "Dependency"
"""Slurm's reason for a job that waits for a dependency."""
NEVER = "DependencyNeverSatisfied"
"""Slurm's reason for a job whose dependency can never be satisfied."""


class TaskDependency(NamedTuple):
    """A dependency on the start of the job `number`, or on tasks of that array. Without an index, on all of them."""

    kind: str
    number: int
    array_index: int | None = None
    delay_s: int = 0

    def __str__(self) -> str:
        text = f"{self.kind}:{self.number}"
        if self.array_index is not None:
            text += f"_{self.array_index}"
        if self.delay_s:
            text += f"+{self.delay_s // 60}"
        return text


class Component(NamedTuple):
    """One component of a heterogeneous Slurm job."""

    name: str
    node_count: int
    variables: dict[str, str]


class Request(NamedTuple):
    """A Slurm job as it was submitted. Whoever sees the job can read this, so it has no script, arguments or
    variables.
    """

    name: str
    user: str
    """The submitter's login name."""
    directory: str
    submit_dir: str
    submit_host: str
    submitted_s: int
    command: str
    partition: str
    layout: list[int]
    """The number of tasks on each node."""
    cpus: int
    """The CPUs of each node; `mem_mib` and `gpus` are for each node too. An exclusive job has at least these."""
    mem_mib: int
    gpus: int
    limit_s: int
    """The time limit; 0: none."""
    variables: dict[str, str]
    """The variables that are set only because an option was given, such as SLURM_NTASKS."""
    files: list[str]
    """The patterns of standard input, output and error."""
    array: list[list[int]] = []
    """The indexes, ascending, as `[first, last, step]`."""
    max_running: int = 0
    dependencies: list[tuple[str, int]] = []
    """`afterok`, `afternotok` or `afterany`, and a job's number."""
    needs_any: bool = False
    """Whether one dependency is enough."""
    ends_if_never: bool = False
    warning: tuple[int, bool] | None = None
    """The signal before the time limit, and whether it is for the script's shell instead of the steps."""
    may_requeue: bool = True
    is_held: bool = False
    begin_s: int = 0
    is_attended: bool = False
    """The job has no script, and lasts as long as the `srun` that made it."""
    account: str = ""
    comment: str = ""
    noted: dict[str, str] = {}
    """The options that are kept only for listings and filters, such as `wckey`; and CONTINUES."""
    tmp_mib: int = 0
    gres: dict[str, int] = {}
    """The generic resources of each node, other than GPUs."""
    nice: int = 0
    owner: str = ""
    """What `SlurmJobRow.user` will be, for the job's own variables. Nobody checks it."""
    task_dependencies: list[TaskDependency] = []
    mail_types: list[str] = []
    mail_user: str = ""
    components: list[Component] = []
    """The components of a heterogeneous job, in the order of their nodes."""
    is_allocation: bool = False
    """The job is that of `salloc`, and its script only waits."""

    @property
    def earlier_ids(self) -> list[FrameworkId]:
        """The jobs that this one continues, oldest first (reopening.py)."""
        return list(map(FrameworkId, self.noted.get(CONTINUES, "").split()))

    def number(self, framework_id: FrameworkId) -> int:
        """Slurm's id of the job, or of the array, that the framework runs."""
        return id_number(self.earlier_ids[0] if self.earlier_ids else framework_id)

    def component(self, number: int) -> tuple[Request, slice]:
        """Return a component as a job of its own, and which of the whole job's nodes it has."""
        name, node_count, variables = self.components[number]
        start = sum(count for _, count, _ in self.components[:number])
        nodes = slice(start, start + node_count)
        return self._replace(name=name, layout=self.layout[nodes], variables=variables, components=[]), nodes

    @property
    def is_batch(self) -> bool:
        """Whether the job is that of `sbatch`."""
        return not self.is_attended and not self.is_allocation

    @property
    def is_plain(self) -> bool:
        """Whether the script can run without a process of ours beside it. `--signal` needs one, to turn the agent's
        warning into the job's signal. So do steps that come from outside, to outlast the agent."""
        return len(self.layout) == 1 and self.warning is None and self.is_batch

    def encode(self) -> str:
        """Return JSON without `{{`, which would begin a variable of a job file."""
        return json.dumps(self._asdict(), separators=(",", ":")).replace("{{", "{\\u007b")

    @classmethod
    def decode(cls, text: str) -> Request:
        """The reverse of `encode`, without checks."""
        return cls(**{name: value for name, value in json.loads(text).items() if name in cls._fields})

    def ranges(self) -> list[range]:
        """The indexes of the array; none for another job."""
        return [range(first, last + 1, step) for first, last, step in self.array]

    def indexes(self) -> Sequence[int]:
        """The indexes of the array, ascending; NO_INDEX for another job."""
        ranges = self.ranges() or [range(NO_INDEX, NO_INDEX + 1)]
        if len(ranges) == 1:
            return ranges[0]  # the usual array needs no list, however large it is
        return [index for span in ranges for index in span]

    def raw_id(self, number: int, index: int) -> int:
        """The id that this task of the job `number` has for itself."""
        if not self.array:
            return number

        _, last_index, _ = self.array[-1]
        if index == last_index:
            return number

        earlier_tasks = sum(len(range(span.start, min(span.stop, index), span.step)) for span in self.ranges())
        return number + 1 + earlier_tasks

    def instance(self, index: int) -> tuple[str, int]:
        """The group and the instance of the batch that run the script for this index."""
        if not self.array:
            return "batch", 0
        if len(self.layout) == 1:
            return "array", index
        return f"array{index}", 0

    def row(self) -> dict[str, Sequence[int]]:
        """As `BatchSpec.row`. Each job on several nodes is a group, whose instances are the nodes."""
        if self.array and len(self.layout) == 1:
            return {"array": self.indexes()}
        return {self.instance(index)[0]: range(len(self.layout)) for index in self.indexes()}

    def dependency_reason(self, outcomes: Mapping[int, str]) -> str:
        """Return WAITS, NEVER, or an empty text if the job may start. `outcomes` has the jobs that have ended."""
        reasons = {_dependency_reason(kind, outcomes.get(number)) for kind, number in self.dependencies}

        # If one dependency is enough, the best of them decides; otherwise the worst.
        best_first = ("", WAITS, NEVER)
        if self.needs_any:
            return min(reasons, key=best_first.index, default="")
        return max(reasons, key=best_first.index, default="")


def _dependency_reason(kind: str, outcome: str | None) -> str:
    if outcome is None:
        return WAITS

    needs_success = kind == "afterok"
    has_succeeded = outcome == "finished"
    if kind == "afterany" or needs_success == has_succeeded:
        return ""
    return NEVER


def runs_of(indexes: Iterable[int]) -> list[list[int]]:
    """Return ascending indexes as `Request.array`. Only a list that is one run has a step above 1."""
    indexes = list(indexes)
    if len(indexes) > 2:
        first = indexes[0]
        last = indexes[-1]
        step = indexes[1] - first
        if indexes == list(range(first, last + 1, step)):
            return [[first, last, step]]

    runs: list[list[int]] = []
    for index in indexes:
        if runs and index == runs[-1][1] + 1:
            runs[-1][1] = index
        else:
            runs.append([index, index, 1])
    return runs


def array_text(runs: Iterable[Sequence[int]]) -> str:
    """Return runs as `--array` takes them."""
    items = []
    for first, last, step in runs:
        if first == last:
            items.append(str(first))
        elif step > 1:
            items.append(f"{first}-{last}:{step}")
        else:
            items.append(f"{first}-{last}")
    return ",".join(items)
