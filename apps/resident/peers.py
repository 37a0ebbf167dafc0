"""Mutual authentication of a command and the resident process: checks that the peer of a connection has the same
privileges, so that neither gains anything from the other.

Anybody in the network namespace can connect to an abstract socket, or take its name. So the front and the worker both
make the same checks, before any descriptor or variable is sent:

1. The kernel shows the same `circumstances` for both processes.
2. Each process proves that it may look into the other through /proc. No file shows a Landlock domain, but a process in
   one cannot look into a process outside. So two processes that can look into each other have the same domain.
3. The proof comes from the very process that was examined, and not from an earlier owner of its pid. SO_PEERPIDFD would
   tell that only from Linux 6.5 on, and only of the resident, not of its worker. So the kernel names the sender of
   each message, and an open directory in /proc stands for the process.

Kernel documents: proc(5), unix(7), "Ptrace access mode checking" in ptrace(2), userspace-api/landlock.rst.
"""

import _socket
import posix
import sys

ANSWER_S = 2.0
"""How long each end waits for a message of the other, until the command runs."""

_STATUS_FIELDS = (b"Uid", b"Gid", b"Groups", b"Cap", b"NoNewPrivs", b"Seccomp", b"Cpus_allowed", b"Mems_allowed")
_FILES = ("cgroup", "limits", "oom_score_adj")
_OPTIONAL_FILES = ("attr/current", "attr/apparmor/current", "attr/smack/current", "loginuid")
"""The labels of security modules, and the user in the audit log. They depend on how the kernel was built."""
_SCHEDULING_FIELDS = (19, 40, 41)
"""In /proc/PID/stat: the niceness, the real-time priority and the policy."""
_MAX_FILE_BYTES = 1 << 20
_NUMBER_BYTES = 8
_CREDENTIALS_BYTES = 12
"""The size of a `struct ucred`, which begins with the pid."""


class Process:
    """A process, held by its directory in /proc. Once it has been reaped, all methods raise OSError, even if another
    process has its pid."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._directory = posix.open(f"/proc/{pid}", posix.O_RDONLY | posix.O_DIRECTORY)

    def __enter__(self) -> Process:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        posix.close(self._directory)

    def read(self, name: str) -> bytes:
        """Return the content of one of its files in /proc."""
        file = posix.open(name, posix.O_RDONLY, dir_fd=self._directory)
        try:
            return posix.read(file, _MAX_FILE_BYTES)
        finally:
            posix.close(file)

    def stat_fields(self, *numbers: int) -> list[bytes]:
        """Return fields of its `stat`, numbered as in proc(5)."""
        from_third = self.read("stat").rpartition(b")")[2].split()
        return [from_third[number - 3] for number in numbers]

    def is_in_foreground(self) -> bool:
        """Whether its process group is the one that may use its controlling terminal."""
        group, terminals_group = self.stat_fields(5, 8)
        return group == terminals_group

    def circumstances(self) -> list[object]:
        """Return what a worker inherits from the resident and cannot take over from a front: ids, capabilities,
        namespaces, root, cgroup, limits, scheduling and restrictions."""
        found: list[object] = [line for line in self.read("status").splitlines() if line.startswith(_STATUS_FIELDS)]
        found += self.stat_fields(*_SCHEDULING_FIELDS)
        found += [self.read(name) for name in _FILES]
        for name in _OPTIONAL_FILES:
            try:
                found.append(self.read(name))
            except OSError as error:
                found.append(error.errno)

        for kind in sorted(posix.listdir("/proc/self/ns")):
            found.append(posix.readlink(f"ns/{kind}", dir_fd=self._directory))
        root = posix.stat("root", dir_fd=self._directory)
        found += [root.st_dev, root.st_ino, posix.readlink("root", dir_fd=self._directory)]
        return found

    def modified_ns(self, descriptor: int) -> int:
        """Return the modification time of one of its open files. Only who may look into the process can."""
        return posix.stat(f"fd/{descriptor}", dir_fd=self._directory).st_mtime_ns


def own_process() -> Process:
    """Return this process. Raises OSError if /proc is missing, or shows the pids of another namespace."""
    pid = posix.getpid()
    if posix.readlink("/proc/self") != str(pid):
        raise ProcessLookupError("/proc belongs to another pid namespace")
    return Process(pid)


def new_socket() -> _socket.socket:
    """Return a socket that keeps messages apart, and learns the sender of each."""
    link = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    link.setsockopt(_socket.SOL_SOCKET, _socket.SO_PASSCRED, 1)
    return link


def seems_equal(link: _socket.socket, ours: list[object]) -> bool:
    """Whether the peer has our circumstances. This proves less than `authenticate`, but waits for nothing: another user
    costs the resident no fork, and the front no time."""
    credentials = link.getsockopt(_socket.SOL_SOCKET, _socket.SO_PEERCRED, _CREDENTIALS_BYTES)
    try:
        with Process(_pid_in(credentials)) as peer:
            return peer.circumstances() == ours
    except OSError:
        return False


def authenticate(link: _socket.socket, ours: list[object]) -> Process:
    """Return the peer, which must call this too. Raises OSError unless it is our equal and answers in time."""
    link.settimeout(ANSWER_S)
    peers_socket, pid = _exchange(link, link.fileno())
    peer = Process(pid)
    try:
        # The secret is kept as the modification time of our socket, which only /proc shows to others. It is younger
        # than `peer`, so a sender that knows it and has that pid is `peer`, provided that `peer` still exists.
        secret = int.from_bytes(posix.urandom(_NUMBER_BYTES)) >> 2
        posix.utime(link.fileno(), ns=(0, secret))
        _exchange(link, 0)  # both secrets are in place

        answer, sender_pid = _exchange(link, peer.modified_ns(peers_socket) % (1 << 64))
        if answer != secret or sender_pid != pid or peer.circumstances() != ours:
            raise PermissionError("the peer is not our equal")
    except BaseException:
        peer.close()
        raise
    return peer


def _exchange(link: _socket.socket, number: int) -> tuple[int, int]:
    """Send a number. Returns the peer's number, and the pid of its sender. Raises OSError."""
    link.send(number.to_bytes(_NUMBER_BYTES))
    # There is space for the credentials alone, so the kernel drops any descriptors.
    data, ancillary, _, _ = link.recvmsg(_NUMBER_BYTES, _socket.CMSG_SPACE(_CREDENTIALS_BYTES))
    for _, kind, content in ancillary:
        if kind == _socket.SCM_CREDENTIALS and len(data) == _NUMBER_BYTES:
            return int.from_bytes(data), _pid_in(content)
    raise ConnectionError("the peer has gone")


def _pid_in(credentials: bytes) -> int:
    """Return the pid in a peer's credentials; 0 for a process outside our pid namespace."""
    return int.from_bytes(credentials[:4], sys.byteorder)
