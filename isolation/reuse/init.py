"""The duties of a reused container's runner as process 1 of a pid namespace.

The processes have the same order as in a new container (confinement/namespaces.py), and the waiter is the main process
of each task in turn. The task cannot outlive the runner here, so the runner outlives the launcher until its task ends.
It stays in the task's cgroup meanwhile, and copies the output.
"""

import contextlib
import os
import select
import signal
import socket
from collections.abc import Callable
from typing import NoReturn

from mesos_actor.isolation.confinement import wait_loops
from mesos_actor.isolation.confinement.namespaces import PidNamespace
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.reuse.output_pipes import RunnerPipes


class Init(PidNamespace):
    """The pid namespace of a reused container, whose process 1 goes on as the runner that spawns the commands. Create
    it in the process that becomes the waiter.
    """

    def __init__(self, pipes: RunnerPipes) -> None:
        super().__init__(stop_signal=0)
        self.waiter_pid = os.getpid()
        self._pipes = pipes
        self.descriptor = self._inits_end.fileno()

    def become_command(self, confine_init: Callable[[], None]) -> None:
        """Stay process 1, which is then confined like a command."""
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())

    def _command(self) -> int:
        return wait_loops.KNOWN_TO_INIT

    def prepare(self, program: Program) -> None:
        """Make ready for the command of `program`."""
        self._sandbox = program.env.get("MESOS_SANDBOX", "")
        self._receive_signals()  # they were meant for an earlier task

    def await_child(self, command: int) -> None:
        """Copy output, and pass the waiter's signals on to `command` unless that is 0, until a child can be waited
        for. Raises ChildProcessError if there is none."""
        poll = self._pipes.new_poll()
        poll.register(self.descriptor, select.POLLIN)

        while os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT | os.WNOHANG) is None:
            ready = dict(poll.poll())
            if ready.get(self._inits_end.fileno(), 0) & select.POLLHUP:
                os._exit(wait_loops.FAILED)  # the waiter died before we could ask for a signal at its death

            self._pipes.copy(ready)
            for number in self._receive_signals():
                if command:
                    with contextlib.suppress(PermissionError):  # it has become another user
                        os.kill(command, number)

    def _receive_signals(self) -> bytes:
        numbers = b""
        with contextlib.suppress(BlockingIOError):
            while number := self._inits_end.recv(1, socket.MSG_DONTWAIT):
                numbers += number
        return numbers

    def end(self, command: int) -> NoReturn:
        """End the container with the status of `command`, which has exited, as `wait_loops.run_init` does."""
        _, status = os.waitpid(command, 0)
        self._inits_end.send(wait_loops.STATUS.pack(status))
        if wait_loops.is_being_stopped():
            with contextlib.suppress(ChildProcessError):
                while True:
                    self.await_child(0)
                    os.wait()
        wait_loops.warn_of_leftovers(self._sandbox)

        self._pipes.finish()
        self._inits_end.shutdown(socket.SHUT_RD)
        self._receive_signals()  # with unread ones, the waiter would get an error in place of the status
        os._exit(0)
