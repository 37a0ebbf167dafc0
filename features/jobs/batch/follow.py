"""A batch that streams its tasks' output while they run; implements `mesos-actor run`.

Each task's `stdout` and `stderr` are polled, with a growing interval while there is no new output, and are read to the
end when the task has ended. The batch ends when the last byte has arrived or reading was abandoned.

Output redirected to a file (`stdout` and `stderr` of a batch's groups) is saved instead of emitted, and is always read
in full. With more than MAX_FOLLOWED tasks it is read after each task has ended; this pending work survives a restart.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

import msgspec

from ....protocol.backoff import Backoff
from ....protocol.ids import AgentId, ContainerId, FrameworkId, TaskId
from ....protocol.messages.containers import FileData
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.task_state import Reason, Source, TaskState, is_terminal
from ..specs.jobs import BatchSpec
from .output_names import DISCARD, file_name
from .scheduler import Batch

MAX_FOLLOWED = 64
"""Limit on tasks whose output is followed; for a larger run, the user is referred to `mesos-actor logs`."""

WAIT_LEAST_S = 0.05
WAIT_MOST_S = 1.0
"""The longest poll interval for a file that does not grow."""

GIVE_UP_S = 5.0
"""Timeout after which a read is retried; GIVE_UP_AFTER limits the attempts."""
GIVE_UP_AFTER = 3

CHUNK_BYTES = 256 * 1024

_WITH_OUTPUT = frozenset({TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED})
"""Terminal states in which a task may have output, unless the reason is in _NEVER_RAN."""
_NEVER_RAN = frozenset(
    {
        Reason.CONTAINER_LAUNCH_FAILED,
        Reason.FETCH_FAILED,
        Reason.NO_FREE_PROCESSORS,
        Reason.STORAGE_FULL,
        Reason.TASK_KILLED_DURING_LAUNCH,
    }
)
UNSAVED = "unsaved/"
"""Record key prefix, followed by a task id: the task's output is not saved yet."""


def may_have_written(status: Status) -> bool:
    """Whether a task that ended with `status` was started, so that it may have output."""
    return status.state in _WITH_OUTPUT and status.reason not in _NEVER_RAN


Emit = Callable[[TaskId, str, bytes], None]
"""`(task, "stdout" or "stderr", bytes)`."""

Save = Callable[[str, bytes, bool], None]
"""`(file name, bytes, whether the file is new)`. If it is not new, the bytes are appended."""

LEAVE = "leave"
LEAVE_S = 3.0
"""How long to search for a master that can kill the tasks, after an interruption."""

INTERRUPT = "interrupt"
"""Post this to end every task (Ctrl-C)."""


@dataclass(slots=True)
class _Stream:
    """How far one file has been read."""

    status: Status
    path: str
    offset_bytes: int = 0
    waits_s: Backoff[float] = field(default_factory=lambda: Backoff(WAIT_LEAST_S, WAIT_MOST_S))
    asked: int = 0
    """Requests since the last answer."""
    number: int = 0
    """The number of the latest request. Only its reply counts: an older one may miss the task's final output."""
    ended: bool = False
    """The task has ended: read to the end of the file, then stop."""
    file: str = ""
    """Where it is saved; empty: it is emitted."""
    error: str = ""
    """The last error from the agent; empty if it sent none."""


class Unsaved(msgspec.Struct, frozen=True, array_like=True):
    """An ended task whose output is not fully saved. `files` maps stream paths to file names."""

    agent_id: AgentId
    container_id: ContainerId
    state: TaskState
    files: dict[str, str]


class FollowedBatch(Batch):
    """Runs a batch, forwards its output as it arrives, and records how its tasks ended."""

    killed_fails = True
    """A user is waiting, and `mesos-actor kill` from another terminal must end the wait."""

    patience: ClassVar[int] = GIVE_UP_AFTER
    """Limit on failed attempts to read the output of an ended task."""

    def __init__(self, spec: BatchSpec, emit: Emit, save: Save) -> None:
        super().__init__(spec)
        self.emit = emit
        self.follow = sum(len(group.chosen()) for group in spec.task) <= MAX_FOLLOWED
        self.save = save
        self.streams: dict[str, _Stream] = {}
        #: Running task -> stream path -> file name.
        self.files: dict[TaskId, dict[str, str]] = {}
        #: Ended tasks whose output must still be saved. A large batch saves a few at a time.
        self.unsaved: dict[TaskId, Unsaved] = {}
        self.waiting: deque[TaskId] = deque()
        #: The last status of each ended task, the newest attempt last.
        self.ended: dict[TaskId, Status] = {}
        self.interrupted = False
        self.ending = False
        #: The tasks believed to be running when the run ended without a master that could kill them.
        self.left: tuple[TaskId, ...] = ()

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_output_lost(self, status: Status, path: str, why: str) -> None:
        """Called when the rest of the task's output at `path` cannot be read from its agent."""

    def missing_output(self) -> str:
        """Called when all tasks have finished. Describes any missing output that makes the batch fail."""
        return ""

    # -- files ------------------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        super().on_start()
        for key, data in self.kept.items():
            if key.startswith(UNSAVED):
                task_id = TaskId(key.removeprefix(UNSAVED))
                self.unsaved[task_id] = msgspec.msgpack.decode(data, type=Unsaved)
                self.waiting.append(task_id)

    def on_registered(self, framework_id: FrameworkId) -> None:
        for task_id in self.state.running:
            if task_id not in self.files and (names := self._names(task_id)):
                self.files[task_id] = names  # launched before a restart
        self._save_waiting()
        super().on_registered(framework_id)

    def on_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        for task in tasks:
            if names := self._names(task.task_id):
                self.files[task.task_id] = names

    def _names(self, task_id: TaskId) -> dict[str, str]:
        """The files for the output of a running task."""
        group, index = self.state.running[task_id]
        spec = self.state.groups[group].spec
        values = {"index": str(index), "framework": self.framework_id, "task": task_id, "group": group}
        patterns = {"stdout": spec.stdout, "stderr": spec.stderr}
        return {path: file_name(pattern, values) for path, pattern in patterns.items() if pattern}

    def _note_unsaved(self, status: Status) -> None:
        """Persist that the output is unsaved before the task's end is acknowledged, so that it is not forgotten."""
        files = self.files.pop(status.task_id, {})
        if files and may_have_written(status):
            unsaved = Unsaved(status.agent_id, status.container_id, status.state, files)
            self.unsaved[status.task_id] = unsaved
            self.persist(UNSAVED + status.task_id, msgspec.msgpack.encode(unsaved))
            if not self.follow:
                self.waiting.append(status.task_id)
                self._save_waiting()

    def _begin_files(self, files: dict[str, str]) -> None:
        """Truncate the output files, which may be the same file. This discards output from an earlier attempt or from
        before a restart, and stops the streams that wrote it."""
        names = set(files.values()) - {DISCARD}
        for key in [key for key, stream in self.streams.items() if stream.file in names]:
            self._close(key)  # not `_drop`: the batch must not end before the new streams exist
        for name in files.values():
            self.save(name, b"", True)

    def _save_waiting(self) -> None:
        """Start saving the output of as many waiting tasks as the limit allows."""
        while self.waiting and len(self.streams) < MAX_FOLLOWED:
            task_id = self.waiting.popleft()
            one = self.unsaved[task_id]
            status = Status(task_id, one.state, Source.EXECUTOR, agent_id=one.agent_id, container_id=one.container_id)
            self._begin_files(one.files)
            for path, file in one.files.items():
                key = f"{path}/{task_id}"
                self.streams[key] = _Stream(status, path, ended=True, file=file)
                self._ask(key, self.streams[key])

    def on_progress(self, status: Status) -> None:
        files = self.files.get(status.task_id, {})
        ended = is_terminal(status.state) or status.state in (TaskState.UNREACHABLE, TaskState.UNKNOWN)
        if ended:
            self.ended[status.task_id] = status
            self._note_unsaved(status)
        if not self.follow or not status.container_id:
            return
        has_output = not ended or may_have_written(status)
        if files and has_output and f"stdout/{status.task_id}" not in self.streams:
            self._begin_files(files)
        for path in ("stdout", "stderr"):
            key = f"{path}/{status.task_id}"
            stream = self.streams.get(key)
            if stream is None:
                if not has_output:
                    continue
                file = files.get(path, "")
                self.streams[key] = stream = _Stream(status, path, file=file)
            elif stream.status.container_id == status.container_id:
                stream.status = status
            stream.ended = stream.ended or ended
            if status.reason is not Reason.RECONCILIATION:
                self._ask(key, stream)

    def on_posted(self, value: object) -> None:
        if value != INTERRUPT:
            return
        if self.interrupted:
            self._leave()
            return
        self.interrupted = True
        self.state.abandon("failed: interrupted")
        self.set_timer(LEAVE, LEAVE_S)
        self._finish()

    def _leave(self) -> None:
        """End the run now. Without a master, do not wait for the confirmation."""
        self.streams.clear()
        self.waiting.clear()
        if self.connected:
            super()._finish()
        else:
            self.left = tuple(self.state.running)
            self.stop(failover=True)

    # -- reading ----------------------------------------------------------------------------------------------------

    def _ask(self, key: str, stream: _Stream) -> None:
        stream.asked += 1
        stream.number += 1
        name = f"{stream.number}/{key}"
        self.read_file(stream.status, stream.path, stream.offset_bytes, CHUNK_BYTES, operation_id=name)
        self.set_timer(key, GIVE_UP_S)

    def on_file(self, file: FileData) -> None:
        number, _, key = file.operation_id.partition("/")
        stream = self.streams.get(key)
        if stream is None or number != str(stream.number):
            return
        if file.error:
            self._failed(key, stream, file.error)
            return
        stream.asked, stream.error = 0, ""
        if file.data:
            if file.offset_bytes > stream.offset_bytes:
                self.on_dropped(stream.status.task_id, stream.path, file.offset_bytes - stream.offset_bytes)
            stream.offset_bytes = file.offset_bytes + len(file.data)
            stream.waits_s.reset()
            if stream.file:
                self.save(stream.file, file.data, False)
            else:
                self.emit(stream.status.task_id, stream.path, file.data)
        elif file.offset_bytes > file.size_bytes:
            stream.offset_bytes = 0
            self.on_truncated(stream.status.task_id, stream.path)
        if stream.offset_bytes < file.size_bytes:
            self._ask(key, stream)
        elif stream.ended:
            self._drop(key)
        else:
            self.set_timer(key, stream.waits_s.next())

    def on_dropped(self, task_id: TaskId, path: str, size_bytes: int) -> None:
        """Called when `size_bytes` of output were discarded before they could be read, which leaves a gap."""

    def on_truncated(self, task_id: TaskId, path: str) -> None:
        """Called when the task has truncated its output, as `> /dev/stderr` does. Reading starts again at offset 0."""

    def _failed(self, key: str, stream: _Stream, error: str) -> None:
        """The agent or the file is unavailable. The agent may have moved: reconciliation gives its new address."""
        stream.error = error
        if stream.ended and stream.asked > self.patience:
            self._give_up(key, stream)
            return
        self.reconcile({stream.status.task_id: stream.status.agent_id})
        self.set_timer(key, stream.waits_s.next())

    def on_timer(self, name: str) -> None:
        if name == LEAVE:
            if self.connected:
                self.set_timer(LEAVE, LEAVE_S)
            else:
                self._leave()
            return
        stream = self.streams.get(name)
        if stream is None:
            super().on_timer(name)
            return
        if stream.asked > self.patience and stream.ended:
            self._give_up(name, stream)
        else:
            self._ask(name, stream)

    def _give_up(self, key: str, stream: _Stream) -> None:
        if may_have_written(stream.status):
            self.on_output_lost(stream.status, stream.path, stream.error or "its agent does not answer")
        self._drop(key)

    def _close(self, key: str) -> None:
        task_id = self.streams.pop(key).status.task_id
        self.cancel_timer(key)
        is_last = not any(f"{path}/{task_id}" in self.streams for path in ("stdout", "stderr"))
        if is_last and self.unsaved.pop(task_id, None) is not None:
            self.persist(UNSAVED + task_id, None)

    def _drop(self, key: str) -> None:
        """Close the stream, then save waiting output or end the batch."""
        self._close(key)
        self._save_waiting()
        if self.state.outcome:
            self._finish()

    def _finish(self) -> None:
        """End the batch once all tasks have ended and their output has arrived. A failed batch kills them first."""
        if self.state.running:
            if not self.ending:
                self.ending = True
                for task_id, agent_id in self.state.launched():
                    self.kill(task_id, agent_id)
        elif not self.streams and not self.waiting:
            if self.state.outcome == "finished" and (missing := self.missing_output()):
                self.state.outcome = f"failed: {missing}"
            super()._finish()
