"""Decides when a task's output is escaped: on a terminal, with an access table, if the task is another principal's."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Sequence

from ...protocol.errors import InvalidInput
from ...runtime.client import Client, Row
from ..terminal.escaping import Escaper

Filter = Callable[[int, bytes], bytes]
"""Returns the bytes to write to a descriptor for a piece of output."""


async def enforced_table(client: Client) -> Row | None:
    """The row of the query `access`; None unless the table is enforced. Raises Unavailable."""
    try:
        return next((row for row in await client.query("access") if row["enforced"]), None)
    except InvalidInput:  # masters of release 0.1.0 do not know the query
        return None


@contextlib.asynccontextmanager
async def output_filter(
    client: Client, framework_id: str, descriptors: Sequence[int], is_raw: bool
) -> AsyncIterator[Filter]:
    """Yield the filter for a framework's output, and at the end write what it has held back. Raises Unavailable."""
    terminals = [] if is_raw else list(filter(os.isatty, descriptors))
    if terminals and not await _is_foreign(client, framework_id):
        terminals = []
    escapers = {one: Escaper(os.device_encoding(one) or "utf-8") for one in terminals}
    try:
        yield lambda descriptor, data: escapers[descriptor].filter(data) if descriptor in escapers else data
    finally:
        for descriptor, escaper in escapers.items():
            with contextlib.suppress(OSError):  # the terminal has hung up
                os.write(descriptor, escaper.finish())


async def _is_foreign(client: Client, framework_id: str) -> bool:
    if (table := await enforced_table(client)) is None:
        return False
    owners = [row["principal"] for row in await client.query("frameworks", {"framework_id": framework_id})]
    return owners != [table.get("asker")]
