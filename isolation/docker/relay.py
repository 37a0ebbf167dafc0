"""The agent's side of the process that relays a Docker container's output (relay_process.py): starts the relay, waits
for it, and reads its report.

A relay holds a lock on its report's file, so a restarted agent can wait for a relay that is not its child.

A container can be without a relay: if the container has outlived its engine, or if somebody has killed the relay. The
output of that time comes from the engine's log, and a warning says so.
"""

import errno
import fcntl
import os
import signal
import stat
import subprocess
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, suppress
from itertools import islice
from pathlib import Path
from typing import BinaryIO

import msgspec

from mesos_actor.isolation.docker import relay_process
from mesos_actor.isolation.docker.engine import Engine, ignoring
from mesos_actor.isolation.docker.spec import EngineState
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.output.files import STREAMS, open_sandbox
from mesos_actor.runtime.own_python import own_python

RELAYS_DIRECTORY = "docker_relays"
"""The folder of the work directory that holds the relays' files."""
REPORT_SUFFIX = ".json"
"""The suffix of a relay's report file."""
STATE_SUFFIX = ".state"
"""The suffix of the file that saved_states.py keeps beside a report."""
OVERLAP_S = 0.05
"""The time after an output file's last change from which entries of the engine's log may be in the file already. A
file's time is coarse.
"""
MAX_OVERLAP_ENTRIES = 1_000
"""The most entries of the engine's log that are compared with the end of an output file."""
GAP_NOTE = (
    "the connection to this container was interrupted. The output of that time comes from Docker Engine's"
    " log, and may be incomplete or repeated."
)
"""The warning for a task whose output was partly recovered from the engine's log."""


class RelayReport(msgspec.Struct, frozen=True):
    """The report that the output relay of a Docker container writes about the container's events and exit. A later
    release reads this, so fields may only be added.
    """

    actions: frozenset[str] = frozenset()
    """The names of the container's events."""
    exit_code: int | None = None
    """None if the relay has not seen the container's end."""
    detached_s: float = 0.0
    """The Unix time at which the output's connection ended; 0 if there is no report."""
    dropped_bytes: int = 0
    error: str = ""
    """Why output could not be written, by this relay or before it. At least `dropped_bytes` are missing then."""


def report_path(work_dir: Path, name: str) -> Path:
    """The report's file for the container with `name` in the engine. Its other files differ only in the suffix."""
    return work_dir / RELAYS_DIRECTORY / f"{name}{REPORT_SUFFIX}"


def remove_other_reports(work_dir: Path, names: Collection[str]) -> None:
    """Remove the files of all relays but those of the containers with these names in the engine."""
    for path in (work_dir / RELAYS_DIRECTORY).glob("*"):
        if path.stem not in names:
            with suppress(OSError):  # the next start tries again
                path.unlink()


class Relay:
    """The agent's handle to the process that relays the output of the Docker container `name`. `warn` is told why
    output is not kept.
    """

    def __init__(self, work_dir: Path, name: str, warn: Callable[[str], None]) -> None:
        self._report = report_path(work_dir, name)
        self._kill_marker = self._report.with_suffix(".killed")
        self._warn = warn
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, engine: Engine, state: EngineState, sandbox: str, previous: RelayReport | None = None) -> None:
        """Start a relay. `previous`: the last report, if the container runs already. Raises EngineError, OSError."""
        engine_id = state.engine_id
        with ExitStack() as stack:
            events = stack.enter_context(engine.open_events(engine_id))
            output = stack.enter_context(engine.attach(engine_id))
            earlier = RelayReport() if previous is None else self.fill_gap(engine, engine_id, sandbox, previous)
            files = [stack.enter_context(self._open_stream(sandbox, stream)) for stream in STREAMS]
            report = stack.enter_context(closed_after(os.open(self._report, os.O_RDWR | os.O_CREAT, 0o600)))
            fcntl.flock(report, fcntl.LOCK_EX)
            loss = RelayReport(dropped_bytes=earlier.dropped_bytes, error=earlier.error)
            relay_process.write_report(report, msgspec.json.encode(loss))

            descriptors = [report, output.fileno(), events.fileno(), *(file.fileno() for file in files)]
            arguments = [str(self._kill_marker), _stop_signal_number(state), *map(str, descriptors)]
            command, env = own_python(relay_process.__file__, *arguments)
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=descriptors,
                cwd="/",
                env=env,
                start_new_session=True,
            )

    def wait(self) -> RelayReport:
        """Block while a relay runs, and return its report; an empty one if it has left none."""
        if self._process is not None:
            self._process.wait()
        return self._read_report(fcntl.LOCK_SH)

    def poll(self) -> RelayReport | None:
        """Like `wait`, but return None while a relay runs."""
        try:
            return self._read_report(fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return None

    def _read_report(self, lock: int) -> RelayReport:
        try:
            with self._report.open("rb") as report:
                fcntl.flock(report, lock)
                return msgspec.json.decode(report.read(), type=RelayReport)
        except FileNotFoundError, msgspec.DecodeError:
            return RelayReport()

    def abort(self) -> None:
        """End the relay of a container whose start has failed, and remove its files."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self.remove()

    def mark_killed(self) -> None:
        """Record that the agent itself ends the container, for the relay and for a restarted agent."""
        with suppress(OSError):  # a full disk must not prevent the kill, which the agent's task record has too
            self._kill_marker.touch()

    def is_marked_killed(self) -> bool:
        """Whether this agent or an earlier one has called `mark_killed`."""
        return self._kill_marker.exists()

    def remove(self) -> None:
        """Remove the relay's files."""
        for path in (self._report, self._kill_marker, self._report.with_suffix(STATE_SUFFIX)):
            with suppress(OSError):  # the next start tries again
                path.unlink()

    def fill_gap(self, engine: Engine, engine_id: str, sandbox: str, previous: RelayReport) -> RelayReport:
        """Append what the engine has logged since the last relay. Returns `previous`, with an error if that output
        could not be written. Raises EngineError."""
        until_s = time.time()
        for stream in STREAMS:
            try:
                with self._open_stream(sandbox, stream) as file:
                    found = os.fstat(file.fileno())
                    since_s = max(previous.detached_s, found.st_mtime if found.st_size else 1.0)
                    with ignoring("refused"):  # the engine keeps no log
                        overlap = engine.read_log(engine_id, stream, since_s, min(until_s, since_s + OVERLAP_S))
                        known = _count_known_entries(file, list(islice(overlap, MAX_OVERLAP_ENTRIES)))
                        file.writelines(islice(engine.read_log(engine_id, stream, since_s, until_s), known, None))
                if stream == "stderr":
                    add_warning(sandbox, GAP_NOTE)
            except OSError as error:
                self._warn(f"{stream}: {error.strerror}")
                previous = msgspec.structs.replace(previous, error=str(error.strerror))
        return previous

    def _open_stream(self, sandbox: str, stream: str) -> BinaryIO:
        """Open a stream's file for appending. If the task has replaced that file, its output is discarded."""
        flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK | os.O_NOCTTY | os.O_NOFOLLOW
        try:
            with (
                closed_after(open_sandbox(sandbox)) as directory,
                closed_after(os.open(stream, flags, 0o644, dir_fd=directory)) as descriptor,
            ):
                found = os.fstat(descriptor)
                if stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                    return os.fdopen(os.dup(descriptor), "ab")
        except OSError as error:
            if error.errno not in (errno.ELOOP, errno.EISDIR, errno.ENXIO, errno.EACCES, errno.ETXTBSY):
                raise
        self._warn(f"{stream}: it is not a file any more")
        return Path(os.devnull).open("r+b")


def _stop_signal_number(state: EngineState) -> str:
    """The container's stop signal as the engine's events show it; empty if its name is not known here."""
    name = (state.stop_signal or "TERM").upper().removeprefix("SIG")
    if name.isdecimal():
        return str(int(name))
    known = signal.Signals.__members__.get(f"SIG{name}")
    return "" if known is None else str(known.value)


def _count_known_entries(file: BinaryIO, entries: Sequence[bytes]) -> int:
    """The largest number of leading entries with which the file ends."""
    joined = memoryview(b"".join(entries))
    size_bytes = os.fstat(file.fileno()).st_size
    tail = os.pread(file.fileno(), len(joined), max(0, size_bytes - len(joined)))

    count = len(entries)
    while not tail.endswith(joined):
        count -= 1
        joined = joined[: len(joined) - len(entries[count])]
    return count
