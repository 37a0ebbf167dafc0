"""Where the tasks of a step run, within the nodes of its job."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import cycle, islice
from typing import NamedTuple

from ...protocol.errors import InvalidInput
from . import hostlist
from .allocation import Allocation
from .options import Options, count, gpus, node_counts


class StepShape(NamedTuple):
    """`tasks` has a number for each node of the step. If there are more `candidates`, any of them will do."""

    candidates: list[int]
    tasks: list[int]
    cpus_per_task: int
    gpus_per_task: int
    gpus_per_node: int
    """0, if also `gpus_per_task` is: the step sees all GPUs of the job."""


def spread(tasks: int, room: Sequence[int]) -> list[int]:
    """Return how many tasks each node gets: evenly within its room, and any surplus to the first nodes."""
    counts = [0] * len(room)
    while free := [at for at, most in enumerate(room) if counts[at] < most][: tasks - sum(counts)]:
        each = min((tasks - sum(counts)) // len(free), *(room[at] - counts[at] for at in free))
        for at in free:
            counts[at] += each
    for at in islice(cycle(range(len(room))), tasks - sum(counts)):
        counts[at] += 1
    return counts


def step_shape(job: Allocation, options: Options, env: Mapping[str, str]) -> StepShape:
    """Return the shape of a step with these options. Raises InvalidInput if the job is too small for it."""
    refusal = f"Unable to create step for job {job.job_id}"
    names = [one.name for one in job.nodes]
    chosen, excluded = (set(hostlist.expand(options.get(name, ""))) for name in ("nodelist", "exclude"))
    if missing := chosen.difference(names):
        raise InvalidInput(f"{refusal}: {min(missing)} is not one of its nodes, {hostlist.compress(names)}")
    candidates = [at for at, name in enumerate(names) if name in (chosen or names) and name not in excluded]
    (least, most) = node_counts(options)
    tasks = count(options, "ntasks")
    per_node = count(options, "ntasks-per-node")
    if max(least, 1) > len(candidates):
        raise InvalidInput(f"Only allocated {len(candidates)} nodes asked for {least or 1}")
    nodes = min(most or len(candidates), len(candidates), -(-tasks // (1 if least else per_node or 1)) or len(names))
    if not (tasks := tasks or nodes * per_node):
        asked = count({"ntasks": env["SLURM_NTASKS"]}, "ntasks") if "SLURM_NTASKS" in env else len(names)
        tasks = -(-asked * nodes // len(names))
    nodes = min(nodes, tasks)
    per_task = count(options, "cpus-per-task") or int(env.get("SRUN_CPUS_PER_TASK") or 0)
    room = [job.nodes[at].cpus // (per_task or 1) for at in candidates]
    room = room if nodes == len(candidates) else sorted(room, reverse=True)[:nodes]
    per_task_gpus = gpus(options, "gpus-per-task")[1] or gpus({"gpus": env.get("SLURM_GPUS_PER_TASK", "0")}, "gpus")[1]
    per_node_gpus = max(
        gpus(options, "gres")[1], gpus(options, "gpus-per-node")[1], -(-gpus(options, "gpus")[1] // nodes)
    )
    counts = spread(tasks, room)
    if (tasks > sum(room) or not all(room)) and "overcommit" not in options:
        raise InvalidInput(f"{refusal}: More processors requested than permitted")
    if max(per_node_gpus, per_task_gpus * max(counts)) > job.request.gpus:
        raise InvalidInput(f"{refusal}: it has {job.request.gpus} GPUs on each node; ask sbatch for more")
    per_task = per_task or int(job.request.variables.get("SLURM_CPUS_PER_TASK", 1))
    return StepShape(candidates, counts, per_task, per_task_gpus, per_node_gpus)
