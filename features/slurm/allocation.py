"""A running Slurm job as one of its nodes sees it: its variables, and the names of its files."""

import json
import re
from collections.abc import Iterable, Mapping
from itertools import groupby
from typing import NamedTuple

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.request import NO_INDEX, Request
from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import FrameworkId

# The variables of a job's task. They do not begin with SLURM, because Snakemake deletes those.
REQUEST = "MESOS_ACTOR_SLURM_REQUEST"
"""The variable that holds the job's `Request`, as JSON."""
NODES = "MESOS_ACTOR_SLURM_NODES"
"""The variable that holds `[name, cpus]` of each node, as JSON."""
ARRAY_INDEX = "MESOS_ACTOR_SLURM_INDEX"
"""The variable that holds the index in the array, if that is not the instance's."""
TIME_LIMIT = "MESOS_ACTOR_SLURM_LIMIT"
"""The variable that holds the time limit at the launch, in seconds. The request has the one that was submitted."""
PACKED = "MESOS_ACTOR_SLURM_PACKED"
"""The variable that holds the submitter's variables and arguments, packed."""

MAX_PADDED_DIGITS = 10
"""Slurm pads a number in a file's name, as in `%4j`, to no more than this."""
CLUSTER_NAME = "mesos-actor"
"""The cluster's name in Slurm's variables and listings."""
IS_OF_THE_NODE = re.compile(
    rf"(?!{environment.LIBPMIX})MESOS_.*|.*_VISIBLE_DEVICES|ZE_AFFINITY_MASK|GPU_DEVICE_ORDINAL"
    f"|{environment.OF_AN_MPI_RANK}"
).fullmatch
"""Tests for the variables whose values are wrong on another host."""
_IS_OF_A_COMPONENT = re.compile(r"SLURM_(JOB_.*|.*_PER_.*|NTASKS|NPROCS|GPUS)").fullmatch


class Node(NamedTuple):
    """One host of a running Slurm job, with its CPUs."""

    name: str
    cpus: int


class Allocation(NamedTuple):
    """One run of a Slurm job, or of a task of an array, with the nodes that it has got."""

    request: Request
    framework_id: FrameworkId
    array_index: int
    nodes: list[Node]
    node: int
    """The position of this node."""
    restarts: int

    @classmethod
    def of(cls, env: Mapping[str, str]) -> Allocation:
        """Read the variables of the job's task."""
        request = Request.decode(env[REQUEST])
        array_index = NO_INDEX
        if request.array:
            array_index = int(env.get(ARRAY_INDEX, env[environment.INDEX]))

        return cls(
            request=request,
            framework_id=FrameworkId(env[environment.FRAMEWORK_ID]),
            array_index=array_index,
            nodes=[Node(name, cpus) for name, cpus in json.loads(env[NODES])],
            node=int(env.get(environment.GANG_RANK, 0)),
            restarts=int(env.get("MESOS_ACTOR_RESTART_COUNT", 0)),
        )

    @property
    def job_id(self) -> int:
        """The value of SLURM_JOB_ID."""
        return self.request.raw_id(self.request.number(self.framework_id), self.array_index)

    def variables(self) -> dict[str, str]:
        """Return Slurm's variables for the script. Old and new names are both set, because MPI libraries need both."""
        request = self.request
        if request.components:
            return self._heterogeneous_variables()

        this_node = self.nodes[self.node]
        node_list = hostlist.compress(node.name for node in self.nodes)
        values: dict[str, object] = {
            "SLURM_JOB_ID": self.job_id,
            "SLURM_JOBID": self.job_id,
            "SLURM_JOB_NAME": request.name,
            "SLURM_JOB_NODELIST": node_list,
            "SLURM_NODELIST": node_list,
            "SLURM_JOB_NUM_NODES": len(self.nodes),
            "SLURM_NNODES": len(self.nodes),
            "SLURM_JOB_CPUS_PER_NODE": counts_text(node.cpus for node in self.nodes),
            "SLURM_CPUS_ON_NODE": this_node.cpus,
            "SLURM_SUBMIT_DIR": request.submit_dir,
            "SLURM_SUBMIT_HOST": request.submit_host,
            "SLURM_JOB_USER": request.owner or request.user,
            "SLURM_JOB_PARTITION": request.partition.partition(",")[0],
            "SLURM_CLUSTER_NAME": CLUSTER_NAME,
            "SLURM_GTIDS": 0,
            "SLURM_PROCID": 0,
            "SLURM_LOCALID": 0,
            "SLURM_NODEID": self.node,
            "SLURM_TASKS_PER_NODE": counts_text(self._tasks_per_node()),
        }
        if request.array:
            values.update(self._array_variables())
        if request.account:
            values["SLURM_JOB_ACCOUNT"] = request.account
        if self.restarts:
            values["SLURM_RESTART_COUNT"] = self.restarts
        values.update(request.variables)
        values["SLURMD_NODENAME"] = this_node.name

        return {name: str(value) for name, value in values.items()}

    def component(self, number: int) -> Allocation:
        """Return a component of a heterogeneous job as a job of its own, seen from its first node."""
        request, nodes = self.request.component(number)
        return self._replace(request=request, nodes=self.nodes[nodes], node=0)

    def _heterogeneous_variables(self) -> dict[str, str]:
        """The usual names describe the first component."""
        variables = self.component(0).variables()
        variables["SLURM_HET_SIZE"] = str(len(self.request.components))
        for number in range(len(self.request.components)):
            own = self.component(number).variables()
            variables |= {f"{name}_HET_GROUP_{number}": own[name] for name in own if _IS_OF_A_COMPONENT(name)}
        return variables

    def _tasks_per_node(self) -> list[int]:
        if "SLURM_NTASKS" in self.request.variables:
            return self.request.layout

        # Without a number of tasks Slurm reports how many would fit, and `mpirun` starts that many.
        cpus_per_task = int(self.request.variables.get("SLURM_CPUS_PER_TASK", 1))
        return [node.cpus // cpus_per_task for node in self.nodes]

    def _array_variables(self) -> dict[str, int]:
        ranges = self.request.ranges()
        return {
            "SLURM_ARRAY_JOB_ID": self.request.number(self.framework_id),
            "SLURM_ARRAY_TASK_ID": self.array_index,
            "SLURM_ARRAY_TASK_COUNT": sum(map(len, ranges)),
            "SLURM_ARRAY_TASK_STEP": ranges[0].step,
            "SLURM_ARRAY_TASK_MIN": ranges[0][0],
            "SLURM_ARRAY_TASK_MAX": ranges[-1][-1],
        }

    def file_name(self, pattern: str, step: int | None = None, rank: int = 0) -> str:
        """Return the file that a pattern names for a task of a step on this node; without `step`, for the script."""
        # In Slurm, a backslash anywhere turns all replacements off.
        if "\\" in pattern:
            return pattern.replace("\\", "")

        values: dict[str, int | str] = {
            "%": "%",
            "A": self.request.number(self.framework_id),
            "a": self.array_index,
            "J": self.job_id,
            "j": self.job_id,
            "N": self.nodes[self.node].name,
            "n": self.node,
            "s": "batch",
            "t": rank,
            "u": self.request.user,
            "x": self.request.name,
        }
        if step is not None:
            values["J"] = f"{self.job_id}.{step}"
            values["s"] = step

        def substitute(match: re.Match[str]) -> str:
            width, letter = match.groups()
            value = values.get(letter, match[0])
            if isinstance(value, str):
                return value
            return str(value).zfill(min(MAX_PADDED_DIGITS, int(width or 0)))

        return re.sub(r"%(\d{0,9})(.)", substitute, pattern)


def counts_text(counts: Iterable[int]) -> str:
    """Return a number for each node as Slurm writes it: `2(x3),1`."""
    items = []
    for count, run in groupby(counts):
        repeats = len(list(run))
        if repeats > 1:
            items.append(f"{count}(x{repeats})")
        else:
            items.append(str(count))
    return ",".join(items)
