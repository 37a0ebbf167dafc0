"""The schedulers of `mesos-actor run`, which show a batch's output and progress while it runs."""

import contextlib
import json
import os
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.actors.file_cursor import dropped_text, truncated_text
from mesos_actor.actors.framework_parts.absence import expiry_text, leaving_text
from mesos_actor.apps.cli.exit_status import Exit, exit_of_task, signal_name
from mesos_actor.apps.cli.output import note
from mesos_actor.apps.cli.submission.task_streams import (
    SHOW_AGAIN_S,
    TaskOutput,
    are_outputs_joined,
    is_output_collected,
)
from mesos_actor.apps.terminal.cells import duration
from mesos_actor.features.commands.instances import INTERRUPT, FailedInstance, InstanceScheduler
from mesos_actor.features.commands.results import CommandLocation, CommandState
from mesos_actor.features.commands.runs import Attempt, Chunk
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.output_names import DISCARD, earlier_name, file_name
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.specs.fields import index_texts
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.containers import STREAMS
from mesos_actor.protocol.messages.values import OutputFile, OutputLimit, Status
from mesos_actor.protocol.task_state import Notice, Reason
from mesos_actor.protocol.validation.output_limit import MAX_FILE_BYTES
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import Activity, activity
lazy from mesos_actor.apps.cli.submission.task_terminal import TaskTerminal
lazy from mesos_actor.apps.cli.views.queue_view import queue_text
lazy from mesos_actor.features.job_client.shell.outputs.fetching import AttemptOutput, declared_parts
lazy from mesos_actor.protocol.messages.questions import QueryResult
lazy from mesos_actor.protocol.rows.queue import QueueRow
lazy from mesos_actor.protocol.rows.tasks import LocatedTask
lazy from mesos_actor.protocol.suggestions import command

NO_MASTER = "no-master"
"""Timer that aborts the run if no master registers the framework."""
NOTHING_FITS = "nothing-fits"
"""The timer for the hint that nothing has launched."""
NOTHING_FITS_S = 3.0
"""The time without a launch after which `run` prints a hint on how to find the cause."""
QUEUE = "queue"
"""The name of the timer and of the query for the job's place in the queue."""
QUEUE_AGAIN_S = 30.0
"""The interval of the queries for the job's place in the queue."""
MAX_NAMED = 3
"""The most tasks that one line names."""
MAX_RANGES = 50
"""Maximum index ranges in the hint on how to run the remaining instances."""
PROGRESS_S = 1.0
"""Interval between progress lines for a large run."""
SHOW = "show"
"""The timer that shows the progress bars of several tasks."""
FLUSH = "flush"
"""The timer that writes to a full pipe again."""
FLUSH_S = 0.005
"""The time that other events get before a full pipe is written to again."""
LAST_WORDS_S = 5.0
"""How long an interrupted task's output is still shown after the task has ended."""


def tell(text: str) -> None:
    note(f"mesos-actor: {text}")


class _SavedFile:
    """What one attempt writes to a file of --stdout or --stderr."""

    def __init__(self, name: str) -> None:
        self.path = Path(name)
        #: Whether it cannot be set aside for the next attempt, like `/dev/stdout` and `>(gzip)`.
        self.is_pipe = False
        self.is_broken = False
        #: A named pipe stays open until we exit. Its reader would take a close for the end, and a new open may block.
        self.descriptor: int | None = None

    def begin(self, earlier: _SavedFile | None, receipt: str) -> None:
        """Empty the file. The `earlier` attempt, whose output may still arrive, moves to another. Raises OSError."""
        if earlier is not None and earlier.is_pipe:
            self.is_pipe = True
            self.descriptor = earlier.descriptor
            return
        if earlier is not None:
            earlier.path = self.path.with_name(earlier_name(self.path.name, receipt))
            if self.path.is_file() and self.path.stat().st_size:
                self.path.replace(earlier.path)
                self.path.touch(earlier.path.stat().st_mode & 0o777)
            else:
                earlier.path.unlink(missing_ok=True)  # another run has left it

        self.path.parent.mkdir(parents=True, exist_ok=True)
        if self.path.is_fifo():
            self.descriptor = os.open(self.path, os.O_WRONLY)
        else:
            self.path.write_bytes(b"")
        self.is_pipe = self.path.is_symlink() or not self.path.is_file()


class Foreground(InstanceScheduler):
    """The scheduler of `mesos-actor run`, which shows the instances' output or saves it to files, and reports their
    progress.
    """

    times_first_contact = True

    def __init__(self, spec: BatchSpec, timeout_s: float) -> None:
        super().__init__(spec, tell)
        self.output = TaskOutput(several=self.count > 1)
        self._is_collected = is_output_collected()
        self.timeout_s = timeout_s
        #: Whether output was lost for a reason other than the user's output limit.
        self.output_lost = False
        #: Whether the run was aborted because no master registered it.
        self.unanswered = False
        #: The reason for the latest rejection by a master.
        self.refusal = ""
        #: The memory of a task if that is only the default, and the user has not been told so yet; otherwise 0.
        self.default_mem_mib = 0
        #: Holds the progress line; after the first launch, only for several tasks whose output is shown.
        self.progress_line = contextlib.ExitStack()
        self._activity = Activity("")
        self._has_launched = False
        #: Whether the run subscribes anew only to tell the master its new priority, which is no loss of contact.
        self._is_resubscribing = False
        self._told_s = 0.0
        self._told_reason = ""
        #: For each instance whose output is not complete: its files by name and task, and its tasks that were shown.
        self._files: dict[int, dict[str, dict[TaskId, _SavedFile]]] = {}
        self._shown_tasks: dict[int, list[TaskId]] = {}
        #: The files of --output-file that the instances' last attempts have left.
        self.declared: list[AttemptOutput] = []
        self._first_launch_s = 0.0
        self._last_words_end_s = 0.0
        if self._has_one_output():
            joined = OutputFile(("stdout", "stderr"), "/", name="", marker="", receipt="")
            self.group.command = replace(self.group.command, output_files=(joined,))
        if not (self.task_spec.output or self.task_spec.terminal):
            self.group.command = replace(self.group.command, output=self._output_limit())

    def _has_one_output(self) -> bool:
        """Whether both streams end in one place. The task then gets one file for both, which keeps their order."""
        name = self.task_spec.stdout
        if name != self.task_spec.stderr or name == DISCARD:
            return False
        return bool(name) or are_outputs_joined()

    def _output_limit(self) -> OutputLimit:
        """Return the limit under which no wanted output is lost. A task can wait for us, as at a pipe, only if we read
        both streams while it runs."""
        spec = self.task_spec
        if spec.stdout == DISCARD and spec.stderr in ("", DISCARD):  # no result is wanted, and the rest may be endless
            return OutputLimit()
        if self.follows and DISCARD not in (spec.stdout, spec.stderr):
            return OutputLimit(is_attached=True)
        return OutputLimit(file_bytes=MAX_FILE_BYTES)

    def wait_because(self, why: str) -> None:
        """Tell the user why nothing starts, unless that was said."""
        self._waits.say(why)

    def suggest_less_memory(self) -> None:
        """Say once that the memory is only the default."""
        if self.default_mem_mib:
            asked = f"the task asks for {self.default_mem_mib:,} MiB of memory, the default for its cpus"
            tell(f"{asked}; if it needs less, it may start sooner with --mem")
            self.default_mem_mib = 0

    def on_start(self) -> None:
        self._activity = self.progress_line.enter_context(activity("waiting for a leading master"))
        self.set_timer(NO_MASTER, self.timeout_s)
        self.set_timer(SHOW, SHOW_AGAIN_S)
        super().on_start()

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.cancel_timer(NO_MASTER)
        if self.session and not self._is_resubscribing:
            tell("connected again")
        self._is_resubscribing = False
        self._activity.text = "waiting for a host with free capacity"
        self.set_timer(NOTHING_FITS, NOTHING_FITS_S)
        super().on_registered(framework_id)

    def on_error(self, reason: str, text: str) -> None:
        if self.framework_id:
            return
        if not self.refusal and reason != "unauthorized":  # that one is final
            tell(f"{text}; trying again for up to {self.timeout_s:g} s (--timeout)")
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
            self._follow_reader()
            self._leave_unwanted_output()
        elif name == FLUSH:
            self.output.flush()
            self._follow_reader()
            if not self.output.is_stalled:
                self._streams.resume()
                self._proceed()
        elif name == QUEUE:
            self._ask_for_place()
        elif name != NOTHING_FITS:
            super().on_timer(name)
        elif not self._has_launched and not self.abort and not self._waits.told:
            tell(f"waiting for a host with free capacity; see: {command('why', id_number(self.framework_id))}")
            self._ask_for_place()

    def _ask_for_place(self) -> None:
        if self.connected and not self._has_launched:
            self.query("queue", {"framework_id": self.framework_id}, QUEUE)
            self.set_timer(QUEUE, QUEUE_AGAIN_S)

    def on_rows(self, result: QueryResult) -> None:
        if result.operation_id != QUEUE:
            super().on_rows(result)
        elif result.rows and not self._has_launched:
            self._tell_place(json.loads(result.rows[0]))

    def _tell_place(self, row: QueueRow) -> None:
        """Report the job's place in the queue. The progress line follows every change. A log gets a line only for a new
        reason.
        """
        self._activity.text = queue_text(row, self.now_s)
        if row["reason"] != self._told_reason:
            self._told_reason = row["reason"]
            tell(self._activity.text)
        if row["reason"] in ("resources", "priority", "quota"):  # the queue does not say which resource is short
            self.suggest_less_memory()

    def update_info(self) -> None:
        self._is_resubscribing = True
        super().update_info()

    def on_disconnected(self) -> None:
        if self._is_resubscribing:
            return

        running = len(self.state.running)
        if running > 1:
            situation = f"{running} tasks run on"
        elif running:
            situation = "the task runs on"
        elif self._has_launched:
            situation = "none of its tasks runs now"
        else:
            situation = "nothing of this run was launched yet"
        tell(f"no contact with the cluster; {situation}; trying for {rounded_up(self.failover_timeout_s)}")

    # -- progress ---------------------------------------------------------------------------------------------------

    def state_changed(self, index: int, state: CommandState, location: CommandLocation) -> None:
        super().state_changed(index, state, location)
        if state is CommandState.STARTING:
            self._announce_launch(location)
        elif state is CommandState.RUNNING:
            self._begin_files(index, location.task_id)

    def on_update(self, status: Status) -> None:
        if status.notice is Notice.IDLE_WARNING:
            tell(f"{status.task_id}: {status.message}")
        super().on_update(status)

    def _announce_launch(self, location: CommandLocation) -> None:
        if not self._has_launched:
            self._has_launched = True
            self._first_launch_s = self.now_s
            if self.count == 1 or not self.follows:
                self.progress_line.close()
        if self.follows:
            tell(f"{location.task_id} on {location.hostname}")

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        _, index = instance
        if record.state == "done" or (record.state == "failed" and instance in self.runs):
            self._expect_output(index, self._attempt_of(instance), has_finished=record.state == "done")
        super().instance_ended(instance, record, why)

        if not self.follows and not self.group.given_up and self.now_s - self._told_s >= PROGRESS_S:
            self._told_s = self.now_s
            text, _ = self._progress()
            tell(text)

    def _progress(self) -> tuple[str, float]:
        """Return the counts with the time left at the speed so far, and the fraction that is done."""
        done = self.count - self.group.remaining
        running = self.state.started().total()
        text = f"{done} of {self.count} done, {running} running"
        if 0 < done < self.count:
            # Tasks that run are taken for half done, or the first end of a wave would predict far too much.
            work = done + running / 2
            left_s = (self.now_s - self._first_launch_s) * (self.count - work) / work
            text += f", about {duration(left_s + 1)} left"
        return text, done / self.count

    # -- output -----------------------------------------------------------------------------------------------------

    def _expect_output(self, index: int, attempt: Attempt, *, has_finished: bool) -> None:
        """Note what an instance's last attempt has left in its sandbox."""
        location = attempt.location
        if attempt.status is None and has_finished:
            self.output_lost = True
            tell(f"{location.task_id} has finished, but its sandbox is not known; see: mesos-actor logs")
        elif attempt.status is not None and self.task_spec.output_files:
            status = attempt.status
            task: LocatedTask = {
                "task_id": status.task_id,
                "agent_id": status.agent_id,
                "container_id": status.container_id,
                "state": status.state,
                "reason": status.reason,
                "agent_address": Address(""),  # looked up before the fetch
                "framework_id": self.framework_id,
                "hostname": location.hostname,
                "updated_us": time.time_ns() // 1_000,
            }
            values = self.task_spec.name_values(index, self.framework_id, location.task_id)
            self.declared += declared_parts(task, self.task_spec.fetched_files(), values)

    def output_arrived(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        task_id = attempt.location.task_id
        name = self._file_name(index, task_id, stream)
        file = self._files.get(index, {}).get(name, {}).get(task_id)

        # Standard error is for people, and has our own notes between the attempts.
        is_piped = stream == "stdout" and (file.is_pipe if file else self._is_collected)
        if is_piped and not self.admit_to_pipe(index, attempt, chunk):
            return

        self._report_gaps(attempt, stream, chunk)
        if not name:
            self._show(index, task_id, stream, chunk.data)
        elif file is not None and chunk.data and not file.is_broken:
            with self._saving(file), open(file.descriptor or file.path, "ab", closefd=not file.descriptor) as opened:
                opened.write(chunk.data)

    def _report_gaps(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        task_id = attempt.location.task_id
        is_lost = attempt.end is not None and attempt.end.state is CommandState.LOST
        if chunk.error and not is_lost:  # the next attempt writes the output of a lost one again
            self.output_lost = True
            _, _, cause = chunk.error.partition(": ")
            tell(f"the rest of {task_id}'s {stream} cannot be read from its host: {cause}")
        if chunk.skipped_bytes:
            if not self.task_spec.output:
                self.output_lost = True
            tell(dropped_text(task_id, stream, chunk.skipped_bytes))
        if chunk.was_truncated:
            tell(truncated_text(task_id, stream))

    def _show(self, index: int, task_id: TaskId, stream: str, data: bytes) -> None:
        shown = self._shown_tasks.setdefault(index, [])
        if task_id not in shown:
            shown.append(task_id)

        self.output.write(task_id, stream, data)
        self._follow_reader()

    def _follow_reader(self) -> None:
        """Wait for a reader of our output who is slow, and end the tasks if the reader has left."""
        if self.output.is_stalled:
            self._streams.pause()
            self.set_timer(FLUSH, FLUSH_S)
        if self.output.unread and not self.abort:
            self.post(INTERRUPT)
            self.abort = "cancelled: interrupted"

    def _leave_unwanted_output(self) -> None:
        """Stop reading output that nobody wants. An interrupted task may be a gigabyte ahead, which takes an hour on a
        narrow link.
        """
        is_saved = any(name not in ("", DISCARD) for name in (self.task_spec.stdout, self.task_spec.stderr))
        if not self.interrupted or self.state.running or is_saved or self._is_done():
            return

        self._last_words_end_s = self._last_words_end_s or self.now_s + LAST_WORDS_S
        if self.output.unread:
            self._finish()
        elif self.count == 1 and self.now_s >= self._last_words_end_s:  # of several, some may have finished
            self.cancel_timer(SHOW)
            tell(f"the rest of the output is not shown; see: {command('logs', id_number(self.framework_id))}")
            self._finish()

    def _is_done(self) -> bool:
        return super()._is_done() and not self.output.is_stalled

    def output_ended(self, index: int) -> None:
        super().output_ended(index)
        self._files.pop(index, None)
        for task_id in self._shown_tasks.pop(index, ()):
            self.output.end_task(task_id)

    def _file_name(self, index: int, task_id: TaskId, stream: str) -> str:
        """The file for a stream of a task; empty if the stream is shown."""
        pattern = getattr(self.task_spec, stream)
        if not pattern:
            return ""
        return file_name(pattern, self.task_spec.name_values(index, self.framework_id, task_id))

    def _begin_files(self, index: int, task_id: TaskId) -> None:
        for stream in STREAMS:
            name = self._file_name(index, task_id, stream)
            if name in ("", DISCARD):
                continue

            attempts = self._files.setdefault(index, {}).setdefault(name, {})
            if task_id not in attempts:  # both streams may have the name
                earlier = next(reversed(attempts.values()), None)
                file = attempts[task_id] = _SavedFile(name)
                with self._saving(file):
                    file.begin(earlier, f"{task_id}.{stream}")

    @contextlib.contextmanager
    def _saving(self, file: _SavedFile) -> Iterator[None]:
        """An error of an output file is reported once, and the task continues."""
        try:
            yield
        except OSError as error:
            file.is_broken = True
            self.output_lost = True
            tell(f"{file.path}: {error.strerror}; the task's output is not saved there: mesos-actor logs")

    # -- the end ----------------------------------------------------------------------------------------------------

    def exit_status(self) -> int:
        """Return the exit status of the ended run, and print one line if it ended abnormally."""
        if self.has_expired:
            tell(expiry_text(self.failover_timeout_s, "--failover-timeout"))
            return Exit.AWAY
        if self.left:
            self._tell_of_left_tasks(self.left)
            return Exit.INTERRUPTED
        if self.interrupted:
            self._print_rerun_hint()
            tell("interrupted; the tasks were ended")
            return Exit.INTERRUPTED
        if self.outcome == "finished":
            return Exit.OUTPUT_LOST if self.output_lost or self.output.is_incomplete else Exit.DONE
        if self.first_failure is None:
            tell(self.outcome)
            return Exit.NO_STATUS

        result = self.first_failure.result
        self._tell_of_failure(self.first_failure)
        if self.follows:  # otherwise the whole outcome is printed
            for reason in self.state.stop_reasons.values():
                tell(reason)
        if result.reason in (Reason.MAX_COMPLETION_TIME_REACHED, Reason.IDLE_LIMIT_REACHED):
            return Exit.OUT_OF_TIME
        return exit_of_task(result.exit_status, result.signal)

    def _tell_of_left_tasks(self, left: list[CommandLocation]) -> None:
        tasks = ", ".join(f"{location.task_id} on {location.hostname}" for location in left[:MAX_NAMED])
        if len(left) > MAX_NAMED:
            tasks += f" and {len(left) - MAX_NAMED} more"
        tell(
            f"interrupted while no master answers: {tasks} may run on; {leaving_text(self.left_for_s or 0)}; "
            f"to end it sooner: {command('cancel', id_number(self.framework_id))}"
        )

    def _tell_of_failure(self, failure: FailedInstance) -> None:
        result = failure.result
        if self.task_spec.instances == 1 and result.reason is Reason.COMMAND_FAILED and result.exit_status:
            return  # our exit status says it all, as with a local command

        message = result.message
        if result.signal is not None and signal_name(result.signal) not in message:
            message += f" ({signal_name(result.signal)})"
        self._print_rerun_hint()
        tell(f"{failure.name} {result.state.lower()}: {message}")

    def _print_rerun_hint(self) -> None:
        """If only some instances finished, print how to run the rest."""
        unfinished = self.unfinished
        ranges = index_texts(unfinished)
        if 0 < len(unfinished) < self.count and len(ranges) <= MAX_RANGES:
            left = f"{len(unfinished)} of {self.count} instances have not finished"
            tell(f"{left}; to run only these, add: --indexes {','.join(ranges)}")


class Interactive(Foreground):
    """The scheduler of `run -it`, which runs one task whose terminal is connected to ours."""

    def __init__(self, spec: BatchSpec, cluster: Connection) -> None:
        super().__init__(spec, cluster.timeout_s)
        if self.count > 1 or self.task_spec.stdout:
            raise InvalidInput("-it connects this terminal to one task; leave out --instances, --each and --stdout")
        if not os.isatty(0):
            raise InvalidInput("-it: the standard input is not a terminal; leave out -t to pass it on")
        self._cluster = cluster
        self._terminals: dict[TaskId, TaskTerminal] = {}

    def state_changed(self, index: int, state: CommandState, location: CommandLocation) -> None:
        super().state_changed(index, state, location)
        if state is CommandState.RUNNING:
            if self._is_collected:  # the terminal's session writes at once, and not through `output_arrived`
                self._piped.add(index)
            self._terminal_of(location.task_id).attach(self._cluster, location)

    def output_arrived(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        if stream == "stdout":
            self._terminal_of(attempt.location.task_id).on_chunk(chunk)
            chunk = chunk._replace(data=b"")
        super().output_arrived(index, attempt, stream, chunk)

    def _terminal_of(self, task_id: TaskId) -> TaskTerminal:
        if task_id not in self._terminals:
            for earlier in self._terminals.values():
                earlier.detach()
            self._terminals[task_id] = TaskTerminal(partial(self.output.write, task_id, "stdout"))
        return self._terminals[task_id]
