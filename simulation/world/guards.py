"""Makes nondeterministic calls raise during a simulation, with an error that names the alternative.

Guarded: the clocks of `time`, `time.sleep`, the functions of `random`, a `random.Random` without a seed, `uuid1` and
`uuid4`, `secrets`, `os.urandom`, threads, sockets and processes. The guards are installed when `World.run` or `until`
begins and removed when it ends, so the rest of a test may use all of them. They miss functions imported by name earlier
(`from time import time`), and `datetime.now`, which is written in C. Threads that were started before the
simulation are no part of it, and are not guarded.

Three things pass: a function that the test has mocked, a library's look at a clock, and all inside `unguarded`.
"""

import contextlib
import os
import random
import secrets
import socket
import subprocess
import sys
import sysconfig
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, NoReturn

FREE = frozenset(
    {
        "_pytest",
        "bdb",
        "cmd",
        "coverage",
        "faulthandler",
        "hypothesis",
        "logging",
        "pdb",
        "pluggy",
        "pytest",
        "tempfile",
        "tqdm",
        "warnings",
    }
)
"""Exempt packages, whose calls do not affect the run. For example, log timestamps are not part of it."""
_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep

CLOCK = "read the time from `self.now_s` in a framework or executor, from `ctx.now_us` in an actor"
"""The advice in the error for a read of the real clock."""
WAIT = "set a timer: `self.set_timer` in a framework or executor, `ctx.set_timer` in an actor"
"""The advice in the error for a real sleep."""
CHANCE = "draw from `self.rng` in a framework or executor, from `ctx.rng` in an actor"
"""The advice in the error for real randomness."""
THREADS = "everything runs in one thread there; leave what needs others to code that only runs for real"
"""The advice in the error for starting a thread."""
NETWORK = (
    "send messages: `self.message` in a framework or executor, `ctx.send` in an actor; leave other connections to code "
    "that only runs for real"
)
"""The advice in the error for opening a socket."""
CHILDREN = "launch a task; how its command behaves is said by `runs`"
"""The advice in the error for starting a process."""

_CLOCKS = ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "process_time")
_CHANCES = (
    *("random", "uniform", "triangular", "randint", "choice", "randrange", "sample", "shuffle", "choices", "seed"),
    *("normalvariate", "lognormvariate", "expovariate", "vonmisesvariate", "gammavariate", "gauss", "betavariate"),
    *("paretovariate", "weibullvariate", "getrandbits", "randbytes"),
)
GUARDED: tuple[tuple[Any, str, str, str], ...] = (
    *((time, name, f"time.{name}", CLOCK) for name in _CLOCKS),
    (time, "sleep", "time.sleep", WAIT),
    *((random, name, f"random.{name}", CHANCE) for name in _CHANCES),
    (uuid, "uuid1", "uuid.uuid1", CHANCE),
    (uuid, "uuid4", "uuid.uuid4", CHANCE),
    *(
        (secrets, name, f"secrets.{name}", CHANCE)
        for name in ("token_bytes", "token_hex", "token_urlsafe", "randbelow")
    ),
    (os, "urandom", "os.urandom", CHANCE),
    *([(os, "getrandom", "os.getrandom", CHANCE)] if hasattr(os, "getrandom") else []),
    (os, "fork", "os.fork", CHILDREN),
    (os, "system", "os.system", CHILDREN),
    (threading, "Thread.start", "threading.Thread.start", THREADS),
    # The classes stay in place, for `isinstance` and for subclasses.
    (socket, "socket.__init__", "socket.socket", NETWORK),
    (socket, "socketpair", "socket.socketpair", NETWORK),
    (subprocess, "Popen.__init__", "subprocess.Popen", CHILDREN),
)
"""The guarded functions, each as (module, function or method, display name, suggested alternative)."""
_HOMES = ("time", "random", "uuid", "secrets", "posix", "threading", "socket", "subprocess", None)
"""The values of `__module__` of the guarded functions. A method that is written in C has None."""


class NondeterminismError(AssertionError):
    """The error for a call of a nondeterministic function inside a simulation."""


_tripped: list[NondeterminismError] = []
"""The first violation since the guards were installed. Raised at the end even if an actor or driver caught it."""
_lifted = 0
"""The depth of `unguarded` blocks."""
_thread_id = 0
"""The thread that runs the simulation."""
_depth = 0
"""The depth of `guarded` blocks."""
_guards: dict[str, tuple[object, object]] = {}
"""Display name -> the real function and its guard."""
_packages_under_test = {"mesos_actor", "pysyncobj"}
"""The packages that do not count as libraries, wherever they are installed."""


def guard_package_of(author: object) -> None:
    """Keep the clocks from the package that defines this object's class, even if that package is installed."""
    _packages_under_test.add(type(author).__module__.partition(".")[0])


def _is_free(caller: str) -> bool:
    # A module that was imported during a simulation may keep a guard for good, by `from time import time`.
    is_simulating = _depth > 0 and threading.get_ident() == _thread_id
    return not is_simulating or bool(_lifted) or caller.partition(".")[0] in FREE


def is_library(frame: FrameType) -> bool:
    """Whether the frame's code is installed, and is not under test."""
    if frame.f_globals.get("__name__", "").partition(".")[0] in _packages_under_test:
        return False
    path = frame.f_code.co_filename
    return path.startswith(_STANDARD_LIBRARY) or "/site-packages/" in path or "/dist-packages/" in path


def _refuse(text: str) -> NoReturn:
    way_out = "If no decision depends on the call, mock it, or put it inside `with mesos_actor.testing.unguarded():`"
    error = NondeterminismError(f"{text}. {way_out}")
    if not _tripped:
        _tripped.append(error)
    raise error


def _guard(real: Callable[..., Any], called: str, instead: str) -> Callable[..., Any]:
    def guarded(*args: Any, **kwargs: Any) -> Any:
        frame = sys._getframe(1)
        caller = frame.f_globals.get("__name__", "")
        if _is_free(caller) or (instead == CLOCK and is_library(frame)):
            return real(*args, **kwargs)
        _refuse(
            f"{called} was called by {caller or 'somebody'} inside a simulation, which would be another run next time: "
            f"{instead}"
        )

    return guarded


def _seed(self: random.Random, a: Any = None, version: int = 2) -> None:
    caller = sys._getframe(2).f_globals.get("__name__", "") if a is None else ""
    if a is None and not _is_free(caller):
        _refuse(
            f"random.Random() without a seed was made by {caller or 'somebody'} inside a simulation, which would be "
            f"another run next time: {CHANCE}, or give it a seed"
        )
    _real_seed(self, a, version)


_real_seed = random.Random.seed


def _install_guards() -> list[tuple[Any, str, object, object]]:
    """Guard each function that the test has not replaced. Returns their owners, names, real functions and guards."""
    installed = []
    for module, path, called, instead in GUARDED:
        class_name, _, name = path.rpartition(".")
        owner = getattr(module, class_name) if class_name else module
        present: Any = getattr(owner, name, None)
        if called not in _guards:
            # The real functions cannot be noted at the import, which may itself happen under a test's mocks.
            if getattr(present, "__module__", "") not in _HOMES or hasattr(present, "mock_calls"):
                continue
            _guards[called] = (present, _guard(present, called, instead))
        real, guard = _guards[called]
        if present is real:
            setattr(owner, name, guard)
            installed.append((owner, name, real, guard))
    return installed


@contextlib.contextmanager
def guarded() -> Iterator[None]:
    """Install the guards for the block; nested use has no effect. Raises NondeterminismError at the end if a guard was
    triggered, even if that error was caught."""
    global _depth, _thread_id
    installed = []
    _depth += 1
    if _depth == 1:
        _thread_id = threading.get_ident()
        _tripped.clear()
        installed = _install_guards()
        random.Random.seed = _seed  # type: ignore[method-assign]
    try:
        yield
    finally:
        _depth -= 1
        if _depth == 0:
            for owner, name, real, guard in installed:
                if getattr(owner, name) is guard:  # else a callback has mocked the function meanwhile
                    setattr(owner, name, real)
            random.Random.seed = _real_seed  # type: ignore[method-assign]
            if _tripped:
                raise _tripped[0] from None


@contextlib.contextmanager
def unguarded() -> Iterator[None]:
    """Allow real clocks, randomness, threads, sockets and processes in a simulation, during the block.

    If a decision of your code depends on such a call, a failure may not repeat, and cannot be shrunk.

    Example:
        with unguarded():
            sim.run(for_s=60)
    """
    global _lifted
    _lifted += 1
    try:
        yield
    finally:
        _lifted -= 1
