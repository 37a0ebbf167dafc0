"""`MesosActorProvider`: runs each of Parsl's blocks as one job of `mesos_actor.Commands`."""

from __future__ import annotations

import getpass
import os
import re
import shlex
import sys
import threading
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from parsl.jobs.states import JobState, JobStatus
from parsl.launchers import SingleNodeLauncher
from parsl.launchers.base import Launcher
from parsl.providers.base import ExecutionProvider
from parsl.providers.errors import ScriptPathError
from parsl.utils import RepresentationMixin

import mesos_actor

STATES = {
    mesos_actor.CommandState.PENDING: JobState.PENDING,
    mesos_actor.CommandState.STARTING: JobState.PENDING,
    mesos_actor.CommandState.RUNNING: JobState.RUNNING,
    mesos_actor.CommandState.FINISHED: JobState.COMPLETED,
    mesos_actor.CommandState.FAILED: JobState.FAILED,
    mesos_actor.CommandState.KILLED: JobState.CANCELLED,
    # Parsl gives up on an executor whose blocks have all FAILED. A block of a lost host should be replaced instead.
    mesos_actor.CommandState.LOST: JobState.CANCELLED,
}
SUFFIXES = {"stdout": "out", "stderr": "err"}


class MesosActorProvider(ExecutionProvider, RepresentationMixin):
    """Runs each block as one task with `cores_per_node` cpus, `mem_per_node` GiB and `gpus_per_node` GPUs.

    `init_blocks`, `min_blocks`, `max_blocks`, `parallelism`, `walltime` (HH:MM:SS; None: no limit), `worker_init` and
    `launcher` are as in Parsl's own providers. `user` is the blocks' Unix user, by default this program's. The other
    arguments are those of `mesos_actor.Commands` and its `start`. Raises InvalidInput; errors of the connection and of
    a block's request are raised by `submit`.
    """

    def __init__(
        self,
        masters: str | None = None,
        *,
        cores_per_node: int = 1,
        mem_per_node: float = 1.0,
        gpus_per_node: int = 0,
        init_blocks: int = 1,
        min_blocks: int = 0,
        max_blocks: int = 1,
        parallelism: float = 1,
        walltime: str | None = None,
        worker_init: str = "",
        launcher: Launcher | None = None,
        custom_resources: Mapping[str, float] | None = None,
        constraints: Sequence[str] = (),
        user: str | None = None,
        role: str = "*",
        priority: int = 0,
        failover_timeout_s: float = 60.0,
        key_dir: str | Path | None = None,
    ) -> None:
        if not isinstance(cores_per_node, int) or cores_per_node < 1:
            raise mesos_actor.InvalidInput(f"cores_per_node: {cores_per_node!r} is no whole number from 1 on; give one")
        self._time_limit_s = _seconds(walltime)
        # RepresentationMixin prints the attribute of each argument's name.
        self.masters = masters
        self.cores_per_node = cores_per_node
        self.mem_per_node = mem_per_node
        self.gpus_per_node = gpus_per_node
        self.init_blocks = init_blocks
        self.min_blocks = min_blocks
        self.max_blocks = max_blocks
        self.parallelism = parallelism
        self.walltime = walltime
        self.worker_init = worker_init
        self.launcher = launcher or SingleNodeLauncher(debug=False)
        self.custom_resources = custom_resources
        self.constraints = constraints
        self.user = user
        self.role = role
        self.priority = priority
        self.failover_timeout_s = failover_timeout_s
        self.key_dir = key_dir
        self.nodes_per_block = 1
        #: Set by Parsl: the directory for the blocks' output.
        self.script_dir = None
        #: Job id -> the job, and the path of its output files without their suffix.
        self.resources: dict[object, tuple[mesos_actor.CommandHandle, Path]] = {}
        self._mem_mb = mem_per_node * 1024
        self._commands: mesos_actor.Commands | None = None
        self._lock = threading.RLock()

    @property
    def label(self) -> str:
        return "mesos-actor"

    @property
    def status_polling_interval(self) -> int:
        """One second: `status` asks no master."""
        return 1

    def submit(self, command: str, tasks_per_node: int, job_name: str = "parsl.auto") -> str:
        """Queue a block and return its job id. Raises InvalidInput, ConfigError, SecurityError, ScriptPathError."""
        if self.script_dir is None:
            raise ScriptPathError("script_dir", "it is not set; Parsl sets it in parsl.load()")
        files = {"block.sh": os.fsencode(self._script(command, tasks_per_node, self.script_dir))}
        with self._lock:
            stem = Path(self.script_dir).absolute() / f"{job_name.replace('/', '-')}.{len(self.resources)}"
            if self._commands is None or self._commands.closed:
                self._commands = self._connect()
            try:
                job = self._commands.start(
                    ["bash", "block.sh"],
                    name=job_name,
                    cpus=self.cores_per_node or 1,
                    mem_mb=self._mem_mb,
                    gpus=self.gpus_per_node,
                    resources=self.custom_resources,
                    constraints=self.constraints,
                    user=getpass.getuser() if self.user is None else self.user,
                    time_limit_s=self._time_limit_s,
                    files=files,
                    on_output=partial(_append, stem),
                )
            finally:
                self._leave_if_idle()
            self.resources[job.id] = (job, stem)
        job.done.add_done_callback(lambda _: self._leave_if_idle())
        return job.id

    def _script(self, command: str, tasks_per_node: int, script_dir: str) -> str:
        # The workers' program, process_worker_pool.py, is found by PATH in the `bin` of this Python environment.
        lines = [
            f'export PATH={shlex.quote(str(Path(sys.executable).parent))}:"$PATH"',
            f"export PARSL_CORES={self.cores_per_node} PARSL_MEMORY_GB={self.mem_per_node}",
            # Relative paths in apps mean the same as with Parsl's batch system providers, if the directory is shared.
            f"cd {shlex.quote(str(Path.cwd()))} 2>/dev/null || echo 'No shared directory: running in the sandbox' >&2",
            self.worker_init,
            self.launcher(command, tasks_per_node, 1, script_dir),
        ]
        return "\n".join(lines)

    def _connect(self) -> mesos_actor.Commands:
        return mesos_actor.Commands(
            self.masters,
            name="parsl",
            listening="program",
            role=self.role,
            priority=self.priority,
            failover_timeout_s=self.failover_timeout_s,
            key_dir=self.key_dir,
        )

    def _leave_if_idle(self) -> None:
        """Parsl never closes a provider, so the framework ends with its last block."""
        with self._lock:
            if self._commands is not None and not self._commands.unfinished:
                self._commands.close(wait=False)

    def status(self, job_ids: Sequence[object]) -> list[JobStatus]:
        """Return each block's state. An ended block has the reason in `message`, which Parsl's errors show."""
        unknown = partial(JobStatus, JobState.UNKNOWN, "this provider has not submitted it")
        return [_status(*self.resources[job_id]) if job_id in self.resources else unknown() for job_id in job_ids]

    def cancel(self, job_ids: Sequence[object]) -> list[bool]:
        """Kill the blocks, without waiting. Returns False for an id that this provider has not submitted."""
        for job_id in job_ids:
            if job_id in self.resources:
                self.resources[job_id][0].kill()
        return [job_id in self.resources for job_id in job_ids]


def _seconds(walltime: str | None) -> int:
    if walltime is None:
        return 0
    match = re.fullmatch(r"(\d+):(\d\d):(\d\d)", walltime)
    seconds = int(match[1]) * 3600 + int(match[2]) * 60 + int(match[3]) if match else 0
    if not seconds:
        raise mesos_actor.InvalidInput(f"walltime: {walltime!r} is not a time; write HH:MM:SS, or None for no limit")
    return seconds


def _append(stem: Path, stream: str, data: bytes) -> None:
    with Path(f"{stem}.{SUFFIXES[stream]}").open("ab") as file:
        file.write(data)


def _status(job: mesos_actor.CommandHandle, stem: Path) -> JobStatus:
    if not job.done.done():
        # The state is terminal a moment before the result is there.
        return JobStatus(JobState.RUNNING if job.state.is_terminal else STATES[job.state])
    result = job.done.result()
    where = f" on {job.location.hostname}" if job.location else ""
    message = f"mesos-actor task {job.id}{where} is {result.state.lower()}: {result.message}"
    message += "; raise mem_per_node" if result.out_of_memory else ""
    is_timeout = result.reason is mesos_actor.Reason.MAX_COMPLETION_TIME_REACHED
    state = JobState.TIMEOUT if is_timeout else STATES[result.state]
    return JobStatus(state, message, result.exit_status, f"{stem}.out", f"{stem}.err")
