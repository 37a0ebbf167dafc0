"""The sending and the receiving side of a transfer of volumes between agents. Each runs on a thread with a loop of its
own, and so may wait for its disk.

Each side makes a key pair, and learns the other's public key through the leader. The target connects to the source,
directly or through a master, and asks for numbered frames. Frame 0 is the survey. The link may lose a frame, so the
source keeps the last WINDOW of them, and the target asks again.
"""

import asyncio
import hashlib
import sys
import time
from collections import deque
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from mesos_actor.isolation.confinement.id_ranges import IdRanges
from mesos_actor.isolation.disk.fullness import lacking, marks, spare_bytes
from mesos_actor.isolation.disk.space import space_of, sync_file_system
from mesos_actor.isolation.transfer.owners import Owners, describe_accounts
from mesos_actor.isolation.transfer.reading import read_volume, survey_volumes
from mesos_actor.isolation.transfer.records import CHUNK_BYTES, Data, Record, Survey, digested_parts
from mesos_actor.isolation.transfer.writing import VolumeWriter
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.flow import MAX_WINDOW_BYTES, Download, Flow
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.operations import RunTransfer, TransferReport
from mesos_actor.protocol.space import fit_error
from mesos_actor.transport.lane import LaneDialer, LaneListener
from mesos_actor.transport.routing.routes import Routes

WINDOW = MAX_WINDOW_BYTES // CHUNK_BYTES
"""The number of latest frames that the source keeps for retransmission."""
MAX_FRAME_BYTES = 4 * CHUNK_BYTES
"""The largest frame that the target accepts."""
MAX_FRAME_RECORDS = 1_000
"""The most records in one frame."""
NUMBER_BYTES = 8
"""The size of a frame's number."""
POLL_S = 0.02
"""The interval at which a waiting side checks for changes."""
SILENCE_S = 60.0
"""The time without a frame after which the target gives up."""
_SOURCE = "source"


class Surroundings(NamedTuple):
    """The agent's settings and routes that a transfer of volumes needs."""

    host: str
    routes: Routes
    ranges: IdRanges
    low_bytes: int
    """The free space below which the agent starts no tasks."""


class Side:
    """The state of one side, source or target, of a transfer of volumes. The port's thread replaces `request` and sets
    `is_ended`; the side's own thread replaces `report`.
    """

    def __init__(self, request: RunTransfer, volumes: Sequence[Path], surroundings: Surroundings) -> None:
        self.request = request
        self.volumes = volumes
        self.surroundings = surroundings
        self.is_ended = False
        self.report = TransferReport(request.move.move_id)
        self.alive_s = time.monotonic()
        """When its thread last showed that no disk holds it up."""

    def update(self, **fields: Any) -> None:
        self.report = replace(self.report, **fields)

    def check_wanted(self) -> None:
        """Raises InvalidInput once the move is over."""
        self.alive_s = time.monotonic()
        if self.is_ended:
            raise InvalidInput("the move is over")

    async def wait_until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            self.check_wanted()
            await asyncio.sleep(POLL_S)


def _keep_newest(inbox: asyncio.Queue[bytes]) -> Callable[[bytes], None]:
    def put(frame: bytes) -> None:
        if inbox.full():
            inbox.get_nowait()
        inbox.put_nowait(frame)

    return put


async def _next_frame(side: Side, inbox: asyncio.Queue[bytes]) -> bytes | None:
    """Return the next frame; None if nothing comes for a moment."""
    side.check_wanted()
    try:
        async with asyncio.timeout(POLL_S):
            return await inbox.get()
    except TimeoutError:
        return None


# -- the source


async def send(side: Side) -> None:
    """Answer the target until the move is over."""
    survey = survey_volumes(side.volumes, side.check_wanted)
    survey.accounts = list(describe_accounts(side.request.users, side.surroundings.ranges))
    await side.wait_until(lambda: side.request.peer.key)

    requests: asyncio.Queue[bytes] = asyncio.Queue(2 * WINDOW)
    listener = LaneListener(side.surroundings.host, (0,), side.request.peer.key, NUMBER_BYTES, _keep_newest(requests))
    with closing(listener), closing(_batches(side)) as batches:
        side.update(key=listener.key, endpoint=listener.endpoint, total_bytes=sum(survey.used_bytes))
        frames = {0: bytes(NUMBER_BYTES) + msgpack.encode(survey)}
        newest = 0
        while True:
            side.update(is_ready=side.request.is_unused)
            request = await _next_frame(side, requests)
            if request is None:
                continue

            number = int.from_bytes(request)
            while side.request.is_unused and newest < number <= newest + WINDOW:
                newest += 1
                frames[newest] = newest.to_bytes(NUMBER_BYTES) + msgpack.encode(next(batches, []))
                frames.pop(newest - WINDOW, None)
            if number in frames:
                listener.send(frames[number])


def _batches(side: Side) -> Generator[list[Record]]:
    """Yield the volumes' records in lists that fit a frame, and then report their digest."""
    digest = hashlib.sha256()
    batch: list[Record] = []
    batch_bytes = 0
    copied_bytes = 0
    for volume in side.volumes:
        for record in read_volume(volume, may_be_linked=side.request.move.role == CHECKPOINTS):
            if batch_bytes >= CHUNK_BYTES or len(batch) >= MAX_FRAME_RECORDS:
                side.update(copied_bytes=copied_bytes)
                yield batch
                batch = []
                batch_bytes = 0

            batch.append(record)
            for part in digested_parts(record):
                digest.update(part)
                batch_bytes += len(part)
            if isinstance(record, Data):
                copied_bytes += len(record.content)
    side.update(copied_bytes=copied_bytes, digest=digest.hexdigest())
    yield batch


# -- the target


class _Download:
    """Fetches the source's frames in order. To the flow control, each frame is a piece of CHUNK_BYTES."""

    def __init__(self, side: Side, dialer: LaneDialer) -> None:
        self._side = side
        self._dialer = dialer
        self._inbox: asyncio.Queue[bytes] = asyncio.Queue(2 * WINDOW)
        self._flow = Flow.between_hosts(MAX_WINDOW_BYTES)
        self._download = Download(self._flow, 0, CHUNK_BYTES, CHUNK_BYTES)
        self._arrived: deque[bytes] = deque()
        self._endpoint = side.request.peer.endpoint
        problem = dialer.dial(_SOURCE, self._endpoint, side.request.peer.key, _keep_newest(self._inbox))
        if problem:
            raise InvalidInput(f"cannot connect to the old host: {problem}")

    async def fetch(self) -> memoryview:
        """Return the next frame. Those after the survey are asked for only from the second call on."""
        if self._download.is_complete:
            self._download = Download(self._flow, CHUNK_BYTES, sys.maxsize, CHUNK_BYTES)

        began_s = time.monotonic()
        while not self._arrived:
            # After a wait for our disk, frames that seem overdue may only be unread.
            if self._flow.is_idle or time.monotonic() - began_s >= POLL_S:
                self._ask()
            frame = await _next_frame(self._side, self._inbox)
            if frame is not None:
                offset_bytes = int.from_bytes(frame[:NUMBER_BYTES]) * CHUNK_BYTES
                self._arrived += self._download.add(offset_bytes, frame, time.monotonic())
                self._ask()
            if not self._arrived and time.monotonic() - began_s > SILENCE_S:
                raise InvalidInput(
                    f"{self._endpoint} has sent nothing for {SILENCE_S:.0f} s, directly or through a master"
                )
        return memoryview(self._arrived.popleft())[NUMBER_BYTES:]

    def _ask(self) -> None:
        for piece in self._download.next_requests(time.monotonic()):
            self._dialer.send(_SOURCE, (piece.start // CHUNK_BYTES).to_bytes(NUMBER_BYTES))


async def receive(side: Side) -> None:
    """Check that the volumes can be taken, wait until their users have stopped, and copy them to the disk."""
    with closing(LaneDialer(MAX_FRAME_BYTES, routes=side.surroundings.routes)) as dialer:
        side.update(key=dialer.key)
        await side.wait_until(lambda: side.request.peer.endpoint)
        download = _Download(side, dialer)
        survey = msgpack.decode(await download.fetch(), type=Survey)
        _check_space(side, survey)
        owners = Owners(survey, side.request.users, side.surroundings.ranges)
        side.update(is_ready=True)
        await side.wait_until(lambda: side.request.peer.is_ready)

        decoder = msgpack.Decoder(list[Record])
        disks = {volume.stat().st_dev: volume for volume in side.volumes}.values()
        with closing(VolumeWriter(side.volumes, owners)) as writer:
            while True:
                records = decoder.decode(await download.fetch())
                if not records:
                    break
                if any(lacking(space_of(volume), side.surroundings.low_bytes)[0] for volume in disks):
                    raise InvalidInput("its disk has become full; make space there")
                for record in records:
                    writer.write(record)
            digest = writer.digest()

    for volume in disks:
        sync_file_system(volume)
    left_out = ", ".join(f"{what} ({times:,})" for what, times in writer.left_out.items())
    side.update(digest=digest, note=left_out and f"the move has left out: {left_out}")


def _check_space(side: Side, survey: Survey) -> None:
    """Raises InvalidInput if the files would fill a disk so far that the agent starts no tasks."""
    spaces = {volume.stat().st_dev: space_of(volume) for volume in side.volumes}
    for volume, used_bytes, file_count in zip(side.volumes, survey.used_bytes, survey.file_counts, strict=True):
        device = volume.stat().st_dev
        space = spaces[device]
        spaces[device] = space._replace(
            free_bytes=space.free_bytes - used_bytes, free_inodes=space.free_inodes - file_count
        )
        low_bytes = side.surroundings.low_bytes
        advice = "make space there, or choose another host"
        if error := fit_error(used_bytes, spare_bytes(space, low_bytes)):
            raise InvalidInput(f"its disk lacks the space: {error}; {advice}")
        if lacking(spaces[device], low_bytes)[0] == "inodes":
            spare_files = max(0, space.free_inodes - marks(space, low_bytes)[1])
            raise InvalidInput(f"its disk lacks the inodes for {file_count:,} files, with {spare_files:,}; {advice}")
