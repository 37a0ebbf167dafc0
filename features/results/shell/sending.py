"""Uploads a client's folder to the masters, unless they have it already."""

import hashlib
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from typing import IO, Protocol

from mesos_actor.features.results.shell.stamps import recall, remember
from mesos_actor.features.results.workdirs import GONE, INCOMPLETE
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.flow import MIN_PIECE_BYTES, PIECE_BYTES, STORE_WINDOW_BYTES
from mesos_actor.protocol.messages.questions import OperationResult
from mesos_actor.protocol.messages.results import SendWorkdir
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.client import Client, new_id, refusal_error
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.runtime.clients.pipeline import Pipeline

MAX_ATTEMPTS = 10
"""The most times that an upload begins again without a piece having been stored."""


class Packable(Protocol):
    """The interface of something that can be packed and uploaded to the masters: a `packing.Folder`, or a
    large file.
    """

    def stamp(self) -> str:
        """Return a text that changes whenever the content does (stamps.py); empty if there is no such text."""
        ...

    def pack(self, file: IO[bytes]) -> None:
        """Write the content to the empty `file`."""
        ...


def send_folder(cluster: Connection, role: str, folder: Packable, *, dry_run: bool = False) -> str:
    """Return the name under which a job in `role` finds the folder. Raises InvalidInput, Unavailable."""
    stamp = folder.stamp()
    earlier_name = recall(stamp) if stamp else None
    if earlier_name is not None and (stored_name := find_workdir(cluster, role, str(earlier_name))):
        return stored_name

    with tempfile.TemporaryFile() as archive:
        folder.pack(archive)
        size_bytes = archive.tell()
        archive.seek(0)
        name = WorkdirName(hashlib.file_digest(archive, "sha256").hexdigest(), size_bytes)
        if stamp:
            remember(stamp, name)
        return _send_archive(cluster, role, name, archive, dry_run)


def _send_archive(cluster: Connection, role: str, name: WorkdirName, archive: IO[bytes], dry_run: bool) -> str:
    async def send_if_tiny(client: Client) -> OperationResult:
        stored = await client.request(SendWorkdir(new_id(), role, str(name)))
        if stored.reason == INCOMPLETE and not dry_run and name.size_bytes <= MIN_PIECE_BYTES:
            return await client.request(next(_pieces(role, name, archive, 0)))
        return stored

    # Asking, and sending a tiny folder, start faster without a loop.
    stored = cluster.ask(send_if_tiny)
    if stored.reason == INCOMPLETE and not dry_run:
        cluster.call(lambda client: _upload(client, role, name, archive))
    return stored.data.decode()


def find_workdir(cluster: Connection, role: str, workdir: str) -> str:
    """Like `send_folder`, for the name that an earlier job has used. Returns "" if that workdir is gone."""
    stored = cluster.ask(lambda client: client.request(SendWorkdir(new_id(), role, workdir)))
    return "" if stored.reason == INCOMPLETE else stored.data.decode()


def claim_workdir(cluster: Connection, role: str, workdir: str) -> str:
    """Like `find_workdir`, but raises InvalidInput if the workdir is gone."""
    name = find_workdir(cluster, role, workdir)
    if not name:
        raise InvalidInput(f"workdir: {GONE}")
    return name


def _pieces(role: str, name: WorkdirName, archive: IO[bytes], begin_bytes: int) -> Iterator[SendWorkdir]:
    archive.seek(begin_bytes)
    for offset_bytes in range(begin_bytes, name.size_bytes, PIECE_BYTES):
        yield SendWorkdir(new_id(), role, str(name), offset_bytes, (archive.read(PIECE_BYTES),))


async def _upload(client: Client, role: str, name: WorkdirName, archive: IO[bytes]) -> None:
    stored_bytes = 0
    attempts = 0
    with activity("sending the files") as progress:
        while stored_bytes < name.size_bytes:
            if attempts == MAX_ATTEMPTS:
                raise Unavailable(
                    "the masters do not confirm the files; check the network, and see: mesos-actor masters"
                )
            attempts += 1
            await client.request(SendWorkdir(new_id(), role, str(name)))  # finds the leader, which may have changed
            async for size_bytes in _send_to_leader(client, _pieces(role, name, archive, stored_bytes)):
                attempts = 0
                stored_bytes += size_bytes
                progress.fraction = stored_bytes / name.size_bytes


async def _send_to_leader(client: Client, pieces: Iterator[SendWorkdir]) -> AsyncIterator[int]:
    """Yield the size of each piece that is stored, in order, until one is lost."""
    leader = client.known_leader
    flow = client.uploads.of(leader, STORE_WINDOW_BYTES)
    with closing(Pipeline[SendWorkdir](client)) as pipeline:
        while True:
            while pipeline.has_space(flow) and (piece := next(pieces, None)) is not None:
                pipeline.send(leader, flow, piece, len(piece.chunks[0]))
            answer = await pipeline.wait() if pipeline else None
            if not isinstance(answer, OperationResult):
                return
            if not answer.ok:
                raise refusal_error(answer.reason, answer.text)
            yield len(pipeline.pop().chunks[0])
