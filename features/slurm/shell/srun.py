"""`srun`. In a job it starts a step; elsewhere it makes a job, and runs itself in that through an exec session.

Steps share the job's CPUs and GPUs through locks on the bytes of one file, which the kernel frees however `srun` ends.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time

from ....protocol.errors import InvalidInput
from ..allocation import REQUEST, Allocation
from ..options import SRUN, BadOption, Options, limit_s, one_of
from ..steps import StepShape, step_shape
from . import inherited, sandbox
from . import step as local
from .step import PLAN, Step

OPTIONS = SRUN
LOOK_AGAIN_S = 0.05
_TURN = 0
_COUNTER = 1
_SLOTS = 1 << 16
"""The bytes that are locked to wait for resources, and to count steps. CPUs and GPUs have a block on each node."""


def _lock_some(locks: int, block: int, wanted: int, there: int) -> list[int] | None:
    """Lock `wanted` of a block's first `there` bytes and return their positions; or lock none, and return None."""
    start = _SLOTS * (1 + block)
    got = list[int]()
    for at in (at for at in range(there) if len(got) < wanted):
        with contextlib.suppress(BlockingIOError, PermissionError):
            fcntl.lockf(locks, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start + at)
            got.append(at)
    if len(got) < wanted:
        fcntl.lockf(locks, fcntl.LOCK_UN, _SLOTS, start)
    return got if len(got) == wanted else None


def _reserve(job: Allocation, shape: StepShape, locks: int | None) -> dict[int, list[int]]:
    """Wait until enough is free, and return the step's nodes with the positions of its GPUs there. Without `locks`,
    the step overlaps with others."""
    while True:
        found: dict[int, list[int]] = {}
        for node in (node for node in shape.candidates if len(found) < len(shape.tasks)):
            tasks = shape.tasks[len(found)]
            cpus = job.nodes[node].cpus
            gpus = max(shape.gpus_per_node, tasks * shape.gpus_per_task)
            if locks is None:
                found[node] = list(range(gpus))
            elif _lock_some(locks, 2 * node, min(cpus, tasks * shape.cpus_per_task), cpus) is None:
                continue
            elif (got := _lock_some(locks, 2 * node + 1, gpus, job.request.gpus)) is not None:
                found[node] = got
            else:
                fcntl.lockf(locks, fcntl.LOCK_UN, _SLOTS, _SLOTS * (1 + 2 * node))
        if locks is None or len(found) == len(shape.tasks):
            return found
        fcntl.lockf(locks, fcntl.LOCK_UN, 0, _SLOTS)
        time.sleep(LOOK_AGAIN_S)


def _begin(job: Allocation, shape: StepShape, overlaps: bool) -> tuple[int, dict[int, list[int]]]:
    """Return the step's number, and what `_reserve` returns. The resources are held until this process ends."""
    locks = os.open(sandbox.path_of("locks"), os.O_RDWR | os.O_CREAT, 0o600)
    if not overlaps:
        fcntl.lockf(locks, fcntl.LOCK_EX, 1, _TURN)  # only one of the waiting steps polls
    nodes = _reserve(job, shape, None if overlaps else locks)
    fcntl.lockf(locks, fcntl.LOCK_EX, 1, _COUNTER)
    number = int(os.pread(locks, 20, 0) or 0)
    os.pwrite(locks, b"%d" % (number + 1), 0)
    fcntl.lockf(locks, fcntl.LOCK_UN, 2, _TURN)
    return number, nodes


def _files(job: Allocation, options: Options, number: int, appends: bool) -> list[str]:
    """Return `Step.files`. A file that all tasks share becomes this process's own stream instead."""
    words = [options.get("input", ""), options.get("output", ""), options.get("error") or options.get("output", "")]
    if digits := [word for word in words if word.isdigit()]:
        raise BadOption(f"the task number {digits[0]} in place of a file is not supported; give all, none or a file")
    files = [{"none": os.devnull, "all": ""}.get(word.lower(), word) for word in words]
    opened = dict[str, int]()
    for stream, pattern in enumerate(files):
        if pattern and not local.is_per_task(pattern):
            name = job.file_name(pattern, number)
            files[stream] = ""
            if stream:
                opened[name] = opened.get(name) or sandbox.open_output(name, appends)
            os.dup2(opened[name] if stream else os.open(name, os.O_RDONLY), stream)
    return files


def run_step(options: Options, argv: list[str]) -> int:
    """Run a step in the job that this process belongs to, and return its exit status."""
    job = Allocation.of(os.environ)
    env = dict(os.environ)
    if "pty" in options:
        options = options | {"ntasks": "1", "nodes": "1", "overcommit": "", "overlap": ""}
    shape = step_shape(job, options, env)
    if "pty" in options:
        if job.node not in shape.candidates:
            raise InvalidInput("--pty works on this node only; use: mesos-actor exec -it TASK -- bash")
        shape = shape._replace(candidates=[job.node])
    number, nodes = _begin(job, shape, "overlap" in options or "SLURM_STEP_ID" in env)  # its parent holds the CPUs
    kept = {name: value for name, value in env.items() if name.startswith(("SLURM", "MESOS_")) or name == "PATH"}
    env = kept | inherited.exported(options, env)
    for option, name in (("cpus-per-task", "SLURM_CPUS_PER_TASK"), ("job-name", "SLURM_JOB_NAME")):
        env |= {name: options[option]} if option in options else {}
    appends = options.get("open-mode", job.request.variables.get("SLURM_OPEN_MODE")) == "append"
    flags = [name for name in ("label", "unbuffered", "kill-on-bad-exit", "pty") if options.get(name, "0") != "0"]
    step = Step(
        *(number, argv, inherited.working_directory(options), env, list(nodes), shape.tasks, list(nodes.values())),
        *(shape.gpus_per_task, _files(job, options, number, appends), appends, flags),
        *(limit_s(options.get("time", "0")), inherited.umask()),
    )
    if step.nodes == [job.node]:
        return local.run(job, step)
    from .sessions import run_on_nodes

    return run_on_nodes(job, step)


def enter() -> int:
    """In an exec session on a job's first node: run the step of an `srun` outside, and end the job if that made it."""
    from .node import enter_job

    options, argv, passed, ends_job = sandbox.unpack(os.environ.pop(PLAN))
    status = os.open(sandbox.fifo("status") if ends_job else os.devnull, os.O_WRONLY)
    os.write(status, b"%d " % os.getpid())
    env = enter_job(Allocation.of(os.environ), sandbox.unpack(passed))
    os.environ.clear()
    os.environ.update(env)
    os.write(status, b"%d" % (code := run_step(options, argv)))
    return code


def main(options: Options, argv: list[str]) -> int:
    """Run a command as a step."""
    if not argv:
        raise InvalidInput("No command given to execute.")
    one_of(options, "distribution", "block", "block:block")
    one_of(options, "open-mode", "truncate", "append")
    if options.get("mpi", "none") != "none":
        raise BadOption(f"--mpi={options['mpi']} is not supported; start MPI programs with mpirun in the job's script")
    own = str(Allocation.of(os.environ).job_id) if REQUEST in os.environ else ""
    wanted = options.get("jobid") or own or os.environ.get("SLURM_JOB_ID", "")
    if wanted and (late := sorted({"begin", "dependency", "hold", "signal"} & options.keys())):
        raise BadOption(f"--{late[0]} is not supported for a step; give it to sbatch")
    if own and wanted == own:
        return run_step(options, argv)
    from .sessions import run_from_outside

    return run_from_outside(options, argv, wanted)
