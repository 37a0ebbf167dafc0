"""`WorkerJob`: one dask worker as a job of `mesos_actor.Commands`."""

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

from distributed.deploy.spec import ProcessInterface

from mesos_actor import CommandHandle, Commands, MesosActorError
from mesos_actor_dask import worker_main

PROGRAM_FILE = "dask-worker.py"
CLOSE_GRACE_S = 3.0
"""How long a worker that the scheduler has removed may take to exit: before SIGTERM, and again before SIGKILL."""
STDERR_TAIL_BYTES = 2_000
STDERR_TIMEOUT_S = 5.0


class Owner(Protocol):
    """What a worker's job needs from its cluster."""

    commands: Commands
    worker_spec: dict[str, Any]
    """The workers that are wanted, by name."""

    def _on_refusal(self, error: Exception) -> None: ...

    async def _on_worker_end(self, worker: WorkerJob, exited_normally: bool, reason: str) -> None: ...

    async def _retire_surplus(self) -> None: ...


class WorkerJob(ProcessInterface):
    """The job of the worker `name`. `arguments` go to `distributed.Worker`, and `files` into its sandbox."""

    def __init__(
        self,
        scheduler: str,
        name: str,
        cluster: Owner,
        python: str,
        files: Mapping[str, bytes | str],
        **arguments: Any,
    ) -> None:
        super().__init__()
        self.name = name
        self.job: CommandHandle
        self.joined = False
        """Whether the worker has ever registered with the scheduler."""
        self._owner = cluster
        self._python = python
        self._files = files
        self._arguments = arguments | {"scheduler_ip": scheduler, "name": name}
        self._watch: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Queue the job, without waiting for resources."""
        files = {
            **self._files,
            PROGRAM_FILE: Path(worker_main.__file__).read_bytes(),
            worker_main.ARGUMENTS_FILE: json.dumps(self._arguments),
        }
        command = ["/bin/sh", "-c", f'exec "$0" "$MESOS_SANDBOX/{PROGRAM_FILE}"', self._python]
        try:
            self.job = self._owner.commands.start(command, name=self.name, files=files)
        except MesosActorError as error:
            self._owner._on_refusal(error)
        else:
            self._watch = asyncio.create_task(self._report_end())
        await super().start()

    async def _report_end(self) -> None:
        result = await self.job
        if self.name not in self._owner.worker_spec:
            return
        reason = f"{result.state.lower()}: {result.message}"
        if not self.joined and self.job.location is not None:
            reason += await self._stderr()
        await self._owner._on_worker_end(self, result.ok, reason)

    async def _stderr(self) -> str:
        output = self.job.output("stderr", follow=False)
        try:
            tail = await asyncio.wait_for(asyncio.to_thread(output.tail, STDERR_TAIL_BYTES), STDERR_TIMEOUT_S)
        except (MesosActorError, TimeoutError) as error:
            return f"; its stderr cannot be read: {error!r}"
        return f"; its stderr ends with:\n{tail.decode(errors='replace')}"

    async def close(self) -> None:
        """Retire the worker and end its job. The wait for that is bounded, because its agent may be unreachable."""
        await self._owner._retire_surplus()
        if self._watch is not None:
            if self.name not in self._owner.worker_spec:
                self._watch.cancel()  # it may be waiting to replace this worker
            done = [asyncio.wrap_future(self.job.done)]
            if self.joined:  # the scheduler has told it to exit
                await asyncio.wait(done, timeout=CLOSE_GRACE_S)
            self.job.kill(CLOSE_GRACE_S)
            await asyncio.wait(done, timeout=2 * CLOSE_GRACE_S)
        await super().close()
