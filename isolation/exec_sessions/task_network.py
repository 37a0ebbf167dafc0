"""Access to a task's network for probes and forwarded connections: its addresses, its listeners, and sockets in it.

A socket stays in the namespace in which it was created. A privileged agent enters the namespace for that one call. Any
other agent must first enter the task's user namespace, which a process with threads cannot do, so a helper process
creates its sockets in batches.

Methods that may have to wait are generators, which yield False meanwhile.
"""

import contextlib
import ctypes
import errno
import functools
import ipaddress
import os
import socket
import subprocess
import sys
from collections.abc import Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import islice
from pathlib import Path

from mesos_actor.isolation.exec_sessions.target import Ids, Targets
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.runtime.own_python import own_python
from mesos_actor.runtime.system.syscalls import CLONE_NEWNET, setns

LOOPBACK = "127.0.0.1"
"""The IPv4 loopback address."""
LOOPBACK_IPV6 = "::1"
"""The IPv6 loopback address."""
BATCH_SOCKETS = 32
"""The number of sockets that one helper process creates."""
MAX_LISTENERS = 2_000
"""The most lines that are read of the kernel's table of sockets."""
OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
"""The path of the calling thread's network namespace."""
HELPER = Path(__file__).with_name("socket_helper.py")
"""The script that creates sockets in a task's network namespace."""
IP_BIND_ADDRESS_NO_PORT = 24
"""The socket option with which `bind` leaves the choice of the port to `connect`; see ip(7)."""
_LISTEN_STATE = "0A"
_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK


class TaskNetwork:
    """The network of the container whose main process is `pid`. With `as_task`, sockets in the host's network
    belong to the task's user. All methods raise Unavailable."""

    def __init__(self, launch: LaunchContainer, pid: int, targets: Targets, as_task: bool = False) -> None:
        self._as_task = as_task
        self._launch = launch
        self._pid = pid
        self._targets = targets
        self._own_address: str | None = None
        self._namespace: int | None = None
        self._spare: dict[int, list[int]] = {socket.AF_INET: [], socket.AF_INET6: []}

    @functools.cached_property
    def is_on_host(self) -> bool:
        """Whether the task uses the host's network. The agent may have given the task another network than the one that
        it asked for.
        """
        with _unavailable("look"):
            return self._launch.command.is_on_host_network and not self._targets.has_joined_network(self._launch)

    def own_address(self) -> Generator[bool, None, str]:
        """Return the IP address at which other hosts' connections arrive; empty if none is known."""
        if self._own_address is not None:
            return self._own_address

        if self.is_on_host:
            self._own_address = yield from _resolve(self._launch.default_env.get(environment.HOST_IP, ""))
        else:
            with _unavailable("look"):
                self._own_address = self._targets.container_address(self._launch)
        return self._own_address

    def listeners(self, port: int) -> list[str]:
        """Return the addresses on which something listens at a TCP port."""
        with _unavailable("look"):
            pid = os.getpid() if self.is_on_host else self._targets.network_pid(self._launch, self._pid)
            tables = (Path(f"/proc/{pid}/net/tcp"), Path(f"/proc/{pid}/net/tcp6"))
            return [address for table in tables if table.exists() for address in _read_listeners(table, port)]

    def socket_for(self, address: str) -> Generator[bool, None, socket.socket | None]:
        """Return a new non-blocking socket for connecting to `address`. None if the network does not have that address:
        behind NAT, the announced one is another machine's."""
        with _unavailable("create a socket"), contextlib.ExitStack() as undo:
            try:
                made = yield from self._create(socket.AF_INET6 if ":" in address else socket.AF_INET)
                undo.enter_context(made)
                if address != LOOPBACK:
                    made.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
                    made.bind((address, 0))
            except OSError as error:
                if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                    return None
                raise
            undo.pop_all()
        return made

    def _create(self, family: int) -> Generator[bool, None, socket.socket]:
        if self.is_on_host and self._as_task:
            return _create_as(self._targets.ids_of(self._launch, self._pid), family)
        if self.is_on_host:
            return socket.socket(family, _STREAM)
        if self._namespace is None:
            self._namespace = self._targets.open_network(self._launch, self._pid)

        spare = self._spare[family]
        if not spare:
            try:
                return _create_inside(self._namespace, family)
            except PermissionError:
                spare += yield from _ask_helper(self._namespace, family)
        return socket.socket(family, _STREAM, fileno=spare.pop())

    def close(self) -> None:
        """Close the unused sockets and the namespace."""
        for spare in self._spare.values():
            while spare:
                os.close(spare.pop())
        if self._namespace is not None:
            os.close(self._namespace)
            self._namespace = None


@contextlib.contextmanager
def _unavailable(action: str) -> Iterator[None]:
    try:
        yield
    except (MesosActorError, OSError) as error:
        raise Unavailable(f"cannot {action} in the task's network: {error}") from None


def _resolve(host: str) -> Generator[bool, None, str]:
    if not host:
        return ""
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(host))

    lookup = _start_lookup(host)
    while not lookup.done():
        yield False
    _start_lookup.cache_clear()
    return lookup.result()


@functools.lru_cache(maxsize=1)
def _start_lookup(host: str) -> Future[str]:
    """Begin to resolve a host name. All tasks ask for the agent's name, so those that ask at once share one thread."""

    def look_up() -> str:
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except OSError, UnicodeError:
            return ""  # behind NAT, an agent may announce any name
        return str(min(found)[4][0])  # IPv4 sorts first

    thread = ThreadPoolExecutor(1, "own-address")
    lookup = thread.submit(look_up)
    thread.shutdown(wait=False)
    return lookup


def _read_listeners(table: Path, port: int) -> Iterator[str]:
    """Read the addresses that listen at a port. The kernel lists the listening sockets first, and prints an address as
    32-bit words in its own byte order.
    """
    with table.open() as lines:
        for line in islice(lines, 1, MAX_LISTENERS):
            _, local, _, state, *_ = line.split()
            if state != _LISTEN_STATE:
                return
            digits, _, port_digits = local.partition(":")
            if int(port_digits, 16) == port:
                words = (int(digits[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(digits), 8))
                address = ipaddress.ip_address(b"".join(words))
                yield str(getattr(address, "ipv4_mapped", None) or address)


def _create_as(ids: Ids, family: int) -> socket.socket:
    """Create a socket as the given user. Firewalls and ident servers go by the file system ids of the thread that
    created a socket. So the host's services do not take this one for root's.
    """
    libc = ctypes.CDLL(None)
    own_group_id = libc.setfsgid(ids.group_id)
    own_user_id = libc.setfsuid(ids.user_id)
    try:
        made = socket.socket(family, _STREAM)
    finally:
        libc.setfsuid(own_user_id)
        libc.setfsgid(own_group_id)

    if os.fstat(made.fileno()).st_uid != ids.user_id:  # setfsuid reports no failure
        made.close()
        raise Unavailable(f"the agent may not act as user {ids.user_id}")
    return made


def _create_inside(namespace: int, family: int) -> socket.socket:
    with OWN_NAMESPACE.open("rb", buffering=0) as own:
        setns(own.fileno(), CLONE_NEWNET)  # proves that this thread may return
        setns(namespace, CLONE_NEWNET)
        try:
            return socket.socket(family, _STREAM)
        finally:
            setns(own.fileno(), CLONE_NEWNET)


def _ask_helper(namespace: int, family: int) -> Generator[bool, None, list[int]]:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    argv, env = own_python(str(HELPER), str(int(family)), str(BATCH_SOCKETS))
    with ours, theirs, subprocess.Popen(argv, stdin=namespace, stdout=theirs.fileno(), env=env) as helper:
        theirs.close()
        try:
            while helper.poll() is None:
                yield False
        finally:
            helper.kill()
        problem, descriptors, _, _ = socket.recv_fds(ours, 1_000, BATCH_SOCKETS)

    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    if not descriptors:
        raise Unavailable(problem.decode().strip() or f"no socket from the helper (status {helper.returncode})")
    return descriptors
