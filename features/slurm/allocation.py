"""A running job as one of its nodes sees it: its variables, and the names of its files."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from itertools import groupby
from typing import NamedTuple

from ...protocol import environment
from ...protocol.ids import FrameworkId, id_number
from . import hostlist
from .request import NO_INDEX, Request

REQUEST, NODES, ARRAY_INDEX, PACKED = (f"MESOS_ACTOR_SLURM_{name}" for name in ("REQUEST", "NODES", "INDEX", "PACKED"))
"""The task's variables with the request; `[name, cpus]` of each node; the index, if that is not the instance's; and the
submitter's variables and arguments. They do not begin with SLURM, because Snakemake deletes those."""
CLUSTER_NAME = "mesos-actor"
IS_OF_THE_NODE = re.compile(r"MESOS_.*|.*_VISIBLE_DEVICES|ZE_AFFINITY_MASK|GPU_DEVICE_ORDINAL").fullmatch
"""Tests for the variables whose values are wrong on another host."""


class Node(NamedTuple):
    """One host of a job."""

    name: str
    cpus: int


class Allocation(NamedTuple):
    """One run of a job, or of a task of an array."""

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
        return cls(
            request,
            FrameworkId(env[environment.FRAMEWORK_ID]),
            int(env.get(ARRAY_INDEX, env[environment.INDEX])) if request.array else NO_INDEX,
            [Node(*one) for one in json.loads(env[NODES])],
            int(env.get(environment.GANG_RANK, 0)),
            int(env.get("MESOS_ACTOR_RESTART_COUNT", 0)),
        )

    @property
    def job_id(self) -> int:
        """The value of SLURM_JOB_ID."""
        return self.request.raw_id(id_number(self.framework_id), self.array_index)

    def variables(self) -> dict[str, str]:
        """Return Slurm's variables for the script. Old and new names are both set, because MPI libraries need both."""
        request = self.request
        own = self.nodes[self.node]
        names = hostlist.compress(one.name for one in self.nodes)
        found: dict[str, object] = {"JOB_ID": self.job_id, "JOBID": self.job_id, "JOB_NAME": request.name}
        found |= {"JOB_NODELIST": names, "NODELIST": names, "JOB_NUM_NODES": len(self.nodes), "NNODES": len(self.nodes)}
        found |= {"JOB_CPUS_PER_NODE": counts_text(one.cpus for one in self.nodes), "CPUS_ON_NODE": own.cpus}
        found |= {"SUBMIT_DIR": request.submit_dir, "SUBMIT_HOST": request.submit_host, "JOB_USER": request.user}
        found |= {"JOB_PARTITION": request.partition.partition(",")[0], "CLUSTER_NAME": CLUSTER_NAME}
        found |= {"PROCID": 0, "LOCALID": 0, "NODEID": self.node, "TASKS_PER_NODE": counts_text(request.layout)}
        if "SLURM_NTASKS" not in request.variables:  # then it says how many would fit, which `mpirun` starts
            per_task = int(request.variables.get("SLURM_CPUS_PER_TASK", 1))
            found["TASKS_PER_NODE"] = counts_text(one.cpus // per_task for one in self.nodes)
        if ranges := request.ranges():
            found |= {"ARRAY_JOB_ID": id_number(self.framework_id), "ARRAY_TASK_ID": self.array_index}
            found |= {"ARRAY_TASK_COUNT": sum(map(len, ranges)), "ARRAY_TASK_STEP": ranges[0].step}
            found |= {"ARRAY_TASK_MIN": ranges[0][0], "ARRAY_TASK_MAX": ranges[-1][-1]}
        found |= {"RESTART_COUNT": self.restarts} if self.restarts else {}
        named = {f"SLURM_{name}": str(value) for name, value in found.items()}
        return named | request.variables | {"SLURMD_NODENAME": own.name}

    def file_name(self, pattern: str, step: int | None = None, rank: int = 0) -> str:
        """Return the file that a pattern names for a task of a step on this node; without `step`, for the script."""
        values: dict[str, object] = {"j": self.job_id, "A": id_number(self.framework_id), "a": self.array_index}
        values |= {"J": self.job_id if step is None else f"{self.job_id}.{step}", "t": rank, "n": self.node}
        values |= {"s": "batch" if step is None else step, "N": self.nodes[self.node].name, "%": "%"}
        values |= {"x": self.request.name, "u": self.request.user}

        def value(found: re.Match[str]) -> str:
            one = values.get(found[2], found[0])
            return str(one).zfill(min(10, int(found[1] or 0)) if isinstance(one, int) else 0)

        return pattern.replace("\\", "") if "\\" in pattern else re.sub(r"%(\d{0,9})(.)", value, pattern)


def counts_text(counts: Iterable[int]) -> str:
    """Return a number for each node as Slurm writes it: `2(x3),1`."""
    runs = ((count, len(list(same))) for count, same in groupby(counts))
    return ",".join(f"{count}(x{nodes})" if nodes > 1 else str(count) for count, nodes in runs)
