"""Processes untrusted data in a helper process, to protect the agent's memory and CPU time.

The helper is a fork of a zygote (forked_helper.py). It gets a JSON request, and the data on standard input. It runs at
low priority (nice) with memory and time limits, drops privileges as requested, and replies with one JSON value. It is
killed when the agent exits.
"""

import contextlib
import fcntl
import json
import os
import resource
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import IO, Any, cast

import msgspec

from mesos_actor.isolation.images.errors import FULL_ERRNOS
from mesos_actor.isolation.images.tar import ByteSource
from mesos_actor.protocol.space import fit_error
lazy from mesos_actor.isolation.pipeline.forked_helper import (  # the simulator also runs on other systems
    ForkedHelper,
    Zygote,
)
lazy from mesos_actor.runtime.system.syscalls import (  # clients import this module, also without Linux
    PR_SET_PDEATHSIG,
    prctl,
)

MAX_SECONDS = 1_800
"""The CPU time limit of a helper process. Also the wall-clock limit, apart from the time in which a stream is still
being piped in.
"""
NICENESS = 15
"""The default nice value of a helper process."""
COPIES_OF_DOWNLOAD = 2
"""How often a download is on the disk for a moment: as it has arrived, and in the sandbox."""
MAX_FETCHED_BYTES = 16 << 30
"""The most bytes that are fetched into one sandbox, whatever the task's `disk`."""
TEMPORARY_STATUSES = frozenset({202, 408, 429, *range(500, 600)}) - {501, 505}
"""The HTTP statuses that mean "not now" (SourceAway). By RFC 9110, 202 says that the work is not done yet, and an
unknown 5xx counts as 500. Only 501 and 505 blame the request.
"""
_PACKAGES = ("msgspec", "urllib3", "isal", "jinja2", "markupsafe")
_POLL_S = 0.1
_CHUNK_BYTES = 1 << 18
_PIPE_BYTES = 1 << 20
_MALLOC_SETTINGS = {"MALLOC_TRIM_THRESHOLD_": str(16 << 20), "MALLOC_MMAP_THRESHOLD_": str(4 << 20)}
"""The environment variables that tune a helper's malloc. Without these, glibc returns each large buffer to the kernel,
which must then clear new pages for the next.
"""


class FetchError(Exception):
    """The error raised when a URI or an image's layer cannot be fetched or unpacked. `full`: because a disk
    was full. `wanted_bytes`: how much of that disk would have to be free; 0 if that is not known.
    """

    def __init__(self, text: str, full: bool = False, wanted_bytes: int = 0) -> None:
        super().__init__(text)
        self.full = full
        self.wanted_bytes = wanted_bytes


class NoSpace(FetchError):
    """The error raised in place of writing what is known not to fit on the disk."""

    def __init__(self, needed_bytes: int, available_bytes: int) -> None:
        super().__init__(f"the host's disk has no space for it: {fit_error(needed_bytes, available_bytes)}", full=True)
        self.needed_bytes = needed_bytes
        self.available_bytes = available_bytes


def check_fit(needed_bytes: int, available_bytes: int) -> None:
    """Raise NoSpace unless so much can be written."""
    if fit_error(needed_bytes, available_bytes):
        raise NoSpace(needed_bytes, available_bytes)


class TooLarge(FetchError):
    """The error raised when a fetch exceeds a bound, so that a repeat would fail too."""


class SourceAway(FetchError):
    """A temporary error of a download or pull, after which a repeat may succeed. `retry_after_s` is the pause that the
    server asks for.
    """

    def __init__(self, text: str, retry_after_s: float = 0) -> None:
        super().__init__(text)
        self.retry_after_s = retry_after_s


def zygote_with(module: str) -> Zygote:
    """Return a zygote for the helpers that need `module`. It starts at the first request."""
    return Zygote(module, _PACKAGES, _MALLOC_SETTINGS)


def run_in_helper(
    program: str,
    request: Any,
    source: IO[bytes] | ByteSource,
    cwd: str,
    cancelled: threading.Event,
    *,
    is_file: bool,
    zygote: Zygote,
    has_advanced: Callable[[], bool] = lambda: False,
) -> Any:
    """Run `program`, Python code that ends by calling `answer`, with `request` in the directory `cwd`.
    `source` is its standard input: an open file, or a stream to pipe in if `is_file` is False. Blocks, and kills the
    process when `cancelled` is set. The time limit begins again whenever `has_advanced`, which is polled, says so.
    The process is a fork of `zygote`. Returns the reply.

    Raises FetchError, OSError if the process cannot start, and any error from reading `source`.
    """
    order = msgspec.json.encode(request).decode()
    with ForkedHelper(zygote, program, order, cast("IO[bytes]", source) if is_file else None, cwd) as process:
        try:
            if not is_file:
                _pass_on(source, process, cancelled)
            out, err = _end_of(process, cancelled, has_advanced)
        except BaseException:
            process.kill()
            raise
    try:
        answer = json.loads(out)
    except ValueError:
        raise FetchError(_why(process.returncode, err)) from None
    if "away" in answer:
        raise SourceAway(answer["away"])
    if "too_large" in answer:
        raise TooLarge(answer["too_large"])
    if "no_space" in answer:
        raise NoSpace(*answer["no_space"])
    if "error" in answer:
        raise FetchError(answer["error"], answer["full"])
    return answer["result"]


def _pass_on(source: ByteSource, process: ForkedHelper, cancelled: threading.Event) -> None:
    assert process.stdin is not None
    os.set_blocking(process.stdin.fileno(), False)
    with contextlib.suppress(PermissionError):  # above the user's limit, the pipe stays small and is only slower
        fcntl.fcntl(process.stdin, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
    with contextlib.suppress(BrokenPipeError):  # the helper has exited and reports the reason
        while not cancelled.is_set() and (data := source.read(_CHUNK_BYTES)):
            _write_all(process.stdin.fileno(), data, cancelled)
    with contextlib.suppress(BrokenPipeError):
        process.stdin.close()
    process.stdin = None


def _write_all(pipe: int, data: bytes, cancelled: threading.Event) -> None:
    """Write to a non-blocking pipe. The user whose ids the helper has can stop it, so the wait must be able to end."""
    writable = select.poll()
    writable.register(pipe, select.POLLOUT)
    began_s = time.monotonic()
    unsent = memoryview(data)
    while unsent and not cancelled.is_set():
        if writable.poll(_POLL_S * 1_000):
            unsent = unsent[os.write(pipe, unsent) :]
        elif time.monotonic() - began_s > MAX_SECONDS:
            raise FetchError(f"it takes more than {MAX_SECONDS} s")


def _end_of(process: ForkedHelper, cancelled: threading.Event, has_advanced: Callable[[], bool]) -> tuple[bytes, bytes]:
    began_s = time.monotonic()
    while True:
        if cancelled.is_set():
            raise FetchError("cancelled")
        try:
            return process.communicate(timeout=_POLL_S)
        except subprocess.TimeoutExpired:
            if has_advanced():
                began_s = time.monotonic()
            if time.monotonic() - began_s > MAX_SECONDS:
                raise FetchError(f"it takes more than {MAX_SECONDS} s") from None


def _why(status: int | None, err: bytes) -> str:
    if status == -signal.SIGXCPU:
        return f"it takes more than {MAX_SECONDS} s of processor time"
    last = err.decode(errors="replace").strip().rpartition("\n")[2]
    return f"the process that read it ended with status {status}: {last or 'it said nothing'}"


# -- in the helper process --------------------------------------------------------------------------------------------


def request_of() -> Any:
    """The request passed to this helper process."""
    return json.loads(os.environ["ORDER"])


def answer(
    work: Callable[[IO[bytes]], Any],
    max_memory_bytes: int,
    user: tuple[int, int, list[int]] | None,
    niceness: int = NICENESS,
) -> None:
    """Confine this process, call `work` with standard input, and reply with its result. `user` is the (uid, gid,
    groups) to switch to. Import all needed modules first, because that user may be unable to read them."""
    "".encode("cp437")  # preload the codec for zip file names
    die_with_parent = partial(prctl, PR_SET_PDEATHSIG, signal.SIGKILL)  # resolves its import too
    os.nice(niceness)
    for kind, most in (
        (resource.RLIMIT_CORE, 0),
        (resource.RLIMIT_DATA, max_memory_bytes),
        (resource.RLIMIT_CPU, MAX_SECONDS),
    ):
        _, hard = resource.getrlimit(kind)
        most = most if hard == resource.RLIM_INFINITY else min(most, hard)
        resource.setrlimit(kind, (most, hard))
    if user is not None:
        os.setgroups(user[2])
        os.setresgid(user[1], user[1], user[1])
        os.setresuid(user[0], user[0], user[0])
    die_with_parent()  # last, because changing the user clears it
    agent = select.poll()
    agent.register(1, 0)
    if agent.poll(0):
        os._exit(1)  # the agent has already died, so no parent-death signal will arrive
    try:
        with open(0, "rb", closefd=False) as source:
            told = {"result": work(source)}
    except SourceAway as error:
        told = {"away": str(error)}
    except TooLarge as error:
        told = {"too_large": str(error)}
    except NoSpace as error:
        told = {"no_space": (error.needed_bytes, error.available_bytes)}
    except FetchError as error:
        told = {"error": str(error), "full": error.full}
    except MemoryError:
        told = {"error": f"it takes more than {max_memory_bytes >> 20} MiB of memory", "full": False}
    except OSError as error:
        told = {"error": error.strerror or str(error), "full": error.errno in FULL_ERRNOS}
    sys.stdout.buffer.write(msgspec.json.encode(told))
