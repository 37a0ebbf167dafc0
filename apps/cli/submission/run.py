"""`mesos-actor run`: runs a batch in the foreground, shows its output and exits with its status."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from functools import partial
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Annotated

from msgspec.structs import asdict, replace

from ....actors.framework_parts.absence import expiry_text, leaving_text
from ....features.commands.instances import INTERRUPT, MAX_FOLLOWED, InstanceScheduler
from ....features.commands.reads import STREAMS
from ....features.commands.results import CommandResult, CommandState
from ....features.commands.runs import Attempt, Chunk, CommandRun
from ....features.jobs.batch.output_names import DISCARD, file_name
from ....features.jobs.shell.watchdog import Watchdog
from ....features.jobs.specs.fields import index_texts
from ....features.jobs.specs.jobs import BatchSpec, batch_spec
from ....protocol.durations import FAILOVER_TIMEOUT_S, rounded_up
from ....protocol.errors import InvalidInput, LocalError, Unavailable
from ....protocol.ids import FrameworkId, TaskId
from ....protocol.messages.values import OutputFile
from ....protocol.task_state import Reason
from ....runtime.connection import Connection
from ....runtime.logs import Log
from ....runtime.progress import Activity, activity
from ....runtime.session import run
from ...terminal.cells import duration
from ...terminal.parameters import Argument, Option
from ..exit_status import Exit, exit_of_task, signal_name
from ..options import SLOWEST_CLUSTER, FailoverTimeout
from ..output import dropped_text, note, truncated_text
from . import advice, own_variables
from .local_files import with_local_files
from .task_options import (
    TaskOptions,
    with_task_options,
    without_spec_location,
)
from .task_streams import SHOW_AGAIN_S, TaskInput, TaskOutput

if TYPE_CHECKING:
    from .output_files import Part
    from .task_terminal import TaskTerminal

NO_MASTER = "no-master"
"""Timer that aborts the run if no master registers the framework."""
NOTHING_FITS = "nothing-fits"
NOTHING_FITS_S = 3.0
"""If nothing has launched after this time, print a hint on how to find the cause."""
MAX_NAMED = 3
"""Tasks named in one line."""
MAX_RANGES = 50
"""Maximum index ranges in the hint on how to run the remaining instances."""
PROGRESS_S = 1.0
"""Interval between progress lines for a large run."""
SHOW = "show"
"""The timer that shows the progress bars of several tasks."""


def _tell(text: str) -> None:
    note(f"mesos-actor: {text}")


class Foreground(InstanceScheduler):
    """Shows the instances' output or saves it to files, and reports their progress to the user."""

    def __init__(self, spec: BatchSpec, timeout_s: float) -> None:
        super().__init__(spec, _tell)
        self.output = TaskOutput(several=self.count > 1)
        self.timeout_s = timeout_s
        #: Whether output was lost for a reason other than the user's output limit.
        self.output_lost = False
        #: Whether the run was aborted because no master registered it.
        self.unanswered = False
        #: The reason for the latest rejection by a master.
        self.refusal = ""
        #: Holds the progress line; after the first launch, only for several tasks whose output is shown.
        self.progress_line = contextlib.ExitStack()
        self._activity = Activity("")
        self._has_launched = False
        self._told_s = 0.0
        #: Output file -> the attempts that write it; empty after a write has failed.
        self._writers: dict[str, set[str]] = {}
        #: Output file -> its instance's failures when it was begun. Only a further failure begins it anew.
        self._begun: dict[str, int] = {}
        #: The files of --output-file that finished tasks have left.
        self.declared: list[Part] = []
        self._first_launch_s = 0.0
        if self.spec.stdout == self.spec.stderr not in ("", DISCARD):
            joined = OutputFile(("stdout", "stderr"), "/", name="", marker="", receipt="")
            self.group.command = replace(self.group.command, output_files=(joined,))

    def wait_because(self, why: str) -> None:
        """Tell the user why nothing starts, unless that was said."""
        self._waits.say(why)

    def on_start(self) -> None:
        self._activity = self.progress_line.enter_context(activity("waiting for a leading master"))
        self.set_timer(NO_MASTER, self.timeout_s)
        self.set_timer(SHOW, SHOW_AGAIN_S)
        super().on_start()

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.cancel_timer(NO_MASTER)
        if self.session:
            _tell("connected again")
        self._activity.text = "waiting for a host with room"
        self.set_timer(NOTHING_FITS, NOTHING_FITS_S)
        super().on_registered(framework_id)

    def on_error(self, reason: str, text: str) -> None:
        if self.framework_id:
            return
        if not self.refusal and reason != "unauthorized":  # that one is final
            _tell(f"{text}; trying again for up to {self.timeout_s:g} s (--timeout)")
        self.refusal = text
        self._activity.text = "waiting until the master accepts the run"

    def on_timer(self, name: str) -> None:
        if name == NO_MASTER:
            self.unanswered = True
            self.stop()
        elif name == SHOW:
            self.output.show_progress()
            if self._has_launched:
                self._activity.text, self._activity.fraction = self._progress()
            self.set_timer(SHOW, SHOW_AGAIN_S)
        elif name != NOTHING_FITS:
            super().on_timer(name)
        elif not self._has_launched and not self.abort and not self._waits.told:
            _tell(f"waiting for a host with room; see: mesos-actor why {self.framework_id}")

    def on_disconnected(self) -> None:
        told = "none of its tasks runs now" if self._has_launched else "nothing of this run was launched yet"
        if running := len(self._launched):
            told = "the task runs on" if running == 1 else f"{running} tasks run on"
        _tell(f"no contact with the cluster; {told}; trying for {rounded_up(self.failover_timeout_s)}")

    def on_state(self, index: int, state: CommandState, attempt: Attempt) -> None:
        super().on_state(index, state, attempt)
        task_id = attempt.location.task_id
        if state is CommandState.STARTING:
            if not self._has_launched:
                self._has_launched = True
                self._first_launch_s = self.now_s
            if self.count == 1 or not self.follows:
                self.progress_line.close()
            if self.follows:
                _tell(f"{task_id} on {attempt.location.hostname}")
        elif state is CommandState.RUNNING:
            for name in {self._file(index, task_id, stream) for stream in STREAMS} - {"", DISCARD}:
                if self._begun.get(name) != (failures := self._active[index].record.failures):
                    self._begun[name] = failures
                    self._writers[name] = {task_id}
                    self._save(name, b"", "wb")
                elif self._writers[name]:
                    self._writers[name].add(task_id)

    def _conclude(self, run: CommandRun, result: CommandResult) -> None:
        super()._conclude(run, result)
        if not self.follows and not self.abort and self.now_s - self._told_s >= PROGRESS_S:
            self._told_s = self.now_s
            _tell(self._progress()[0])
        if self.spec.output_files and result.ok and run.index is not None and run.attempt and run.attempt.status:
            from .output_files import declared_parts

            task = asdict(run.attempt.status) | {
                "framework_id": self.framework_id,
                "hostname": run.attempt.location.hostname,
                "updated_us": time.time() * 1e6,
            }
            values = self.spec.name_values(run.index, self.framework_id, task["task_id"])
            self.declared += declared_parts(task, self.spec.fetched_files(), values)

    def _progress(self) -> tuple[str, float]:
        """Return the counts with the time left at the speed so far, and the fraction that is done."""
        done = self.count - len(self.unfinished) + len(self.failed)
        queues = self.group.sizer
        text = f"{done} of {self.count} done, {len(self._launched) - (len(queues.queued) if queues else 0)} running"
        if 0 < done < self.count:
            # Tasks that run are taken for half done, or the first end of a wave would predict far too much.
            work = done + min(len(self._launched), self.count - done) / 2
            text += f", about {duration((self.now_s - self._first_launch_s) * (self.count - work) / work + 1)} left"
        return text, done / self.count

    def on_output(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        task_id = attempt.location.task_id
        if chunk.error and not (attempt.end is not None and attempt.end.state is CommandState.LOST):
            self.output_lost = True
            _tell(f"the rest of {task_id}'s {stream} cannot be read from its host: {chunk.error.partition(': ')[2]}")
        if chunk.skipped_bytes:
            self.output_lost = self.output_lost or not self.spec.output
            note(dropped_text(task_id, stream, chunk.skipped_bytes))
        if chunk.was_truncated:
            note(truncated_text(task_id, stream))
        if not (name := self._file(index, task_id, stream)):
            self.output.write(task_id, stream, chunk.data)
            if self.output.unread and not self.abort:
                self.post(INTERRUPT)
                self.abort = "cancelled: interrupted"
        elif task_id in self._writers.get(name, ()):
            self._save(name, chunk.data, "ab")

    def _file(self, index: int, task_id: TaskId, stream: str) -> str:
        """The file for a stream of a task; empty if the stream is shown."""
        return file_name(getattr(self.spec, stream), self.spec.name_values(index, self.framework_id, task_id))

    def _save(self, name: str, data: bytes, mode: str) -> None:
        """Write to an output file. An error is reported once, and the task continues."""
        try:
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            with Path(name).open(mode) as file:
                file.write(data)
        except OSError as error:
            self._writers[name] = set()
            self.output_lost = True
            _tell(f"{name}: {error.strerror}; the task's output is not saved there: mesos-actor logs")

    def exit_status(self) -> int:
        """Return the exit status of the ended run, and print one line if it ended abnormally."""
        if self.has_expired:
            _tell(expiry_text(self.failover_timeout_s, "--failover-timeout"))
            return Exit.AWAY
        if self.left:
            ran = ", ".join(f"{task.task_id} on {task.hostname}" for task in self.left[:MAX_NAMED])
            more = f" and {len(self.left) - MAX_NAMED} more" if len(self.left) > MAX_NAMED else ""
            _tell(
                f"interrupted while no master answers: {ran}{more} may run on; {leaving_text(self.left_for_s or 0)}; "
                f"to end it sooner: mesos-actor cancel {self.framework_id}"
            )
            return Exit.INTERRUPTED
        if self.interrupted:
            self._print_rerun_hint()
            _tell("interrupted; the tasks were ended")
            return Exit.INTERRUPTED
        if self.outcome == "finished":
            return Exit.OUTPUT_LOST if self.output_lost else Exit.DONE
        if not self.failed:
            _tell(self.outcome)
            return Exit.NO_STATUS
        index, task_id, result = self.failed[0]
        words = result.message
        if result.signal is not None and signal_name(result.signal) not in words:
            words += f" ({signal_name(result.signal)})"
        if self.spec.instances > 1 or result.reason is not Reason.COMMAND_FAILED or not result.exit_status:
            self._print_rerun_hint()
            _tell(f"{task_id}{self.spec.which(index)} {result.state}: {words}")
        if result.reason is Reason.MAX_COMPLETION_TIME_REACHED:
            return Exit.OUT_OF_TIME
        return exit_of_task(result.exit_status, result.signal)

    def _print_rerun_hint(self) -> None:
        """If only some instances finished, print how to run the rest."""
        ranges = index_texts(self.unfinished)
        if 0 < len(self.unfinished) < self.count and len(ranges) <= MAX_RANGES:
            left = f"{len(self.unfinished)} of {self.count} instances have not finished"
            _tell(f"{left}; to run only these, add: --indexes {','.join(ranges)}")


class Interactive(Foreground):
    """Runs one task whose terminal is connected to ours."""

    def __init__(self, spec: BatchSpec, cluster: Connection) -> None:
        super().__init__(spec, cluster.timeout_s)
        if self.count > 1 or self.spec.stdout:
            raise InvalidInput("-it connects this terminal to one task; leave out --instances, --each and --stdout")
        if not os.isatty(0):
            raise InvalidInput("-it: the standard input is not a terminal; leave out -t to pass it on")
        self._cluster = cluster
        self._terminals: dict[TaskId, TaskTerminal] = {}

    def on_state(self, index: int, state: CommandState, attempt: Attempt) -> None:
        super().on_state(index, state, attempt)
        if state is CommandState.RUNNING:
            self._terminal_of(attempt).attach(self._cluster, attempt.location)

    def on_output(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        if stream == "stdout":
            self._terminal_of(attempt).on_chunk(chunk)
            chunk = chunk._replace(data=b"")
        super().on_output(index, attempt, stream, chunk)

    def _terminal_of(self, attempt: Attempt) -> TaskTerminal:
        from .task_terminal import TaskTerminal

        if (task_id := attempt.location.task_id) not in self._terminals:
            for earlier in self._terminals.values():
                earlier.detach()
            self._terminals[task_id] = TaskTerminal(partial(self.output.write, task_id, "stdout"))
        return self._terminals[task_id]


def run_in_foreground(
    spec: BatchSpec, cluster: Connection, failover_timeout_s: float, is_typed: bool, labels: dict[str, str]
) -> int:
    """Run the batch, return the exit status: the task's own, or that of the first of several that failed."""
    batch = Interactive(spec, cluster) if is_typed else Foreground(spec, cluster.timeout_s)
    own_input = TaskInput()
    batch.labels = {**batch.labels, **labels}
    # Warnings about links and late replies are for operators; this user gets notes instead.
    log = Log(level="error")
    watchdog = Watchdog(cluster, log)
    batch.failover_timeout_s = failover_timeout_s
    batch.tell_id = watchdog.guard_framework
    if text := advice.obstacle(
        cluster, spec.role, [replace(batch.spec, secrets=(), secret_env={})]
    ):  # a launch names a missing one
        batch.wait_because(text)
    if batch.count > 1:
        if own_input.waits():
            _tell("the standard input is not read: with several instances that of each is empty")
    elif own_input.here and batch.spec.terminal:
        if not is_typed:
            _tell("the standard input is not read: give -i, or type with `mesos-actor attach -i TASK`")
    elif own_input.here:
        batch.feed(own_input.read, own_input.repeatable, own_input.typed)
        own_input.begin(batch.post)
    if not batch.follows and not (batch.spec.stdout and batch.spec.stderr):
        _tell(f"the output of more than {MAX_FOLLOWED} tasks stays with them: mesos-actor logs TASK")

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        try:
            batch.post(INTERRUPT)
        except LocalError:
            raise KeyboardInterrupt from None

    before = {number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM)}
    started = time.monotonic()
    try:
        run(batch, cluster.masters, key_dir=cluster.key_dir, insecure=cluster.insecure, log=log)
    finally:
        watchdog.close(is_work_left=batch.left_for_s is not None)
        for number, handler in before.items():
            signal.signal(number, handler)
        batch.progress_line.close()
        batch.output.finish()
    within = f"within {cluster.timeout_s:g} s"
    if batch.unanswered and batch.refusal:
        raise Unavailable(f"not taken {within}: {batch.refusal}")
    if batch.unanswered:
        raise Unavailable(f"no master answered {within}; see: mesos-actor status")
    if batch.declared and not batch.left:
        from .output_files import fetch_declared

        if batch.interrupted:  # the hint on how to run the rest leaves these instances out
            _tell("fetching the files of the finished instances; Ctrl-C leaves at once")
        batch.output_lost |= not cluster.call(lambda client: fetch_declared(client, batch.declared))
    if batch.failed and (text := advice.unsent_file(batch.spec, by_options=True)):
        _tell(text)
    if not batch.follows and not batch.has_expired:
        _tell(f"{batch.count} tasks in {time.monotonic() - started:.2f} s, {batch.outcome}")
    return Exit.SIGNAL + signal.SIGPIPE if batch.output.unread else batch.exit_status()


@with_task_options
def run_command(
    command: Annotated[
        list[str] | None,
        Argument(
            metavar="CMD…",
            help="What to run, after --, with its arguments. An --image may know it itself. In place of it - reads "
            "commands from standard input, one a line.",
        ),
    ] = None,
    *,
    given: TaskOptions,
    interactive: Annotated[
        bool, Option("--interactive", "-i", help="With -t: type into its terminal. Other input is always passed.")
    ] = False,
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Run a command on the cluster, with its input and output here, and end with its exit status.

    Ctrl-C ends the task, twice leaves at once. With several instances the status is that of the first that failed;
    a line names it. Past its --time-limit it is 124.

    \b
    Examples:
      mesos-actor run -- python3 -c 'print(6 * 7)'
      mesos-actor run -it --cpus 4 --mem 8GiB -- bash
      echo x | mesos-actor run -- cat
      mesos-actor run --cpus 0.5 --instances 10 --shell -- 'echo I am $MESOS_ACTOR_INDEX'
      mesos-actor run --uri part.sh --instances 100 --max-running 10 --max-failures 5 -- ./part.sh
      mesos-actor run --cwd "$PWD" --each -- gzip ::: "${files[@]}"
      mesos-actor run --image python:3.12 --volume /srv/data:/data:ro --network none -- python3 /data/count.py
      mesos-actor run --image nginx --network bridge --ports 1 --publish PORT0:80
    """
    batch = given(command or [])
    (group,) = batch["task"]
    if is_typed := interactive and given.keywords["terminal"]:
        group["env"] = {"TERM": os.environ.get("TERM", "xterm"), **group.get("env", {})}
    try:
        spec = batch_spec(batch := with_local_files(batch))
        spec.check_names()
    except InvalidInput as error:
        raise without_spec_location(error, batch, "run") from None
    advice.refuse_slurm_scripts(spec.task)
    batch, labels = own_variables.store(cluster, batch, own_variables.names_given(given))
    raise SystemExit(
        run_in_foreground(batch_spec(batch) if labels else spec, cluster, failover_timeout_s, is_typed, labels)
    )
