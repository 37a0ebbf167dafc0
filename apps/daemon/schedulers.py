"""The program of the scheduler processes that a master's `schedulers` port starts, and of their zygote."""

import asyncio
import contextlib
import gc
import os
import resource
import signal
import socket
import sys
import time
from pathlib import Path

import msgspec

from mesos_actor.features.job_extensions import load_schedulers
from mesos_actor.features.jobs.hosting.runner import SchedulerRunner
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.shell.port import ProcessConfig
from mesos_actor.runtime.logs import Log, make_log
from mesos_actor.runtime.loop import Runtime, RuntimeSettings
from mesos_actor.runtime.session import dialling
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.runtime.system import zygote
from mesos_actor.transport.security import Keys

OTHER_KINDS = load_schedulers()
"""The function that makes a scheduler, for each kind of job. They are loaded with this module, so that the zygote has
them.
"""
NICENESS = 5
"""The niceness that a scheduler process adds to its master's. Three busy processes then weigh as much as
their master.
"""
MAX_DATA_BYTES = 2 << 30
"""The memory limit of a process (RLIMIT_DATA)."""
GC_AFTER = 700
"""The garbage collector's threshold: Python's default, in place of the command line's."""
OOM_SCORE_ADJ = 1_000
"""The OOM score adjustment of a scheduler process. If the host runs out of memory, the kernel kills scheduler processes
before their master.
"""
WATCHDOG_S = 120
"""How long a scheduler process's loop may be blocked before SIGALRM ends the process. Normally its master, if alive,
has killed it before.
"""
CLOCK_STEP_S = 5.0
"""The largest step of the wall clock, or suspension of the host, that does not restart a process with cron jobs."""


def _follow_wall_clock(runtime: Runtime, offset_s: float) -> None:
    """Stop the runtime if the wall clock has jumped. Actors read that clock only at the start of their process."""
    if abs(time.time() - time.monotonic() - offset_s) > CLOCK_STEP_S:
        runtime.log.event("warning", "clock_stepped", {"text": "the wall clock has jumped; restarting cron schedulers"})
        runtime.request_stop()
    else:
        asyncio.get_running_loop().call_later(CLOCK_STEP_S, _follow_wall_clock, runtime, offset_s)


def _reset_watchdog() -> None:
    signal.alarm(WATCHDOG_S)
    asyncio.get_running_loop().call_later(WATCHDOG_S / 4, _reset_watchdog)


async def _run(config: ProcessConfig, connection: socket.socket, log: Log) -> None:
    published = Path(config.published) if config.published else None
    transport = dialling(None if config.keys is None else Keys(*config.keys, published=published), log)

    # A failed runner ends the process: a restarted one would not know which schedulers run.
    settings = RuntimeSettings(slow_handler_ms=1_000)
    runtime = Runtime(transport=transport, log=log, supervisor=Supervisor(intensity=0), settings=settings)
    runtime.spawn(
        "runner", lambda: SchedulerRunner(config.master, config.token, CronSchedule, OTHER_KINDS), restart="permanent"
    )
    async with runtime:
        asyncio.get_running_loop().add_reader(connection, runtime.request_stop)
        _reset_watchdog()
        if config.kind == "cron":
            _follow_wall_clock(runtime, time.time() - time.monotonic())
        await runtime.wait()


def _show_as(*words: str) -> None:
    with contextlib.suppress(OSError):  # only for `ps`
        zygote.show_as([sys.executable, "-m", *words])


def main(control: socket.socket) -> None:
    """Be the zygote of scheduler processes. Returns only in one of those, when it has stopped."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C in the master's terminal is for the master
    signal.signal(signal.SIGALRM, signal.SIG_DFL)  # the command line may have a handler
    gc.set_threshold(GC_AFTER)
    os.nice(NICENESS)
    with open(os.devnull, "r+b") as nothing:
        os.dup2(nothing.fileno(), 0)
        os.dup2(nothing.fileno(), 1)
    _show_as(f"{__package__}.zygote")
    connection = zygote.serve(control)
    zygote.fork_watched(connection)
    soft_bytes, hard_bytes = resource.getrlimit(resource.RLIMIT_DATA)
    if not 0 <= soft_bytes <= MAX_DATA_BYTES:
        resource.setrlimit(resource.RLIMIT_DATA, (MAX_DATA_BYTES, hard_bytes))
    with connection.makefile("rb") as lines:
        config = msgspec.json.decode(lines.readline(), type=ProcessConfig)
    _show_as(f"{__package__}.schedulers", config.kind, config.principal)
    log = make_log(config.log_style, "warning")
    try:
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORE_ADJ), encoding="ascii")
    except OSError as error:
        log.event("warning", "oom_score_not_set", {"text": str(error)})
    try:
        asyncio.run(_run(config, connection, log))
    finally:
        log.close()


if __name__ == "__main__":
    main(socket.socket(fileno=os.dup(0)))
