"""`MesosActorProvider`: runs each of Parsl's blocks as one job of `mesos_actor.Commands`."""

import getpass
import os
import re
import shlex
import sys
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Unpack

from parsl.jobs.states import JobState, JobStatus
from parsl.launchers import SingleNodeLauncher
from parsl.launchers.base import Launcher
from parsl.providers.base import ExecutionProvider
from parsl.providers.errors import ScriptPathError
from parsl.utils import RepresentationMixin

import mesos_actor
from mesos_actor.features.commands.adapters import adapter_options
from mesos_actor.protocol.resources.text import milli_of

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
    """Runs each block as one task with `options`, the keys of a job file: by default 1 cpu, 1 GiB and your Unix user.

    `masters` and `key_dir` are those of `mesos_actor.Commands`, and the other arguments are as in Parsl's providers.
    `cores_per_node`, `mem_per_node` (GiB), `gpus_per_node` and `walltime` (HH:MM:SS) stand for `cpus`, `mem`, `gpus`
    and `time_limit`. Raises InvalidInput; errors of the connection and of a block's resource request are raised by
    `submit`.
    """

    def __init__(
        self,
        masters: str | None = None,
        *,
        cores_per_node: int | None = None,
        mem_per_node: float | None = None,
        gpus_per_node: int | None = None,
        init_blocks: int = 1,
        min_blocks: int = 0,
        max_blocks: int = 1,
        parallelism: float = 1,
        walltime: str | None = None,
        worker_init: str = "",
        launcher: Launcher | None = None,
        key_dir: str | Path | None = None,
        **options: Unpack[mesos_actor.JobOptions],
    ) -> None:
        if cores_per_node is not None and (not isinstance(cores_per_node, int) or cores_per_node < 1):
            raise mesos_actor.InvalidInput(f"cores_per_node: {cores_per_node!r} is no whole number from 1 on; give one")

        given = dict(options)
        for name, key, value in (
            ("cores_per_node", "cpus", cores_per_node),
            ("mem_per_node", "mem", None if mem_per_node is None else round(mem_per_node * 1024, 3)),
            ("gpus_per_node", "gpus", gpus_per_node),
            ("walltime", "time_limit", None if walltime is None else _seconds(walltime)),
        ):
            if value is not None and key in given:
                raise mesos_actor.InvalidInput(f"{name}: means the same as {key}; give only one of them")
            given.setdefault(key, value)
        defaults = mesos_actor.JobOptions(cpus=1, mem="1GiB", user=getpass.getuser(), failover_timeout=60)
        self.options = adapter_options(defaults, given, {"retries": "Parsl replaces blocks; see Config(retries=N)"})

        # RepresentationMixin prints the attribute of each argument's name.
        self.masters = masters
        self.cores_per_node = max(milli_of("cpus", self.options["cpus"]) // 1_000, 1)
        self.mem_per_node = milli_of("mem", self.options["mem"], sized=True) / 1_000 / 1024
        self.gpus_per_node = gpus_per_node
        self.init_blocks = init_blocks
        self.min_blocks = min_blocks
        self.max_blocks = max_blocks
        self.parallelism = parallelism
        self.walltime = walltime
        self.worker_init = worker_init
        self.launcher = launcher or SingleNodeLauncher(debug=False)
        self.key_dir = key_dir
        self.nodes_per_block = 1
        #: Set by Parsl: the directory for the blocks' output.
        self.script_dir = None
        #: Job id -> the job, and the path of its output files without their suffix.
        self.resources: dict[object, tuple[mesos_actor.CommandHandle, Path]] = {}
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
        """Queue a block and return its job id. Raises ScriptPathError, and the errors of `Commands`."""
        if self.script_dir is None:
            raise ScriptPathError("script_dir", "it is not set; Parsl sets it in parsl.load()")
        files = {"block.sh": os.fsencode(self._script(command, tasks_per_node, self.script_dir))}
        with self._lock:
            stem = Path(self.script_dir).absolute() / f"{job_name.replace('/', '-')}.{len(self.resources)}"
            if self._commands is None or self._commands.closed:
                self._commands = mesos_actor.Commands(
                    self.masters, name="parsl", listening="program", key_dir=self.key_dir, **self.options
                )
            try:
                job = self._commands.start(
                    'exec bash "$MESOS_SANDBOX/block.sh"',
                    name=job_name,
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
        ]
        if "workdir" not in self.options and "cwd" not in self.options:
            # Relative paths in apps mean the same as with Parsl's batch system providers, if the directory is shared.
            directory = shlex.quote(str(Path.cwd()))
            lines.append(f"cd {directory} 2>/dev/null || echo 'No shared directory: running in the sandbox' >&2")
        return "\n".join([*lines, self.worker_init, self.launcher(command, tasks_per_node, 1, script_dir)])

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


def _seconds(walltime: str) -> int:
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
