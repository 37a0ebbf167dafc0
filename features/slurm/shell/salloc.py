"""Slurm's command `salloc`. Its job's script only waits, and the user's command runs on this host, where `srun` finds
the job by SLURM_JOB_ID.

No connection holds the job, so it lasts through outages as any other does.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.allocation import REQUEST, Allocation, Node
from mesos_actor.features.slurm.environment import without_enclosing_job
from mesos_actor.features.slurm.hosts import sum_over_roles
from mesos_actor.features.slurm.known_options.jobs import SALLOC
from mesos_actor.features.slurm.listing import RELEASED, JobId
from mesos_actor.features.slurm.options import BadOption, Options, parse_count
from mesos_actor.features.slurm.request import NO_INDEX
from mesos_actor.features.slurm.shell import cluster, inherited, sbatch
from mesos_actor.protocol.errors import MesosActorError, NotFound
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.loop_signals import loop_signals

OPTIONS = SALLOC
"""The options that `salloc` takes."""
SCRIPT = b"#!/bin/sh\nwhile :; do sleep 86400; done\n"
"""The script of an allocation's job, which only waits."""
TELL_AFTER_S = 1.0
"""How long `salloc` waits before it reports that its job is queued."""
IMMEDIATE_S = 3
"""The least that `--immediate` waits, since even a job that fits at once must first be started."""
END_S = 5.0
"""How long `salloc` waits for its job to end after releasing it."""
_STOPS = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGHUP)
_ONLY_ON_NODES = (
    "SLURM_PROCID",
    "SLURM_LOCALID",
    "SLURM_NODEID",
    "SLURM_CPUS_ON_NODE",
    "SLURM_GTIDS",
    "SLURMD_NODENAME",
)


class _Salloc:
    """One allocation. Creating it raises BadOption."""

    def __init__(self, components: list[Options], argv: list[str]) -> None:
        options = components[0]
        if argv and "no-shell" in options:
            raise BadOption("--no-shell runs no command; leave out one of them")

        self._components = components
        self._options = options
        self._argv = argv or [os.environ.get("SHELL") or "/bin/sh"]
        options.setdefault("job-name", "no-shell" if "no-shell" in options else "interactive")

        self._patience_s = None
        if "immediate" in options:
            self._patience_s = max(IMMEDIATE_S, parse_count(options["immediate"] or "1", "immediate", least=0))

        self._kill_signal = 0
        if "kill-command" in options:
            default = "HUP" if os.isatty(0) else "TERM"
            self._kill_signal = cluster.signal_number(options["kill-command"] or default)

    def _tell(self, text: str) -> None:
        if "quiet" not in self._options:
            with contextlib.suppress(OSError):  # the terminal has hung up, and the job must still be released
                print(f"salloc: {text}", file=sys.stderr, flush=True)

    async def run(self, client: Client) -> int:
        """Return the command's exit status. Raises MesosActorError, OSError."""
        first, *others = self._components
        components = [first | {"output": os.devnull}, *others]
        draft = await sbatch.draft_job(client, components, self._argv[0], "salloc")
        packed = inherited.passed({"export": "NONE", "chdir": "/"})
        framework_id = await sbatch.submit(client, draft, SCRIPT, packed)
        client.failover_timeout_s = cluster.connection(is_patient=True).failover_timeout_s

        with _cancelled_unless_completed(id_number(framework_id)):
            job = await self._await_grant(client, framework_id)
            self._tell(f"Granted job allocation {job.job_id}")
            self._tell(f"Nodes {hostlist.compress(node.name for node in job.nodes)} are ready for job")
            if "no-shell" in self._options:
                return 0

            code = await self._run_command(client, job)
            self._tell(f"Relinquishing job allocation {job.job_id}")
            with contextlib.suppress(NotFound):  # it has been revoked
                await client.request(Teardown(framework_id, new_id(), _outcome_of(code)))
            await client.wait_for(framework_id, "over", END_S)
        return code if code >= 0 else 128 - code

    async def _await_grant(self, client: Client, framework_id: FrameworkId) -> Allocation:
        number = id_number(framework_id)
        waiting = asyncio.ensure_future(_read_allocation(client, framework_id))
        with loop_signals(_STOPS, lambda _: waiting.cancel()):
            await asyncio.wait([waiting], timeout=self._patience_s or TELL_AFTER_S)
            if not waiting.done() and self._patience_s:
                waiting.cancel()
                raise MesosActorError("Unable to allocate resources: Requested nodes are busy")

            was_queued = not waiting.done()
            if was_queued:
                self._tell(f"Pending job allocation {number}")
                self._tell(f"job {number} queued and waiting for resources")
                await asyncio.wait([waiting])

        if waiting.cancelled():
            raise MesosActorError(f"Job allocation {number} has been revoked.")
        job = waiting.result()
        if was_queued:
            self._tell(f"job {number} has been allocated resources")
        return job

    async def _run_command(self, client: Client, job: Allocation) -> int:
        """Return its exit status, or its negative signal."""
        process = await asyncio.create_subprocess_exec(*self._argv, env=_environment(job), cwd=job.request.directory)

        def send_signal(number: int) -> None:
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(number)

        def pass_on(number: int) -> None:
            # The terminal sends the others to the command itself. An interactive shell ignores SIGTERM.
            if number in (signal.SIGTERM, signal.SIGHUP):
                send_signal(signal.SIGHUP if os.isatty(0) else number)

        async def watch_job() -> None:
            try:
                await sbatch.wait(client, job.framework_id)
            except MesosActorError as error:
                self._tell(f"warning: job {job.job_id} is no longer watched: {error}")
                return
            self._tell(f"Job allocation {job.job_id} has been revoked.")
            if self._kill_signal:
                send_signal(self._kill_signal)

        watching = asyncio.create_task(watch_job())
        with loop_signals(_STOPS, pass_on):
            code = await process.wait()
        watching.cancel()
        return code


@contextlib.contextmanager
def _cancelled_unless_completed(number: int) -> Iterator[None]:
    """Cancel the job if the block does not reach its end. Another process does that, so it also holds for SIGKILL."""
    script = 'read -r _ || exec "$0" -EP -m mesos_actor.slurm scancel "$1"'
    command = ["/bin/sh", "-c", script, sys.executable, str(number)]
    env = {name: value for name, value in os.environ.items() if not name.startswith("SCANCEL_")}
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=env, start_new_session=True) as guard:
        yield
        guard.communicate(b"\n")


async def _read_allocation(client: Client, framework_id: FrameworkId) -> Allocation:
    """Wait until the job runs on all its nodes. Raises NotFound if it ends first."""
    (job,) = await cluster.read_jobs(client, [JobId(id_number(framework_id))])
    tasks = await cluster.running_tasks(client, framework_id, job.entries[0].instances)
    nodes = [Node(task["hostname"], int(sum_over_roles(task["resources"], "cpus"))) for task in tasks]
    return Allocation(job.request, framework_id, NO_INDEX, nodes, node=0, restarts=0)


def _environment(job: Allocation) -> dict[str, str]:
    env = without_enclosing_job(os.environ)
    env.pop(REQUEST, None)
    return env | {name: value for name, value in job.variables().items() if name not in _ONLY_ON_NODES}


def _outcome_of(code: int) -> str:
    if code == 0:
        return "finished"
    if code < 0:
        return f"{CANCELLED}: salloc's command got signal {-code}"
    return f"{RELEASED}{code}"


def main(options: Options, words: list[str]) -> int:
    """Get an allocation, run a command or a shell, and release it."""
    components, argv = sbatch.split_components(OPTIONS, options, words)
    return cluster.connection().call(_Salloc(components, argv).run)
