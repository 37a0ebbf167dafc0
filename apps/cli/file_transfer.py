"""Prints files of a sandbox.

A task's output is escaped on a terminal if there is an access table and the task is another principal's.
"""

import contextlib
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

from mesos_actor.features.job_client.shell.finding.names import find_task
from mesos_actor.features.job_client.shell.outputs.copying import read_pieces
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import SandboxClient
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.escaping import Escaper

type Filter = Callable[[int, bytes], bytes]
"""A function that returns the bytes to write to a descriptor for a piece of output."""


@contextlib.asynccontextmanager
async def output_filter(
    client: Client, framework_id: str, descriptors: Sequence[int], is_raw: bool
) -> AsyncIterator[Filter]:
    """Yield the filter for a framework's output, and at the end write what it has held back. Raises Unavailable."""
    terminals = [] if is_raw else list(filter(os.isatty, descriptors))
    if terminals and not await _is_foreign(client, framework_id):
        terminals = []
    escapers = {terminal: Escaper(os.device_encoding(terminal) or "utf-8") for terminal in terminals}
    try:
        yield lambda descriptor, data: escapers[descriptor].filter(data) if descriptor in escapers else data
    finally:
        for descriptor, escaper in escapers.items():
            with contextlib.suppress(OSError):  # the terminal has hung up
                os.write(descriptor, escaper.finish())


async def _is_foreign(client: Client, framework_id: str) -> bool:
    (table,) = await client.query("access")
    if not table["enforced"]:
        return False
    owners = [row["principal"] for row in await client.query("frameworks", {"framework_id": framework_id})]
    return owners != [table.get("asker")]


def in_sandbox[T](cluster: Connection, task: str, job: str, work: Callable[[SandboxClient], Awaitable[T]]) -> T:
    """Return the result of `work` in the sandbox of the task that the words mean; see `names.find_task`."""

    async def find(client: Client) -> T:
        return await work(SandboxClient(client, await find_task(client, task, job)))

    return cluster.call(find)


async def print_file(
    sandbox: SandboxClient, path: str, offset_bytes: int = 0, follow: bool = False, is_raw: bool = False
) -> None:
    """Write a file to standard output. Unless `is_raw`, another principal's file is escaped on a terminal."""
    out = sys.stdout
    terminals = [out.fileno()] if out.isatty() else []
    async with output_filter(sandbox.client, sandbox.framework_id, terminals, is_raw) as shown:
        async for piece in read_pieces(sandbox, path, offset_bytes, follow):
            out.buffer.write(shown(terminals[0], piece) if terminals else piece)
            out.buffer.flush()
