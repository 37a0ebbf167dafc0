"""The supervisor of an exec session in Docker Engine: a process that relays the session's streams to the engine.

The engine starts the command with the container's confinement. Its API cannot signal such a command, so the supervisor
signals the command's process group itself. The packets to and from the agent are those of supervisor.py.
"""

import contextlib
import json
import os
import select
import signal
import socket
import termios
import threading
import time
import tty
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mesos_actor.isolation.docker.engine import CALL_TIMEOUT_S, Engine, EngineError
from mesos_actor.isolation.docker.processes import is_in_container
from mesos_actor.isolation.exec_sessions.supervisor import CUT_SHORT, is_cut_short
from mesos_actor.isolation.launcher.process_tree import stat_of
from mesos_actor.protocol.messages.exec_sessions import CHUNK_BYTES
from mesos_actor.runtime.system.portable_calls import pidfd_open

HEADER_BYTES = 8
"""The size of the header of a frame in the engine's output stream."""
POLL_S = 0.05
"""Interval at which the engine is asked whether the command has started or ended, and the window is measured."""


def main(plan_file: int, agent: int) -> None:
    """Run the session to its end."""
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    with os.fdopen(plan_file) as file:
        plan = json.load(file)
    outcome: int | str
    try:
        outcome = _Session(Engine(), plan).run(agent)
    except (EngineError, OSError) as error:
        outcome = f"the session in Docker Engine failed: {error!s:.1000}"
    with contextlib.suppress(ConnectionError):  # the agent has closed the session
        os.write(agent, json.dumps(outcome).encode())
    os._exit(0)  # a thread may still hold the lock of the output, for which finalization would wait


class _Session:
    def __init__(self, engine: Engine, plan: dict[str, Any]) -> None:
        self._engine = engine
        self._has_terminal: bool = plan["terminal"]
        self._keeps_detached: bool = plan.get("keeps_detached", False)
        self._window = (0, 0)
        self._pid = 0
        container = engine.inspect(plan["name"])
        self._engine_id = container.engine_id
        if not is_in_container(container.pid, self._engine_id) or not _may_signal(container.pid):
            raise EngineError("refused", "the agent could not end the command; run it as root on the engine's host")
        self._task_pid = container.pid
        self._task = pidfd_open(container.pid)
        if self._has_terminal:
            tty.setraw(0, termios.TCSANOW)  # the engine's terminal does the echoing and the line editing
        cwd = plan["asked_cwd"] if plan.get("asked_cwd", "").startswith("/") else None
        started = engine.start_exec(self._engine_id, plan["argv"], plan["env"], self._has_terminal, cwd)
        self._id, self._stream, self._output = started

    def run(self, agent: int) -> int | str:
        """Return the command's wait status or CUT_SHORT; SIGKILL's status if the agent closes the session first."""
        output = threading.Thread(target=self._copy_output, daemon=True)
        output.start()
        self._pid, exit_code = self._engine.inspect_exec(self._id)
        deadline_s = time.monotonic() + CALL_TIMEOUT_S
        while not self._pid and exit_code is None:
            if time.monotonic() > deadline_s:
                raise EngineError("refused", f"the command has not started after {CALL_TIMEOUT_S} s")
            time.sleep(POLL_S)
            self._pid, exit_code = self._engine.inspect_exec(self._id)
        try:
            self._resize()
            os.write(agent, b'""')
            threading.Thread(target=self._copy_input, daemon=True).start()
            while output.is_alive() or (exit_code := self._engine.inspect_exec(self._id)[1]) is None:
                self._resize()
                if select.select([agent], [], [], POLL_S)[0]:
                    if not (number := os.read(agent, 1)):
                        return signal.SIGKILL
                    self._signal(number[0])
            status = (exit_code & 0xFF) << 8
            return CUT_SHORT if self._keeps_detached and is_cut_short(status, self._task, self._task_pid) else status
        finally:
            if not self._keeps_detached:
                self._kill_session()
            elif exit_code is None:
                self._signal(signal.SIGHUP)

    def _signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            if is_in_container(self._pid, self._engine_id):
                os.killpg(self._pid, number)
        if number == signal.SIGKILL:
            self._kill_session()

    def _kill_session(self) -> None:
        """Kill the command's Unix session. The engine makes the command a session leader, so the session id also finds
        a shell's jobs.
        """
        for pid in (int(path.name) for path in Path("/proc").glob("[0-9]*")) if self._pid else ():
            if (
                (stat := stat_of(pid)) is not None
                and stat.session == self._pid
                and is_in_container(pid, self._engine_id)
            ):
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(os.getpgid(pid), signal.SIGKILL)

    def _resize(self) -> None:
        with contextlib.suppress(termios.error, EngineError):  # the client or the command has gone
            if self._has_terminal and (window := termios.tcgetwinsize(0)) != self._window:
                self._window = window
                self._engine.resize_exec(self._id, *window)

    def _copy_input(self) -> None:
        with contextlib.suppress(OSError):  # as in a shell pipeline, unread input is discarded
            while data := os.read(0, CHUNK_BYTES):
                self._stream.sendall(data)
            self._stream.shutdown(socket.SHUT_WR)

    def _frames(self) -> Iterator[tuple[int, bytes]]:
        if self._has_terminal:
            while data := self._output.read1(CHUNK_BYTES):
                yield 1, data
        else:
            while header := self._output.read(HEADER_BYTES):
                yield header[0], self._output.read(int.from_bytes(header[4:]))

    def _copy_output(self) -> None:
        with contextlib.suppress(OSError):  # the client has gone, or the command has exited with input unread
            for stream, data in self._frames():
                view = memoryview(data)
                while view:
                    view = view[os.write(1 if stream == 1 else 2, view) :]


def _may_signal(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except PermissionError:
        return False
    return True
