"""The relay of one Docker container: a small process that outlives the agent, and ends with the container.

The relay appends the container's raw output to the sandbox's files. The engine's own log would not do, because that log
is rotated and holds only text. The relay also reads the engine's events, which alone tell whether the engine has
stopped the container. At its end the relay writes a report (`RelayReport` in relay.py).

Run as a script, with nothing but the standard library.
"""

import json
import os
import select
import sys
import time
from contextlib import suppress

HEADER_BYTES = 8
"""The size of a frame's header: the stream's number, three zeros, and the size. (Docker Engine API, ContainerAttach)"""
READ_BYTES = 256 << 10
"""The size of one read from the engine."""
REPORT_BYTES = 1_024
"""The fixed size of a report. A report is padded and overwritten in place, so that it can still be written when the
disk is full.
"""
STOP_WAIT_S = 60.0
"""How long the relay waits after `die` for the event `stop`, if the engine has sent the container's stop signal. An
engine that stops many containers at once sends that event seconds late."""
DESTROY_WAIT_S = 2.0
"""How long the relay waits after `die` for the event `destroy`, if the engine has sent any other signal."""
END_WAIT_S = 10.0
"""How long the end of the output may follow the event `die` in silence, or the other way round."""


def _read(descriptor: int) -> bytes:
    try:
        return os.read(descriptor, READ_BYTES)
    except ConnectionError:  # the engine was killed
        return b""


def write_report(file: int, report: bytes) -> None:
    """Replace the JSON in the report's file. Raises OSError."""
    os.pwrite(file, report.ljust(REPORT_BYTES), 0)


class _Output:
    """Splits the engine's frames into the two files."""

    def __init__(self, stdout: int, stderr: int, report_file: int) -> None:
        self._stdout = stdout
        self._stderr = stderr
        self._buffer = bytearray()
        self._report_file = report_file
        earlier = json.loads(os.pread(report_file, REPORT_BYTES, 0))
        self.dropped_bytes: int = earlier["dropped_bytes"]
        self.error: str = earlier["error"]

    def feed(self, data: bytes) -> None:
        self._buffer += data
        while len(self._buffer) >= HEADER_BYTES:
            end = HEADER_BYTES + int.from_bytes(self._buffer[4:HEADER_BYTES])
            if len(self._buffer) < end:
                return
            file = self._stdout if self._buffer[0] == 1 else self._stderr
            self._write(file, self._buffer[HEADER_BYTES:end])
            del self._buffer[:end]

    def _write(self, file: int, data: bytearray) -> None:
        try:
            while data:
                del data[: os.write(file, data)]
        except OSError as error:
            self.dropped_bytes += len(data)
            self.error = str(error.strerror)
            loss = {"dropped_bytes": self.dropped_bytes, "error": self.error}
            with suppress(OSError):  # only in case that the relay is killed; the last report has the loss too
                write_report(self._report_file, json.dumps(loss).encode())


class Events:
    """Collects a container's events from Docker Engine, which arrive as lines of JSON."""

    def __init__(self) -> None:
        self._partial_line = b""
        self.actions: set[str] = set()
        self.signals: set[str] = set()
        self.exit_code: int | None = None

    def feed(self, data: bytes) -> None:
        """Take the next bytes of the stream."""
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            event = json.loads(line)
            self.actions.add(event["Action"])
            if event["Action"] == "kill":
                self.signals.add(event["Actor"]["Attributes"].get("signal", ""))
            exit_code = event["Actor"]["Attributes"].get("exitCode")
            if event["Action"] == "die" and exit_code is not None:
                self.exit_code = int(exit_code)


def _copy_output(output_socket: int, output: _Output, event_socket: int, events: Events) -> None:
    receivers = {output_socket: output.feed, event_socket: events.feed}
    while output_socket in receivers:
        readable = _wait_readable(list(receivers), END_WAIT_S if "die" in events.actions else None)
        if not readable:
            return
        for descriptor in readable:
            if data := _read(descriptor):
                receivers[descriptor](data)
            else:
                del receivers[descriptor]


def _read_last_events(event_socket: int, events: Events, kill_marker: str, stop_signal: str) -> None:
    while not events.actions & {"stop", "destroy"}:
        has_died = "die" in events.actions
        may_be_stopped = "kill" in events.actions and not os.access(kill_marker, os.F_OK)
        if has_died and not may_be_stopped:
            return

        may_have_stop_signal = not stop_signal or stop_signal in events.signals
        after_death_s = STOP_WAIT_S if may_have_stop_signal else DESTROY_WAIT_S
        if not _wait_readable([event_socket], after_death_s if has_died else END_WAIT_S):
            return

        data = _read(event_socket)
        if not data:
            if has_died:  # the engine has signalled the container, and has then ended itself
                events.actions.add("stop")
            return
        events.feed(data)


def _wait_readable(descriptors: list[int], timeout_s: float | None) -> list[int]:
    poll = select.poll()  # the numbers are the agent's, and may be too high for select(2)
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poll.poll(None if timeout_s is None else timeout_s * 1_000)]


def main() -> None:
    """Relay until the container or the engine ends. The arguments are those of `Relay.start`."""
    kill_marker, stop_signal, *descriptors = sys.argv[1:]
    report_file, output_socket, event_socket, stdout, stderr = map(int, descriptors)
    output = _Output(stdout, stderr, report_file)
    events = Events()

    _copy_output(output_socket, output, event_socket, events)
    detached_s = time.time()
    _read_last_events(event_socket, events, kill_marker, stop_signal)

    report = {
        "actions": sorted(events.actions),
        "exit_code": events.exit_code,
        "detached_s": detached_s,
        "dropped_bytes": output.dropped_bytes,
        "error": output.error,
    }
    write_report(report_file, json.dumps(report).encode())


if __name__ == "__main__":
    main()
