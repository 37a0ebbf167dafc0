"""Reads the files of jobs' sandboxes from their agents, and waits for them to grow.

An `OutputCursor` is a position in one file. Each `Reads.read` gets exactly one `Chunk`: the next bytes, the end,
or an error.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.file_cursor import FileCursor
from mesos_actor.features.commands.results import CommandState
from mesos_actor.features.commands.runs import Attempt, Chunk, CommandRun
from mesos_actor.protocol.flow import MIN_PIECE_BYTES, Flow, Flows
from mesos_actor.protocol.messages.containers import FileData, FileProblem

MAX_IN_FLIGHT = 128
"""Limit on the reads that await an agent's answer; further reads wait for their turn."""
MAX_HELD = 5_000
"""Limit on the open requests up to which agents are asked to hold one. The driver takes only so many."""
PATIENCE_S = 15.0
"""How long a failing read is retried, unless it follows a running command or the masters are away too. An agent
restarts within this time."""
LATE_S = 5.0
"""How long after its time the answer to a held read is still awaited."""
ABSENT_S = 10.0
"""A failing read fails again within this time, unless this host has slept."""
TIMER = "read/"
"""Prefix of the timers, followed by the number of the request."""


@dataclass(slots=True, eq=False)
class _Request:
    number: str
    piece: range
    flow: Flow
    is_final: bool
    """Whether the attempt had ended when the request was sent."""
    is_held: bool = False
    """Whether the agent was asked to wait for the file to grow."""
    answer: FileData | None = None


@dataclass(slots=True, eq=False)
class OutputCursor:
    """A position in a job's file. It begins in the latest attempt; with `follow` it continues in later ones."""

    run: CommandRun
    path: str
    follow: bool
    position: FileCursor = field(default_factory=FileCursor)
    attempt: Attempt | None = None
    unreadable: Attempt | None = None
    """The attempt of the last error. A further read continues after it."""
    ahead: deque[_Request] = field(default_factory=deque)
    """The requests for the chunks after the next one."""
    is_at_end: bool = False
    """Whether the latest request has found nothing after the position."""


@dataclass(slots=True, eq=False)
class _Read:
    cursor: OutputCursor
    reply: Callable[[Chunk], None]
    is_final: bool = False
    """Whether the attempt had ended when the request was sent. Only then does an empty answer mean the end."""
    failing_since_s: float | None = None
    failed_s: float = 0.0
    """The time of the latest failure."""
    was_truncated: bool = False


class Reads:
    """The scheduler's unfinished reads of files in commands' sandboxes. Each is in one of four places: parked, queued,
    in flight, or pausing. A read pauses while its agent holds it, and after a failure.
    """

    def __init__(self, framework: BuiltInFramework) -> None:
        self._framework = framework
        #: Reads that wait for their job to start or to end.
        self._parked: dict[CommandRun, list[_Read]] = {}
        self._queued: deque[_Read] = deque()
        #: By request number, which is also the name of a timer.
        self._in_flight: dict[str, _Read] = {}
        self._pausing: dict[CommandRun, dict[str, _Read]] = {}
        self._paused_jobs: dict[str, CommandRun] = {}
        self._requests = 0
        #: By number. The driver ends each request with an answer, if only an error.
        self._unanswered: dict[str, _Request] = {}
        self._flows = Flows()
        self.closed = False

    def read(self, cursor: OutputCursor, reply: Callable[[Chunk], None]) -> None:
        """Call `reply` with the next chunk, and advance the cursor. A cursor may have only one open read."""
        self._queued.append(_Read(cursor, reply))
        self._send_queued()

    def wake(self, run: CommandRun) -> None:
        """Read the files of a job that has started or ended now, without the usual pause."""
        for read in self._parked.pop(run, ()):
            read.cursor.attempt = read.cursor.attempt or run.attempt
            self._queued.append(read)
        for number in list(self._pausing.get(run, ())):
            self._framework.cancel_timer(TIMER + number)
            self._resume(number)
        self._send_queued()

    def close(self, why: str) -> None:
        """Answer all open reads with an error. Needs no running driver."""
        self.closed = True
        reads = [*self._queued, *self._in_flight.values()]
        reads += [read for some in self._parked.values() for read in some]
        reads += [read for paused in self._pausing.values() for read in paused.values()]
        for table in (self._queued, self._in_flight, self._parked, self._pausing, self._paused_jobs):
            table.clear()
        for read in reads:
            read.reply(Chunk(error=why))

    def _send_queued(self) -> None:
        while self._queued and len(self._in_flight) < MAX_IN_FLIGHT:
            read = self._queued.popleft()
            cursor = read.cursor
            attempt = cursor.attempt = cursor.attempt or cursor.run.attempt
            if attempt and attempt.started and attempt is not cursor.unreadable:
                self._begin(read, attempt)
            else:
                self._at_end(read)

    def _begin(self, read: _Read, attempt: Attempt) -> None:
        cursor = read.cursor
        flow = self._flows.of(attempt.location.agent_id)
        offset_bytes = cursor.position.offset_bytes
        if cursor.ahead and cursor.ahead[0].piece.start != offset_bytes:  # the file was rotated or truncated
            _drop_ahead(cursor)
        if not cursor.ahead and cursor.is_at_end and self._may_hold(cursor):
            self._hold(read, flow)
            return
        if not cursor.ahead:
            self._ask(cursor, flow, range(offset_bytes, offset_bytes + flow.piece_bytes))
        while flow.has_space(ahead_bytes := cursor.ahead[-1].piece.stop - offset_bytes):
            piece = cursor.position.next_range(ahead_bytes, flow.piece_bytes)
            if not piece:
                break
            self._ask(cursor, flow, piece)

        request = cursor.ahead.popleft()
        read.is_final = request.is_final
        if request.answer is not None:
            self._answered(read, request.answer)
        else:
            self._in_flight[request.number] = read
            self._framework.set_timer(TIMER + request.number, flow.wait_s(request.number, self._framework.now_s))

    def _may_hold(self, cursor: OutputCursor) -> bool:
        is_running = cursor.attempt is not None and cursor.attempt.end is None
        return cursor.follow and is_running and len(self._unanswered) < MAX_HELD

    def _hold(self, read: _Read, flow: Flow) -> None:
        """Ask the agent to answer when the file grows. Such a request takes no turn and no share of the window. If the
        pause ends without its answer, an ordinary request follows."""
        cursor = read.cursor
        cursor.is_at_end = False
        read.is_final = False
        offset_bytes = cursor.position.offset_bytes
        wait_s = cursor.position.next_wait_ms() / 1_000
        request = self._send(cursor, flow, range(offset_bytes, offset_bytes + MIN_PIECE_BYTES), wait_s)
        self._pause(request.number, read, wait_s + LATE_S)

    def _ask(self, cursor: OutputCursor, flow: Flow, piece: range) -> None:
        request = self._send(cursor, flow, piece)
        cursor.ahead.append(request)
        flow.add(request.number, len(piece), self._framework.now_s)

    def _send(self, cursor: OutputCursor, flow: Flow, piece: range, wait_s: float = 0) -> _Request:
        assert cursor.attempt is not None and cursor.attempt.status is not None
        self._requests += 1
        request = _Request(str(self._requests), piece, flow, cursor.attempt.end is not None, is_held=wait_s > 0)
        self._unanswered[request.number] = request
        self._framework.read_file(
            cursor.attempt.status,
            cursor.path,
            piece.start,
            len(piece),
            request.number,
            consumed_bytes=cursor.position.offset_bytes,
            wait_s=wait_s,
        )
        return request

    def _at_end(self, read: _Read) -> None:
        """The cursor's attempt has no more bytes: go on to the next attempt, wait for news of the job, or finish."""
        cursor = read.cursor
        if cursor.follow and cursor.attempt is not None and cursor.attempt.next is not None:
            cursor.attempt = cursor.attempt.next
            cursor.position = FileCursor()
            cursor.is_at_end = False
            _drop_ahead(cursor)
            self._queued.append(read)
        elif cursor.follow and cursor.run.result is None:
            self._parked.setdefault(cursor.run, []).append(read)
        else:
            read.reply(Chunk())

    def on_file(self, file: FileData) -> None:
        """Handle an agent's answer."""
        request = self._unanswered.pop(file.operation_id, None)
        if request is None:
            return
        request.answer = file
        if file.error and file.problem != "path":
            request.flow.lose(request.number)
        else:
            request.flow.answer(request.number, len(file.data), self._framework.now_s)

        read = self._in_flight.pop(request.number, None)
        if request.is_held and request.number in self._paused_jobs:
            read = self._unpause(request.number)
        if read is not None:
            self._framework.cancel_timer(TIMER + request.number)
            self._answered(read, file, request.is_held)
            self._send_queued()

    def _answered(self, read: _Read, file: FileData, was_held: bool = False) -> None:
        if file.error:
            self._failed(file.operation_id, read, file.error, file.problem)
            return

        attempt = read.cursor.attempt
        if attempt is not None and file.warning not in ("", attempt.told_warning):
            attempt.told_warning = file.warning
            read.cursor.run.listener.on_output(attempt, "stderr", Chunk(warning=file.warning))

        read.failing_since_s = None
        piece = read.cursor.position.advance(file)
        read.cursor.is_at_end = piece.is_at_end
        if piece.data:
            read.reply(Chunk(piece.data, skipped_bytes=piece.skipped_bytes, was_truncated=read.was_truncated))
        elif piece.was_truncated:
            read.was_truncated = True
            self._queued.append(read)
        elif read.is_final or not read.cursor.follow:
            self._at_end(read)
        elif file.is_watched or (not was_held and self._may_hold(read.cursor)):
            self._queued.append(read)
        else:  # the agent cannot watch the file, or the task has ended and the news of that is on its way
            self._back_off(file.operation_id, read)

    def _failed(self, number: str, read: _Read, error: str, problem: FileProblem = "") -> None:
        cursor = read.cursor
        now_s = self._framework.now_s
        attempt = cursor.attempt
        assert attempt is not None
        _drop_ahead(cursor)
        cursor.is_at_end = False
        was_absent = self._framework.is_away or now_s - read.failed_s > ABSENT_S
        if read.failing_since_s is None or was_absent or (cursor.follow and attempt.end is None):
            read.failing_since_s = now_s
        read.failed_s = now_s
        is_lost = attempt.end is not None and attempt.end.state is CommandState.LOST
        if attempt.location.framework_id != self._framework.framework_id:
            is_lost = True
            error = "it ran before the contact with the cluster was lost; see: mesos-actor logs"
        # A running command may still create the file.
        is_missing = problem == "path" and (read.is_final or not cursor.follow)
        if is_lost or is_missing or now_s - read.failing_since_s >= PATIENCE_S:
            cursor.unreadable = attempt
            read.reply(Chunk(error=f"{cursor.path} of {attempt.location.task_id}: {error}"))
            return
        # A restarted agent may have another address, which comes with the answer.
        self._framework.reconcile({attempt.location.task_id: attempt.location.agent_id})
        self._back_off(number, read)

    def _back_off(self, number: str, read: _Read) -> None:
        cursor = read.cursor
        has_ended_since = not read.is_final and cursor.attempt is not None and cursor.attempt.end is not None
        self._pause(number, read, 0 if has_ended_since else cursor.position.next_pause_s())

    def _pause(self, number: str, read: _Read, pause_s: float) -> None:
        run = read.cursor.run
        self._pausing.setdefault(run, {})[number] = read
        self._paused_jobs[number] = run
        self._framework.set_timer(TIMER + number, pause_s)

    def _unpause(self, number: str) -> _Read:
        run = self._paused_jobs.pop(number)
        read = self._pausing[run].pop(number)
        if not self._pausing[run]:
            del self._pausing[run]
        return read

    def _resume(self, number: str) -> None:
        self._queued.append(self._unpause(number))

    def on_timer(self, number: str) -> None:
        """End a pause, or give up on an unanswered request."""
        if number in self._paused_jobs:
            self._resume(number)
        elif number in self._in_flight:
            flow = self._unanswered[number].flow
            if wait_s := flow.wait_s(number, self._framework.now_s):
                self._framework.set_timer(TIMER + number, wait_s)
            else:
                flow.lose(number)
                self._failed(number, self._in_flight.pop(number), "its agent does not answer")
        self._send_queued()


def _drop_ahead(cursor: OutputCursor) -> None:
    while cursor.ahead:
        request = cursor.ahead.pop()
        request.flow.cancel(request.number)
