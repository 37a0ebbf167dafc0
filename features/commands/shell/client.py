"""`Commands`: starts commands on the cluster from any thread or event loop. See docs/python/commands.md."""

from __future__ import annotations

import asyncio
import itertools
import os
import secrets as random_tokens
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, Self, cast

import msgspec

from ....protocol.durations import FAILOVER_TIMEOUT_S
from ....protocol.errors import InvalidInput, LocalError
from ....protocol.ids import FrameworkId, TaskId, plain_name
from ....protocol.message_sizes import MAX_TASKS_BYTES, encoded, task_bytes
from ....protocol.messages.scheduler import Accept
from ....protocol.messages.values import Launch, Task
from ....runtime.connection import Connection
from ....runtime.credentials import Masters, credentials
from ....runtime.logs import Log
from ....runtime.session import run
from ...jobs.specs.jobs import TaskSpec
from ..scheduler import CommandScheduler
from . import nat
from .job import Job, Listener, OnOutput
from .scheduler_thread import SchedulerThread

MAX_NAME_CHARS = 64
"""A job's name is cut to this length."""
MAX_GANG_BYTES = MAX_TASKS_BYTES // 2
"""Limit on the commands and files of a gang, which is launched by one message."""


class Commands:
    """Starts commands on the cluster's agents, as one framework in a thread of its own.

    `name`, `role` and `priority` are the framework's. If this program dies or is cut off from the masters, the cluster
    kills its jobs after `failover_timeout_s`; they are then LOST here, and new ones can be started. Leaving a `with` or
    `async with` block, or the interpreter, is `close()`. If the jobs make connections of their own, `listening` says
    who accepts them: the `program`, the `jobs` or `both`. A warning then names a NAT that is in the way.
    `masters`, `key_dir`, `insecure` and `log` are the same as for `run`. The connection is made in the background: jobs
    wait for it. Raises InvalidInput, ConfigError, SecurityError.
    """

    def __init__(
        self,
        masters: Masters = None,
        *,
        name: str = "Commands",
        role: str = "*",
        priority: int = 0,
        failover_timeout_s: float = FAILOVER_TIMEOUT_S,
        listening: nat.Listening | None = None,
        key_dir: str | Path | None = None,
        insecure: bool = False,
        log: Log | None = None,
    ) -> None:
        addresses, _ = credentials(masters, key_dir, insecure, log)  # raise errors here, not in the thread
        events = log or Log(level="warning")
        scheduler = CommandScheduler(lambda text: events.event("warning", "jobs_wait", {"text": text}))
        scheduler.name = name
        scheduler.roles = (role,)
        scheduler.priority = priority
        scheduler.failover_timeout_s = failover_timeout_s
        scheduler.info()  # raises for an invalid attribute
        self._token = random_tokens.token_hex(3)
        self._numbers = itertools.count()
        schedule = partial(run, masters=addresses, key_dir=key_dir, insecure=insecure, log=events)
        self._thread = SchedulerThread(scheduler, schedule, events)
        cluster = Connection(masters, key_dir, insecure)

        def look_for_nat(registered: Future[FrameworkId]) -> None:
            if listening and registered.exception() is None:
                arguments = (cluster, registered.result(), listening, events)
                threading.Thread(target=nat.warn, args=arguments, name="nat", daemon=True).start()

        self.framework_id.add_done_callback(look_for_nat)

    def start(
        self,
        command: str | Sequence[str],
        *,
        name: str = "",
        cpus: float = 1,
        mem_mb: float = 128,
        disk_mb: float = 0,
        gpus: int = 0,
        resources: Mapping[str, float] | None = None,
        ports: int = 0,
        env: Mapping[str, str] | None = None,
        cwd: str | Path = "",
        user: str = "",
        files: Mapping[str, bytes | str] | None = None,
        uris: Sequence[str] = (),
        secrets: Sequence[str] = (),
        constraints: Sequence[str] = (),
        placement: str = "spread",
        image: str = "",
        limits: Mapping[str, float | str] | None = None,
        time_limit_s: float = 0,
        kill_grace_s: float = 3,
        retries: int = 0,
        on_output: OnOutput | None = None,
        _hold: bool = False,
    ) -> Job:
        """Queue a command and return its job at once. A list is the argument vector; a string runs through /bin/sh -c.

        `resources` are further scalars that agents declare. `ports` is how many to reserve; their numbers are in PORT0,
        PORT1, ... `files` maps names in the sandbox to contents, 4 MiB in all. `env` is added to the agent's PATH, HOME
        and LANG; this program's environment is not passed on. `time_limit_s` 0 is no limit. `retries` is how often the
        command may run again after it failed, was lost or was evicted. With `on_output(stream, data)`, the job is done
        only after its last output. The other arguments are the fields of a batch's task.

        Raises InvalidInput for an argument, and LocalError after `close` or if the framework has failed.
        """
        shell, argv = (command, ()) if isinstance(command, str) else ("", tuple(map(os.fspath, command)))
        name = name or Path(next(iter(argv or shell.split()), "")).name
        fields = {
            "name": plain_name(name, "job")[:MAX_NAME_CHARS],
            "command": argv,
            "shell": shell,
            "cpus": cpus,
            "mem": mem_mb,
            "disk": disk_mb,
            "gpus": gpus,
            "custom_resources": dict(resources or {}),
            "ports": ports,
            "env": dict(env or {}),
            "cwd": os.fspath(cwd),
            "user": user,
            "files": [_carried(path, data) for path, data in (files or {}).items()],
            "uris": uris,
            "secrets": secrets,
            "constraints": constraints,
            "placement": placement,
            "container": {"image": image} if image else None,
            "limits": dict(limits or {}),
            "time_limit": _duration(time_limit_s),
            "kill_grace": _duration(kill_grace_s),
            "retries": retries,
        }
        spec = _checked(fields)
        job = Job(f"{spec.name}-{self._token}.{next(self._numbers)}", spec, self._thread, on_output)
        if not _hold:
            self._thread.submit(job._run)
        return job

    def start_gang(self, commands: Sequence[str | Sequence[str]], **options: Any) -> list[Job]:
        """Queue one job for each command, to start together or not at all. Each gets `options`, as for `start`.

        If a job does not run after five minutes, or ends in another state than FINISHED, the others are killed. A gang
        is not retried, and other jobs of this `Commands` wait while it does. Raises like `start`, and queues nothing.
        """
        if isinstance(commands, str) or not commands:
            raise InvalidInput(f"commands: {commands!r} is not a list of commands; give at least one, in a list")
        if options.get("retries"):
            raise InvalidInput("retries: a gang is not retried; leave it out, and start a new gang after a failure")
        jobs = [self.start(command, _hold=True, **options) for command in commands]
        gang = tuple(job._run for job in jobs)
        msgspec.structs.replace(gang[0].spec, gang=True, instances=len(gang)).check("start_gang")
        if sum(task_bytes(_sample_task(run.spec)) for run in gang) > MAX_GANG_BYTES:
            raise InvalidInput(f"start_gang: the jobs exceed {MAX_GANG_BYTES} bytes; give their files as uris")
        for member in gang:
            member.gang = gang
        self._thread.submit(gang[0])
        return jobs

    @property
    def framework_id(self) -> Future[FrameworkId]:
        """The framework's id, once a master has answered. The future raises LocalError if this ends before that.
        After `failover_timeout_s` without contact, there is a new framework and a new future."""
        return self._thread.framework_id

    @property
    def jobs(self) -> list[Job]:
        """The unfinished jobs, oldest first."""
        return [cast(Listener, run.listener).job for run in self._thread.jobs()]

    @property
    def closed(self) -> bool:
        """Whether `start` is refused: after `close`, or because the framework has failed or was cancelled."""
        return self._thread.closed

    def close(self, *, kill: bool = True, wait: bool = True) -> None:
        """Refuse new jobs, and leave the cluster when all jobs have ended. `kill` ends them now; without it they run to
        their end, the pending ones too. `wait` blocks until all is over. May be called again, also to add `kill`."""
        self._thread.close(kill)
        if wait:
            self._thread.join()

    def detach(self) -> None:
        """Leave the cluster, and let the launched jobs run on for at most `failover_timeout_s`. `DetachedJobs` can
        follow them, also in another program. Here they become LOST, and pending jobs KILLED. Blocks briefly."""
        self._thread.detach()
        self._thread.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._thread.close(kill=True, has_interrupted=kind is KeyboardInterrupt)
        self._thread.join()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        self._thread.close(kill=True, has_interrupted=kind in (KeyboardInterrupt, asyncio.CancelledError))
        await asyncio.wrap_future(self._thread.ended)


def _carried(path: str, data: bytes | str) -> dict[str, Any]:
    if not path or "/" in path:
        raise InvalidInput(f"files: {path!r} is not a file's name; give a name without '/'")
    return {"name": path, "data": data.encode() if isinstance(data, str) else data}


def _duration(seconds: float) -> str:
    """`seconds` as a spec's duration, which has whole milliseconds. A positive time stays positive."""
    return f"{max(seconds, 0.001) if seconds > 0 else seconds:.3f}"


def _sample_task(spec: TaskSpec) -> Task:
    return Task(TaskId(spec.name), spec.resources("start"), spec.sample_command(), limits=spec.task_limits("start"))


def _checked(fields: dict[str, Any]) -> TaskSpec:
    """The spec with these fields. Raises InvalidInput for all that would fail later, in the scheduler's thread."""
    try:
        spec = msgspec.convert(fields, TaskSpec)
        spec.check("start")
        encoded("start", Accept(FrameworkId(""), (), (Launch((_sample_task(spec),)),)), MAX_TASKS_BYTES)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"start: {error}; correct that argument") from None
    except LocalError as error:
        raise InvalidInput(str(error)) from None
    return spec
