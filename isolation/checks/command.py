"""Command probes, which run as exec sessions and so share the task's container, user and limits."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Generator
from contextlib import closing

from msgspec.structs import replace

from ...protocol.errors import MesosActorError, Unavailable
from ...protocol.ids import OperationId
from ...protocol.messages.checks import StartCheck
from ...protocol.messages.exec_sessions import ExecResult, ReadExec, SpawnExec
from ..exec_sessions.session import SessionProcess
from ..exec_sessions.target import Targets
from .port import Probe

MAX_COMMANDS = 128
MAX_COMMANDS_PER_TENANT = 16
"""Limits on command probes that run at once on an agent. Further probes wait."""
MAX_OUTPUT_BYTES = 200
"""The end of the command's output that is part of the result."""
_NO_ID = OperationId("")


class CommandProber:
    """`running` has the tenant of each running command probe, and is shared by all probers of the agent."""

    def __init__(self, order: StartCheck, targets: Targets, running: list[str]) -> None:
        own, check = order.launch.command, order.check
        command = replace(own, argv=check.argv, shell=False, env=own.env | dict(check.env), input=False)
        self._spawn = SpawnExec(_NO_ID, "", replace(order.launch, command=command), order.pid)
        self._targets = targets
        self._running = running

    def probe(self) -> Probe:
        running, tenant = self._running, self._spawn.launch.tenant
        while len(running) >= MAX_COMMANDS or running.count(tenant) >= MAX_COMMANDS_PER_TENANT:
            yield False
        results: deque[ExecResult] = deque()
        running.append(tenant)
        try:
            with closing(SessionProcess(self._spawn, self._targets, results.append)) as session:
                return (yield from _follow(session, results))
        except (MesosActorError, OSError) as error:
            raise Unavailable(f"cannot start the command: {error}") from None
        finally:
            running.remove(tenant)

    def close(self) -> None:
        """Do nothing: each probe ends its own session."""


def _follow(session: SessionProcess, results: deque[ExecResult]) -> Probe:
    result = yield from _next_result(results, counts=False)
    output, read_bytes = b"", 0
    while not result.error and result.wait_status is None:
        session.on_request(ReadExec(_NO_ID, "", read_bytes))
        result = yield from _next_result(results, counts=True)
        output, read_bytes = (output + result.data)[-MAX_OUTPUT_BYTES:], read_bytes + len(result.data)
        if result.data and read_bytes > MAX_OUTPUT_BYTES:
            yield True  # endless output must not hold the loop
    if result.wait_status is None:
        return None, result.error
    code = os.waitstatus_to_exitcode(result.wait_status)
    if code < 0:
        return None, f"terminated by signal {-code}"
    text = "".join(one if one.isprintable() else " " for one in output.decode(errors="replace")).strip()
    return code, f"exit status {code}: {text}".removesuffix(": ")


def _next_result(results: deque[ExecResult], counts: bool) -> Generator[bool, None, ExecResult]:
    while not results:
        yield counts
    return results.popleft()
