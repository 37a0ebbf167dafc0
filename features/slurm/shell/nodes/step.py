"""Runs the tasks of one step on this node, with their input, output and signals."""

from __future__ import annotations

import contextlib
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

from .....protocol.environment import SANDBOX, VISIBLE_GPUS
from ... import hostlist
from ...allocation import IS_OF_THE_NODE, NODES, PACKED, Allocation, counts_text
from .. import sandbox

PLAN = "MESOS_ACTOR_SLURM_STEP"
"""The variable in which an exec session gets its part of a step."""
MAX_LINE_BYTES = 64 << 10
KILL_WAIT_S = 30
_IS_PER_TASK = re.compile(r"%\d*[tnN]").search


class Step(NamedTuple):
    """A step, and its part on one node."""

    number: int
    argv: list[str]
    directory: str
    env: dict[str, str]
    nodes: list[int]
    """The positions of its nodes in the job."""
    tasks: list[int]
    """How many tasks each of them runs."""
    gpus: list[list[int]]
    """For each of them, the positions of the step's GPUs among the job's; none: all."""
    gpus_per_task: int
    files: list[str]
    """The patterns of input, output and error; empty: that of `srun`."""
    appends: bool
    flags: list[str]
    """Some of `label`, `unbuffered`, `kill-on-bad-exit` and `pty`."""
    limit_s: int
    umask: int


def is_per_task(pattern: str) -> bool:
    """Whether a pattern names a file for each task or node. `srun` itself opens any other."""
    return _IS_PER_TASK(pattern) is not None


class Lines:
    """Passes a stream on in whole lines, so that those of several tasks do not mix."""

    def __init__(self, label: bytes = b"") -> None:
        self._label = label
        self._rest = b""

    def feed(self, data: bytes) -> bytes:
        """Return what may be written now. Empty `data` is the stream's end."""
        text = self._rest + data
        if data and len(text) < 2 * MAX_LINE_BYTES:
            end = text.rfind(b"\n") + 1
        else:
            end = len(text)

        whole = text[:end]
        self._rest = text[end:]
        if not self._label or not whole:
            return whole
        return b"".join(b"%b%b\n" % (self._label, line) for line in whole.removesuffix(b"\n").split(b"\n"))


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, also to a descriptor that does not block. Raises OSError."""
    while data:
        select.select([], [descriptor], [])
        data = data[os.write(descriptor, data) :]


def copy_input(count: int) -> list[int]:
    """Return `count` descriptors, each of which reads a copy of our standard input."""
    pipes = [os.pipe() for _ in range(count)]
    writers = [writer for _, writer in pipes]

    def copy() -> None:
        with contextlib.suppress(OSError):  # an input that cannot be read has ended
            while writers and (data := os.read(0, MAX_LINE_BYTES)):
                for writer in list(writers):
                    try:
                        write_all(writer, data)
                    except BrokenPipeError:
                        writers.remove(writer)
        for _, writer in pipes:
            os.close(writer)

    threading.Thread(target=copy, daemon=True).start()
    return [reader for reader, _ in pipes]


class _Tasks:
    """The processes of one step on this node."""

    def __init__(self, job: Allocation, step: Step) -> None:
        self.job = job
        self.step = step
        self.position = step.nodes.index(job.node)
        self.status = 0
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        #: The pipe from a task -> where its lines go.
        self.pipes: dict[int, tuple[int, Lines]] = {}
        self._files: dict[str, int] = {}
        self.is_terminated = False

    def _variables(self, rank: int, local_rank: int) -> dict[str, str]:
        job = self.job
        step = self.step
        total = sum(self.step.tasks)
        values: dict[str, object] = {"STEP_ID": step.number, "STEPID": step.number, "STEP_NUM_TASKS": total}
        values |= {"STEP_NODELIST": hostlist.compress(job.nodes[position].name for position in step.nodes)}
        values |= {"STEP_NUM_NODES": len(step.nodes), "STEP_TASKS_PER_NODE": counts_text(step.tasks)}
        values |= {
            "PROCID": rank,
            "LOCALID": local_rank,
            "NODEID": self.position,
            "CPUS_ON_NODE": job.nodes[job.node].cpus,
        }
        if "pty" not in step.flags:  # a shell's own steps go by the job
            values |= {"NTASKS": total, "NPROCS": total, "NNODES": len(step.nodes)}
            values |= {"TASKS_PER_NODE": counts_text(step.tasks)}

        env = step.env | {f"SLURM_{name}": str(value) for name, value in values.items()}
        gpus = step.gpus[self.position][local_rank * step.gpus_per_task :][: step.gpus_per_task or None]
        for name in (name for name in VISIBLE_GPUS if gpus and name in env):
            env[name] = ",".join(device for position, device in enumerate(env[name].split(",")) if position in gpus)
        return env | {"SLURMD_NODENAME": job.nodes[job.node].name, "PWD": step.directory}

    def _output(self, stream: int, rank: int, to_close: contextlib.ExitStack) -> int:
        """Return the descriptor that the task writes this stream to."""
        step = self.step
        target = stream
        total = sum(self.step.tasks)
        pattern = step.files[stream]
        if pattern:
            name = self.job.file_name(pattern, step.number, rank)
            target = self._files[name] = self._files.get(name) or sandbox.open_output(name, step.appends)
        if "label" not in step.flags and (pattern or total == 1 or "unbuffered" in step.flags):
            return target

        reader, writer = os.pipe()
        to_close.callback(os.close, writer)
        label = ""
        if "label" in step.flags:
            width = len(str(total - 1))
            label = f"{rank:{width}}: "
        self.pipes[reader] = target, Lines(label.encode())
        return writer

    def start(self) -> None:
        """Start all tasks. One that cannot be executed ends with the error's number, as in Slurm."""
        step = self.step
        first = sum(self.step.tasks[: self.position])
        count = self.step.tasks[self.position]
        program = shutil.which(step.argv[0], path=f"{step.env['PATH']}:.") or step.argv[0]
        if count > 1 and not step.files[0]:
            inputs = copy_input(count)
        else:
            inputs = [0] * count

        for rank, source in enumerate(inputs, first):
            with contextlib.ExitStack() as to_close:
                if step.files[0]:
                    source = os.open(self.job.file_name(step.files[0], step.number, rank), os.O_RDONLY)
                if source:
                    to_close.callback(os.close, source)
                out, err = (self._output(stream, rank, to_close) for stream in (1, 2))
                try:
                    process = subprocess.Popen(
                        step.argv,
                        executable=program,
                        env=self._variables(rank, rank - first),
                        stdin=source,
                        stdout=out,
                        stderr=err,
                        start_new_session="pty" not in step.flags,
                    )
                except OSError as error:
                    write_all(err, os.fsencode(f"slurmstepd: error: execve(): {step.argv[0]}: {error.strerror}\n"))
                    self._record_exit(rank, error.errno or 1)
                else:
                    self.running[rank] = process

    def signal(self, number: int) -> None:
        """Signal the tasks with their children. The node and `srun` both pass the job's SIGTERM on; it goes once."""
        if number == signal.SIGTERM and self.is_terminated:
            return

        self.is_terminated |= number == signal.SIGTERM
        for process in self.running.values():
            with contextlib.suppress(ProcessLookupError, PermissionError):
                if "pty" in self.step.flags:  # it has no process group of its own
                    os.kill(process.pid, number)
                else:
                    os.killpg(process.pid, number)

    def reap(self) -> None:
        """Note the tasks that have ended, and kill what they have left behind."""
        for rank, process in list(self.running.items()):
            if os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)  # while it is a zombie, the id is still its own
                self._record_exit(rank, self.running.pop(rank).wait())
        if self.status and "kill-on-bad-exit" in self.step.flags:
            self.signal(signal.SIGTERM)

    def _record_exit(self, rank: int, code: int) -> None:
        if code == 0:
            return

        if code > 0:
            self.status = max(self.status, code)
            how = f"Exited with exit code {code}"
        else:
            self.status = max(self.status, 128 - code)
            how = str(signal.strsignal(-code))

        self.copy_output(0)  # its last words come before our report
        print(f"srun: error: {self.job.nodes[self.job.node].name}: task {rank}: {how}", file=sys.stderr, flush=True)

    def copy_output(self, limit_s: float | None, others: Sequence[int] = ()) -> list[int]:
        """Wait for output or for `others`, and pass one piece of each pipe on. Returns the readable descriptors."""
        waiting = select.poll()
        for descriptor in (*self.pipes, *others):
            waiting.register(descriptor, select.POLLIN)

        timeout_ms = None
        if limit_s is not None:
            timeout_ms = max(0, limit_s) * 1_000
        ready = [descriptor for descriptor, _ in waiting.poll(timeout_ms)]

        for pipe in ready:
            if pipe not in self.pipes:
                continue
            target, lines = self.pipes[pipe]
            data = os.read(pipe, MAX_LINE_BYTES)
            write_all(target, lines.feed(data))
            if not data:
                del self.pipes[pipe]
                os.close(pipe)
        return ready


def _supervise(tasks: _Tasks, control: int, deadline_s: float | None, *, is_below_script: bool) -> None:
    """Pass output and signals on until all tasks have ended. At the deadline they get SIGTERM, and later SIGKILL."""
    not_forwarded: set[int] = {signal.SIGCHLD}
    if is_below_script:  # with `scancel --full`, we get these ourselves, after the script
        not_forwarded |= {sandbox.SHELL + sandbox.STEPS + number for number in sandbox.FORWARDED}
    if "pty" in tasks.step.flags:
        not_forwarded |= {signal.SIGINT, signal.SIGQUIT}  # the task gets these from its terminal

    while tasks.running:
        timeout_s = deadline_s and deadline_s - time.monotonic()
        if control in tasks.copy_output(timeout_s, [control]):
            for order in os.read(control, 256):
                if order == sandbox.STOPPING and is_below_script:
                    tasks.is_terminated = True  # they get the signal directly, and must not get it twice
                elif order not in not_forwarded:
                    tasks.signal(order % sandbox.STEPS)
            tasks.reap()

        if deadline_s and time.monotonic() >= deadline_s:
            tasks.signal(signal.SIGKILL if tasks.is_terminated else signal.SIGTERM)
            deadline_s = None
        if tasks.is_terminated and not deadline_s:
            deadline_s = time.monotonic() + KILL_WAIT_S


def run(job: Allocation, step: Step, *, is_below_script: bool) -> int:
    """Run this node's tasks of the step, and return the highest exit status. Raises OSError for their files."""
    os.chdir(step.directory)
    os.umask(step.umask)
    name = f"step-{step.number}-{os.getpid()}"
    control = sandbox.listen(name, (*sandbox.FORWARDED, signal.SIGCHLD))

    tasks = _Tasks(job, step)
    deadline_s = None
    if step.limit_s:
        deadline_s = time.monotonic() + step.limit_s

    try:
        tasks.start()
        _supervise(tasks, control, deadline_s, is_below_script=is_below_script)

        while tasks.copy_output(0):  # a daemon that a task has left may hold a pipe open
            pass
        for target, lines in tasks.pipes.values():
            write_all(target, lines.feed(b""))
        return tasks.status
    finally:
        tasks.signal(signal.SIGKILL)
        os.unlink(sandbox.path_of(name))


def main() -> int:
    """In an exec session: run the part of a step that `srun` has sent from another node."""
    step = Step(*sandbox.unpack(os.environ.pop(PLAN)))
    own = {name: value for name, value in os.environ.items() if IS_OF_THE_NODE(name) and name not in (NODES, PACKED)}
    interface = {name: value for name, value in os.environ.items() if name == "GLOO_SOCKET_IFNAME"}
    env = interface | step.env | own | {"PATH": sandbox.with_commands(step.env["PATH"], own[SANDBOX])}
    return run(Allocation.of(env), step._replace(env=env), is_below_script=False)
