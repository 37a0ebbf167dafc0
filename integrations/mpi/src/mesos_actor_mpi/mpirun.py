"""The command `mesos-actor-mpirun`.

mpirun runs on this host, with invented node names. For each name it calls `remote_shell` with the command of a daemon.
When all commands are here, they start as one gang. The daemons connect to mpirun, and start the ranks.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import shlex
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from mesos_actor import CommandFailed, CommandHandle, Commands, CommandState, InvalidInput, MesosActorError
from mesos_actor_mpi import remote_shell

NAME = "mesos-actor-mpirun"
PASSED_ON = ("PATH", "LD_LIBRARY_PATH")
"""The variables that a daemon needs to find Open MPI. Others reach the ranks by mpirun's option -x."""
PROLOGUE = (
    'export HOME="${HOME:-$MESOS_SANDBOX}" TMPDIR="$MESOS_SANDBOX" '
    'OMPI_MCA_btl_vader_backing_directory="$MESOS_SANDBOX" OMPI_MCA_btl_sm_backing_directory="$MESOS_SANDBOX"; '
)
"""Keeps a daemon's files in its sandbox: a killed task leaves nothing behind, and two agents can share a host."""
MAX_COMMAND_BYTES = 1024 * 1024
WAIT_NOTE_S = 5
END_GRACE_S = 10
"""How long mpirun may take to end after a signal or a failed daemon, and the daemons after mpirun."""
ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main() -> int:
    """Run the command line. Returns mpirun's status, 128 plus the number of a signal that ended the run, or 1."""
    options = _parse(sys.argv[1:])
    try:
        return asyncio.run(_run(options))
    except KeyboardInterrupt:  # before mpirun has started
        return 128 + signal.SIGINT
    except MesosActorError as error:
        _note(str(error))
        return 1


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        NAME,
        usage="%(prog)s -n RANKS [OPTIONS] -- [MPIRUN_OPTIONS] PROGRAM [ARGUMENTS]",
        description="Run an Open MPI program on a mesos-actor cluster, with one task on each node.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("-n", "-np", dest="ranks", type=int, required=True, help="the number of ranks")
    add("--nodes", type=int, default=1, help="the number of hosts, which get equally many ranks (default: 1)")
    add("--cpus", type=float, default=1, help="CPUs for each rank (default: 1)")
    add("--mem-mb", type=float, default=512, help="memory in MiB for each rank (default: 512)")
    add("--gpus-per-node", type=int, default=0, help="GPUs for each node")
    add(
        "--constraint", action="append", default=[], help="what the agents must meet, such as rack==r1; may be repeated"
    )
    add("--role", default="*", help="the role that the resources count for")
    add("--priority", type=int, default=0, help="from -1000 to 1000")
    add("--name", default="mpi", help="the name of the framework and its tasks")
    add("--masters", help="HOST:PORT[,...]; by default as for the mesos-actor command")
    add("--key-dir", help="the directory of the client's key")
    add("--mpirun", default="mpirun", help="the path of Open MPI's mpirun")
    add("command", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    options.command = options.command[options.command[:1] == ["--"] :]
    if not options.command:
        parser.error("PROGRAM is missing")
    if not 0 < options.nodes <= options.ranks or options.ranks % options.nodes:
        parser.error(f"-n {options.ranks} is not a positive multiple of --nodes {options.nodes}; change one of them")
    return options


async def _run(options: argparse.Namespace) -> int:
    program = await _open_mpi(options.mpirun)
    commands = Commands(
        options.masters,
        name=options.name,
        listening="both",
        role=options.role,
        priority=options.priority,
        key_dir=options.key_dir,
    )
    async with commands:
        with tempfile.TemporaryDirectory(prefix="mpirun-") as directory:  # only this user can reach the socket in it
            return await Run(options, commands).run(program, Path(directory))


async def _open_mpi(name: str) -> str:
    """The path of mpirun. Raises InvalidInput if there is none, or if it is of another MPI."""
    if (path := shutil.which(name)) is None:
        raise InvalidInput(f"--mpirun: there is no program {name!r}; install Open MPI, or give the path of its mpirun")
    process = await asyncio.create_subprocess_exec(path, "--version", stdout=asyncio.subprocess.PIPE)
    version = (await process.communicate())[0].decode(errors="replace")
    if "Open MPI" not in version and "OpenRTE" not in version:
        raise InvalidInput(f"--mpirun: {path} is not of Open MPI; give the path of Open MPI's mpirun")
    return path


class Run:
    """One mpirun and its daemons."""

    def __init__(self, options: argparse.Namespace, commands: Commands) -> None:
        self._options = options
        self._commands = commands
        self._nodes = [f"mesos-actor-node{number}" for number in range(options.nodes)]
        #: The command of each node's daemon, and the connection of the remote shell that waits for its status.
        self._requests: asyncio.Queue[tuple[str, str, asyncio.StreamWriter]] = asyncio.Queue(options.nodes)
        #: The exit status, if the run was ended from outside of mpirun.
        self._aborted: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._has_task_failed = False

    async def run(self, program: str, directory: Path) -> int:
        """Run mpirun to its end, and return the exit status. Raises the errors of `Commands.start_gang`."""
        server = await asyncio.start_unix_server(self._on_request, directory / "socket", limit=MAX_COMMAND_BYTES)
        with contextlib.closing(server):
            for number in ENDING_SIGNALS:
                if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
                    asyncio.get_running_loop().add_signal_handler(number, self._abort, 128 + number)
            mpirun = await asyncio.create_subprocess_exec(program, *self._arguments(directory))
            daemons, ended = asyncio.create_task(self._run_daemons()), asyncio.create_task(mpirun.wait())
            daemons.add_done_callback(self._daemons_ended)
            await asyncio.wait((ended, self._aborted), return_when=asyncio.FIRST_COMPLETED)
            if self._aborted.done():
                await self._end(mpirun, ended)
            elif any(job.state is CommandState.RUNNING for job in self._commands.unfinished):
                await asyncio.wait((daemons,), timeout=END_GRACE_S)  # so that they end as FINISHED
            if daemons.done():
                daemons.result()
            daemons.cancel()
            if self._aborted.done():
                return self._aborted.result()
            # The mpirun of Open MPI 5 may exit with 0 after a daemon got SIGTERM.
            return _shell_status(ended.result()) or int(self._has_task_failed)

    def _daemons_ended(self, daemons: asyncio.Task[None]) -> None:
        if not daemons.cancelled() and daemons.exception() is not None:
            self._abort(1)

    def _abort(self, status: int) -> None:
        if not self._aborted.done():
            self._aborted.set_result(status)

    async def _end(self, mpirun: asyncio.subprocess.Process, ended: asyncio.Task[int]) -> None:
        # Ctrl-C has reached mpirun too, and after a second signal it may exit without ending the ranks. So the tasks
        # are killed in any case.
        self._commands.close(wait=False)
        for send in (mpirun.terminate, mpirun.kill):
            if not ended.done():
                with contextlib.suppress(ProcessLookupError):
                    send()
                await asyncio.wait((ended,), timeout=END_GRACE_S)

    def _arguments(self, directory: Path) -> list[str]:
        shell = directory / "shell"  # Open MPI splits this setting at spaces and colons, so it names a script
        words = [sys.executable, "-I", "-S", remote_shell.__file__, str(directory / "socket")]
        shell.write_text(f'exec {shlex.join(words)} "$@"\n')
        slots = self._options.ranks // self._options.nodes
        return [
            *("--mca", "plm_rsh_agent", f"/bin/sh {shell}"),  # the daemons get this setting too
            # Otherwise daemons would start each other, and mpirun would wait for some before it asks for the others.
            *("--mca", "plm_rsh_no_tree_spawn", "1", "--mca", "plm_rsh_num_concurrent", str(len(self._nodes))),
            # Otherwise a daemon forks into the background, and its task ends.
            "--leave-session-attached",
            # A task has a share of the CPUs, not certain cores: all jobs of a host would bind to the first ones.
            *(() if any(word.lstrip("-") == "bind-to" for word in self._options.command) else ("--bind-to", "none")),
            *("--host", ",".join(f"{node}:{slots}" for node in self._nodes), "-n", str(self._options.ranks)),
            *self._options.command,
        ]

    async def _on_request(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        node, command = json.loads(await reader.readline())
        if node in self._nodes:
            self._requests.put_nowait((node, command, writer))
        else:
            _note(f"mpirun asks for the host {node!r}; leave out its --host and --hostfile, and use --constraint")
            self._abort(1)
            writer.close()

    async def _run_daemons(self) -> None:
        options, slots = self._options, self._options.ranks // self._options.nodes
        requests = [await self._requests.get() for _ in self._nodes]
        jobs = self._commands.start_gang(
            [PROLOGUE + command for _, command, _ in requests],
            name=options.name,
            cpus=options.cpus * slots,
            mem_mb=options.mem_mb * slots,
            gpus=options.gpus_per_node,
            constraints=["hostname:UNIQUE", *options.constraint],
            # A task holds the cpus of several ranks, and each would start a thread for all of them.
            env={"OMP_NUM_THREADS": str(max(1, int(options.cpus)))}
            | {name: os.environ[name] for name in PASSED_ON if name in os.environ},
            on_output=lambda _stream, data: os.write(sys.stderr.fileno(), data),
        )
        reports = [self._report_end(job, writer) for job, (_, _, writer) in zip(jobs, requests, strict=True)]
        await asyncio.gather(self._report_start(jobs, is_version_5="prted" in requests[0][1]), *reports)

    async def _report_start(self, jobs: list[CommandHandle], is_version_5: bool) -> None:
        started = asyncio.gather(*(asyncio.wrap_future(job.started) for job in jobs))
        if not (await asyncio.wait((started,), timeout=WAIT_NOTE_S))[0]:
            cpus = self._options.cpus * self._options.ranks / len(jobs)
            _note(
                f"waiting for {len(jobs)} hosts with {cpus:g} free cpus each; see: mesos-actor why {self._options.name}"
            )
        with contextlib.suppress(CommandFailed):  # reported with the job's end
            if len({location.ip for location in await started}) < len(jobs) and is_version_5:
                _note("two agents have one address; Open MPI 5 needs another host name for each node, so try --nodes 1")

    async def _report_end(self, job: CommandHandle, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            result = await job
            if not result.ok and not self._aborted.done():
                self._has_task_failed = True
                where = f" on {job.location.hostname}" if job.location else ""
                _note(f"task {job.id}{where} is {result.state}: {result.message}")
                asyncio.get_running_loop().call_later(END_GRACE_S, self._abort, 1)  # mpirun's own status says more
            writer.write(bytes([_shell_status(result.returncode)]))


def _shell_status(returncode: int) -> int:
    return returncode if returncode >= 0 else 128 - returncode


def _note(text: str) -> None:
    print(f"{NAME}: {text}", file=sys.stderr, flush=True)
