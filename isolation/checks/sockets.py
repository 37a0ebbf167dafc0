"""Creates TCP sockets in a task's network namespace.

A socket stays in the namespace in which it was created. A privileged agent enters the namespace for that one call.
Any other agent must first enter the task's user namespace, which a process with threads cannot do, so a helper process
creates its sockets in batches.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path

from ...protocol.errors import MesosActorError, Unavailable
from ...protocol.messages.checks import StartCheck
from ..confinement.syscalls import CLONE_NEWNET, setns
from ..exec_sessions.target import Targets

BATCH_SOCKETS = 32
OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
HELPER = Path(__file__).with_name("socket_helper.py")
_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK


class TaskSockets:
    """The source of one check's sockets."""

    def __init__(self, order: StartCheck, targets: Targets) -> None:
        self._order = order
        self._targets = targets
        self._family = socket.AF_INET6 if order.check.ipv6 else socket.AF_INET
        #: None until the first probe has looked whether the agent gave the task another network than the host's.
        self._is_on_host: bool | None = None if order.launch.command.is_on_host_network else False
        self._namespace: int | None = None
        self._spare: list[int] = []

    def take(self) -> Generator[bool, None, socket.socket]:
        """Return a new non-blocking socket; yields False while it waits. Raises Unavailable."""
        try:
            if self._is_on_host is None:
                self._is_on_host = not self._targets.has_joined_network(self._order.launch)
            if self._is_on_host:
                return socket.socket(self._family, _STREAM)
            if self._namespace is None:
                self._namespace = self._targets.open_network(self._order.launch, self._order.pid)
            if not self._spare:
                try:
                    return self._create_inside(self._namespace)
                except PermissionError:
                    yield from self._ask_helper(self._namespace)
            return socket.socket(self._family, _STREAM, fileno=self._spare.pop())
        except (MesosActorError, OSError) as error:
            raise Unavailable(f"cannot create a socket in the task's network: {error}") from None

    def _create_inside(self, namespace: int) -> socket.socket:
        with OWN_NAMESPACE.open("rb", buffering=0) as own:
            setns(own.fileno(), CLONE_NEWNET)  # proves that this thread may return
            setns(namespace, CLONE_NEWNET)
            try:
                return socket.socket(self._family, _STREAM)
            finally:
                setns(own.fileno(), CLONE_NEWNET)

    def _ask_helper(self, namespace: int) -> Generator[bool, None, None]:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        argv = [sys.executable, "-I", "-S", str(HELPER), str(int(self._family)), str(BATCH_SOCKETS)]
        with ours, theirs, subprocess.Popen(argv, stdin=namespace, stdout=theirs.fileno(), env={}) as helper:
            theirs.close()
            try:
                while helper.poll() is None:
                    yield False
            finally:
                helper.kill()
            problem, self._spare, _, _ = socket.recv_fds(ours, 1_000, BATCH_SOCKETS)
        for descriptor in self._spare:
            os.set_inheritable(descriptor, False)
        if not self._spare:
            raise Unavailable(problem.decode().strip() or f"no socket from the helper (status {helper.returncode})")

    def close(self) -> None:
        """Close the unused sockets and the namespace."""
        for descriptor in (*self._spare, self._namespace):
            if descriptor is not None:
                os.close(descriptor)
