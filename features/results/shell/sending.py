"""A client sends a folder to the masters, unless they have it already."""

from __future__ import annotations

import tempfile
from io import BufferedRandom
from typing import IO, Protocol

from ....actors.file_cursor import PIECE_BYTES
from ....protocol.errors import InvalidInput
from ....protocol.messages.containers import SendWorkdir
from ....protocol.validation.workdirs import WorkdirName
from ....runtime.client import Client, new_id
from ....runtime.connection import Connection
from ....runtime.progress import activity
from ..workdirs import GONE, INCOMPLETE, PIECES_PER_MESSAGE


class Packable(Protocol):
    """A `packing.Folder`, or a large file."""

    def pack(self, file: BufferedRandom) -> WorkdirName:
        """Write the content to the empty `file`, and return its name, without a team."""
        ...


def send_folder(cluster: Connection, role: str, folder: Packable, *, dry_run: bool = False) -> str:
    """Return the name under which a job in `role` finds the folder. Raises InvalidInput, Unavailable."""
    with tempfile.TemporaryFile() as archive:
        name = folder.pack(archive)

        async def send(client: Client) -> str:
            stored = await client.order(SendWorkdir(new_id(), role, str(name)))
            if stored.reason == INCOMPLETE and not dry_run:
                await _upload(client, role, name, archive)
            return stored.data.decode()

        return cluster.ask(send)


def find_workdir(cluster: Connection, role: str, workdir: str) -> str:
    """Like `send_folder`, for the name that an earlier job has used. Returns "" if that workdir is gone."""
    stored = cluster.ask(lambda client: client.order(SendWorkdir(new_id(), role, workdir)))
    return "" if stored.reason == INCOMPLETE else stored.data.decode()


def claim_workdir(cluster: Connection, role: str, workdir: str) -> str:
    """Like `find_workdir`, but raises InvalidInput if the workdir is gone."""
    name = find_workdir(cluster, role, workdir)
    if not name:
        raise InvalidInput(f"workdir: {GONE}")
    return name


async def _upload(client: Client, role: str, name: WorkdirName, archive: IO[bytes]) -> None:
    archive.seek(0)
    with activity("sending the files") as progress:
        for offset_bytes in range(0, name.size_bytes, PIECES_PER_MESSAGE * PIECE_BYTES):
            progress.fraction = offset_bytes / name.size_bytes
            pieces = [archive.read(PIECE_BYTES) for _ in range(PIECES_PER_MESSAGE)]
            await client.order(SendWorkdir(new_id(), role, str(name), offset_bytes, tuple(filter(None, pieces))))
