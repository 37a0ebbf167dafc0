"""Decides when a task's output is escaped: on a terminal, with an access table, if the task is another principal's."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Sequence

from ...runtime.client import Client
from ..terminal.escaping import Escaper

Filter = Callable[[int, bytes], bytes]
"""Returns the bytes to write to a descriptor for a piece of output."""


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
    (table,) = await client.query("access")
    if not table["enforced"]:
        return False
    owners = [row["principal"] for row in await client.query("frameworks", {"framework_id": framework_id})]
    return owners != [table.get("asker")]
