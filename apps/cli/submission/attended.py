"""`mesos-actor run`: runs a batch in the foreground, shows its output and exits with its status."""

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Callable, Sequence
from types import FrameType

from ....features.jobs.batch.follow import INTERRUPT, MAX_FOLLOWED, Emit
from ....features.jobs.batch.input import FedBatch
from ....features.jobs.batch.state import BatchState, is_lost
from ....features.jobs.specs.indexes import index_texts
from ....features.jobs.specs.jobs import BatchSpec
from ....protocol.errors import LocalError, Unavailable
from ....protocol.ids import FrameworkId, TaskId
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.task_state import Reason, is_terminal
from ....protocol.validation.task_queue import is_queue_drop
from ....runtime.connection import Connection
from ....runtime.logs import Log
from ....runtime.progress import Activity, activity
from ....runtime.session import run
from ..exit_status import Exit, exit_of_task, signal_name
from ..output import dropped_text, note, truncated_text
from .saved_output import SavedOutput
from .task_input import TaskInput
from .task_output import SHOW_AGAIN_S, TaskOutput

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


class AttendedBatch(FedBatch):
    """A foreground batch that forwards input and output and reports progress to the user."""

    def __init__(
        self, spec: BatchSpec, emit: Emit, own_input: TaskInput | None, timeout_s: float, show: Callable[[], None]
    ) -> None:
        read = None if own_input is None else own_input.read
        self.saved = SavedOutput()
        super().__init__(spec, emit, self.saved.save, read, own_input is not None and own_input.repeatable)
        self.typed = own_input is not None and own_input.typed
        self.show = show
        self.timeout_s = timeout_s
        self.told_s = 0.0
        #: Whether task output was lost for a reason other than the user's output limit.
        self.output_lost = False
        #: Whether the run was aborted because no master registered it.
        self.unanswered = False
        #: The reason for the latest rejection by a master.
        self.refusal = ""
        #: Where each task was launched last.
        self.hosts: dict[TaskId, str] = {}
        self.launched = False
        #: Holds the progress line until the first launch.
        self.before_launch = contextlib.ExitStack()
        self.activity = Activity("")

    def on_start(self) -> None:
        super().on_start()
        self.activity = self.before_launch.enter_context(activity("waiting for a leading master"))
        self.set_timer(NO_MASTER, self.timeout_s)
        self.set_timer(SHOW, SHOW_AGAIN_S)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.cancel_timer(NO_MASTER)
        self.activity.text = "waiting for an agent that fits"
        self.set_timer(NOTHING_FITS, NOTHING_FITS_S)
        super().on_registered(framework_id)

    def on_error(self, reason: str, text: str) -> None:
        if self.framework_id:
            return
        if not self.refusal and reason != "unauthorized":  # that one is final
            note(f"mesos-actor: {text}; trying again for up to {self.timeout_s:g} s (--timeout)")
        self.refusal, self.activity.text = text, "waiting until the master accepts the run"

    def on_timer(self, name: str) -> None:
        if name == NO_MASTER:
            self.unanswered = True
            self.stop()
        elif name == SHOW:
            self.show()
            self.set_timer(SHOW, SHOW_AGAIN_S)
        elif name == NOTHING_FITS:
            if not self.state.running and not self.ended and not self.state.outcome:
                note(f"mesos-actor: waiting for an agent that fits; see: mesos-actor why {self.framework_id}")
        else:
            super().on_timer(name)

    def on_disconnected(self) -> None:
        running = len(self.state.running)
        told = "none of its tasks runs now" if self.launched else "nothing of this run was launched yet"
        if running:
            told = "the task runs on" if running == 1 else f"{running} tasks run on"
        note(f"mesos-actor: the master is gone; {told}; looking for the next master")

    def on_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        super().on_launched(tasks, offer)
        self.launched = True
        self.before_launch.close()
        if self.follow:
            self.hosts.update((task.task_id, offer.hostname) for task in tasks)
        if self.follow:
            for task in tasks:
                note(f"mesos-actor: {task.task_id} on {offer.hostname}")

    def on_input_refused(self, status: Status, text: str) -> None:
        note(f"mesos-actor: {status.task_id} does not get its standard input: {text}")

    def on_input_lost(self, status: Status, text: str) -> None:
        note(f"mesos-actor: {status.task_id} is given up: {text}")

    def on_output_lost(self, status: Status, path: str, why: str) -> None:
        self.output_lost = True
        note(f"mesos-actor: the rest of {status.task_id}'s {path} cannot be read from its agent: {why}")

    def on_dropped(self, task_id: TaskId, path: str, size_bytes: int) -> None:
        self.output_lost = self.output_lost or not any(group.output for group in self.spec.task)
        note(dropped_text(task_id, path, size_bytes))

    def on_truncated(self, task_id: TaskId, path: str) -> None:
        note(truncated_text(task_id, path))

    def on_progress(self, status: Status) -> None:
        super().on_progress(status)
        if is_lost(status) and not self.state.outcome and not is_queue_drop(status.state, status.reason):
            note(f"mesos-actor: {status.task_id} is lost, {status.state}; it is run again elsewhere")
            self.set_timer(NOTHING_FITS, NOTHING_FITS_S)
        if self.follow or not is_terminal(status.state) or self.now_s - self.told_s < PROGRESS_S:
            return
        self.told_s = self.now_s
        ((_, done, running, instances),) = self.state.progress()
        note(f"mesos-actor: {done} of {instances} done, {running} running")


def run_attended(spec: BatchSpec, cluster: Connection) -> int:
    """Run the batch, return the exit status: the task's own, or that of the first of several that failed."""
    timeout_s = cluster.timeout_s
    instances = sum(len(group.chosen()) for group in spec.task)
    output = TaskOutput(several=instances > 1)

    def emit(task_id: TaskId, path: str, data: bytes) -> None:
        output.write(task_id, path, data)
        if output.unread and not batch.interrupted:
            batch.post(INTERRUPT)

    own_input = TaskInput()
    if instances > 1 and own_input.waits():
        note("mesos-actor: the standard input is not read: with several instances that of each is empty")
    feeds = instances == 1 and own_input.here
    if feeds and any(group.terminal for group in spec.task):
        note("mesos-actor: the standard input is not read: type into the terminal with `mesos-actor attach -i TASK`")
        feeds = False
    batch = AttendedBatch(spec, emit, own_input if feeds else None, timeout_s, output.show_progress)
    if feeds:
        own_input.begin(batch.post)
    if not batch.follow and not all(group.stdout and group.stderr for group in spec.task):
        note(f"mesos-actor: the output of more than {MAX_FOLLOWED} tasks stays with them: mesos-actor logs TASK")

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        try:
            batch.post(INTERRUPT)
        except LocalError:
            raise KeyboardInterrupt from None

    before = {number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM)}
    started = time.monotonic()
    try:
        # Warnings about links and late replies are for operators; this user gets notes instead.
        run(batch, cluster.masters, key_dir=cluster.key_dir, insecure=cluster.insecure, log=Log(level="error"))
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        batch.before_launch.close()
        output.finish()
    if batch.unanswered and batch.refusal:
        raise Unavailable(f"not taken within {timeout_s:g} s: {batch.refusal}")
    if batch.unanswered:
        raise Unavailable(
            f"no master answered within {timeout_s:g} s; is one running (mesos-actor start), and is this its key?"
        )
    if not batch.follow:
        note(f"mesos-actor: {instances} tasks in {time.monotonic() - started:.2f} s, {batch.state.outcome}")
    return Exit.SIGNAL + signal.SIGPIPE if output.unread else _verdict(batch)


def _verdict(batch: AttendedBatch) -> int:
    """Return the exit status, and print one line if the batch ended abnormally."""
    if batch.left:
        ran = ", ".join(f"{task_id} on {batch.hosts.get(task_id, 'its agent')}" for task_id in batch.left[:MAX_NAMED])
        more = f" and {len(batch.left) - MAX_NAMED} more" if len(batch.left) > MAX_NAMED else ""
        note(
            f"mesos-actor: interrupted while no master answers: {ran}{more} ran when the master was lost and may run"
            f" on; when a master is back, end that with: mesos-actor teardown {batch.framework_id}"
        )
        return Exit.INTERRUPTED
    if batch.interrupted:
        _tell_rest(batch.state)
        note("mesos-actor: interrupted; the tasks were ended")
        return Exit.INTERRUPTED
    if batch.state.outcome == "finished":
        return Exit.OUTPUT_LOST if batch.output_lost or batch.saved.refused else Exit.DONE
    failed = batch.state.failed_by
    if failed is None:
        note(f"mesos-actor: {batch.state.outcome}")
        return Exit.NO_STATUS
    words = failed.message or failed.reason or str(failed.state)
    if failed.signal is not None:
        words = f"{words} ({signal_name(failed.signal)})" if signal_name(failed.signal) not in words else words
    several = sum(group.instances for group in batch.spec.task) > 1
    if several or failed.reason is not Reason.COMMAND_FAILED or not failed.exit_status:
        _tell_rest(batch.state)
        (group,) = batch.spec.task
        note(f"mesos-actor: {failed.task_id}{group.which(batch.state.find(failed.task_id)[1])} {failed.state}: {words}")
    if failed.reason is Reason.MAX_COMPLETION_TIME_REACHED:
        return Exit.OUT_OF_TIME
    return exit_of_task(failed.exit_status, failed.signal)


def _tell_rest(state: BatchState) -> None:
    """If only some instances finished, print how to run the rest."""
    (group,) = state.spec.task
    rest = state.unfinished().get(group.name, set())
    ranges = index_texts(rest)
    if 0 < len(rest) < len(group.chosen()) and len(ranges) <= MAX_RANGES:
        left = f"{len(rest)} of {len(group.chosen())} instances have not finished"
        note(f"mesos-actor: {left}; to run only these, add: --indexes {','.join(ranges)}")
