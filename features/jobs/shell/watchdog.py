"""Ends a program's work on the cluster as soon as the program is killed.

A master cannot tell a killed program from one that will return: a router, a relay or a change of address also closes
connections. The program's own host can tell. There a shell waits on a pipe, which closes when the program dies.
"""

import os
import subprocess
import sys
import threading
from collections.abc import Callable

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.logs import Log

TRY_S = 30.0
"""How long a watchdog tries to reach a master. After that the failover timeout ends the work."""


class Watchdog:
    """A watchdog process that calls a cleanup function if this process dies before `close`."""

    def __init__(self, cluster: Connection, log: Log) -> None:
        """The new process gets `cluster` as its `repr`."""
        key_dir = cluster.key_dir and os.fspath(cluster.key_dir)
        self._cluster = cluster._replace(key_dir=key_dir, timeout_s=TRY_S)
        self._log = log
        self._pid = os.getpid()
        self._shell: subprocess.Popen[bytes] | None = None
        self._code = ""

    def guard(self, function: Callable[..., None], *arguments: str) -> None:
        """Arrange `function(cluster, *arguments)`, in place of what was arranged before."""
        code = (
            f"from {Connection.__module__} import Connection; from {function.__module__} import {function.__name__}; "
            f"{function.__name__}({self._cluster!r}, *{arguments!r})"
        )
        if code == self._code:
            return

        self.close()
        command = ["/bin/sh", "-c", 'read -r _; exec "$@"', "mesos-actor-watchdog", sys.executable, "-P", "-c", code]
        try:
            # In a session of its own, it gets neither Ctrl-C nor the hang-up of the terminal.
            quiet = subprocess.DEVNULL
            self._shell = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True
            )
            self._code = code
        except OSError as error:
            text = f"if this program is killed, its work ends only after the failover timeout: {error}"
            self._log.event("warning", "no_watchdog", {"text": text})

    def guard_framework(self, framework_id: FrameworkId) -> None:
        """Arrange the teardown of this framework."""
        self.guard(tear_down, framework_id)

    def close(self, is_work_left: bool = False) -> None:
        """End the watch. If `is_work_left`, the function is called now, in the background."""
        shell = self._shell
        self._shell = None
        self._code = ""
        if shell is None or shell.stdin is None or os.getpid() != self._pid:
            return

        # Closing the pipe is what makes the shell call the function.
        if is_work_left:
            shell.stdin.close()
            threading.Thread(target=shell.wait, name="watchdog", daemon=True).start()
        else:
            shell.kill()
            shell.wait()
            shell.stdin.close()


def tear_down(cluster: Connection, framework_id: FrameworkId) -> None:
    """End a framework with its tasks. Raises Unavailable, and NotFound if it has ended."""
    cluster.request(Teardown(framework_id, new_id(), CANCELLED))
