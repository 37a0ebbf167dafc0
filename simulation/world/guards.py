"""Makes nondeterministic calls raise during a simulation, with an error that names the alternative.

Guarded: the clocks of `time`, `time.sleep`, the functions of `random`, a `random.Random` without a seed, `uuid1` and
`uuid4`, `secrets`, `os.urandom`, threads, sockets and processes. The guards are installed when `World.run` or `until`
begins and removed when it ends, so the rest of a test may use all of them. They miss functions imported by name earlier
(`from time import time`), and `datetime.now`, which is written in C. Threads that were started before the
simulation are no part of it, and are not guarded.
"""

from __future__ import annotations

import contextlib
import os
import random
import secrets
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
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
        "tqdm",
        "warnings",
    }
)
"""Exempt packages, whose calls do not affect the run. For example, log timestamps are not part of it."""

CLOCK = "read the time from `self.now_s` in a framework or executor, from `ctx.now_us` in an actor"
WAIT = "set a timer: `self.set_timer` in a framework or executor, `ctx.set_timer` in an actor"
CHANCE = "draw from `self.rng` in a framework or executor, from `ctx.rng` in an actor"
THREADS = "everything runs in one thread there; leave what needs others to code that only runs for real"
NETWORK = (
    "send messages: `self.message` in a framework or executor, `ctx.send` in an actor; leave other connections to code "
    "that only runs for real"
)
CHILDREN = "launch a task; how its command behaves is said by `runs`"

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
    (threading.Thread, "start", "threading.Thread.start", THREADS),
    (socket, "socket", "socket.socket", NETWORK),
    (socket, "socketpair", "socket.socketpair", NETWORK),
    (subprocess, "Popen", "subprocess.Popen", CHILDREN),
)
"""(owner, attribute, display name, suggested alternative)."""


class NondeterminismError(AssertionError):
    """A nondeterministic function was called inside a simulation."""


_tripped: list[NondeterminismError] = []
"""The first violation since the guards were installed. Raised at the end even if an actor or driver caught it."""
_lifted = 0
"""The depth of `unguarded` blocks."""
_thread_id = 0
"""The thread that runs the simulation."""


def _is_free(caller: str) -> bool:
    return bool(_lifted) or caller.partition(".")[0] in FREE or threading.get_ident() != _thread_id


def _refuse(text: str) -> NoReturn:
    error = NondeterminismError(text)
    if not _tripped:
        _tripped.append(error)
    raise error


def _guard(real: Callable[..., Any], called: str, instead: str) -> Callable[..., Any]:
    def guarded(*args: Any, **kwargs: Any) -> Any:
        caller = sys._getframe(1).f_globals.get("__name__", "")
        if _is_free(caller):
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
_GUARDS = [(where, name, _guard(getattr(where, name), called, fix)) for where, name, called, fix in GUARDED]
_REAL = [(where, name, where.__dict__[name]) for where, name, _, _ in GUARDED]
_depth = 0


@contextlib.contextmanager
def guarded() -> Iterator[None]:
    """Install the guards for the block; nested use has no effect. Raises NondeterminismError at the end if a guard was
    triggered, even if that error was caught."""
    global _depth, _thread_id
    _depth += 1
    if _depth == 1:
        _thread_id = threading.get_ident()
        _tripped.clear()
        for where, name, guard in _GUARDS:
            setattr(where, name, guard)
        random.Random.seed = _seed  # type: ignore[method-assign]
    try:
        yield
    finally:
        _depth -= 1
        if _depth == 0:
            for where, name, real in _REAL:
                setattr(where, name, real)
            random.Random.seed = _real_seed  # type: ignore[method-assign]
            if _tripped:
                raise _tripped[0] from None


@contextlib.contextmanager
def unguarded() -> Iterator[None]:
    """Let all calls pass during the block, for code whose author takes care of determinism."""
    global _lifted
    _lifted += 1
    try:
        yield
    finally:
        _lifted -= 1
