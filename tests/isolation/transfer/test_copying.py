"""The files of a move: what arrives, and what neither a hostile volume nor a hostile agent can do to the new host."""

import asyncio
import os
import stat
import struct
from collections.abc import Iterable
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement.id_ranges import FIRST_ID, IdRanges
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.transfer import link
from mesos_actor.isolation.transfer.owners import Owners
from mesos_actor.isolation.transfer.reading import read_volume, survey_volumes
from mesos_actor.isolation.transfer.records import MAX_DEPTH, Begin, Data, Finish, HardLink, Record, Survey, UnixAccount
from mesos_actor.isolation.transfer.writing import VolumeWriter
from mesos_actor.protocol import flow
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.operations import RunTransfer, TransferReport, VolumeMove
from mesos_actor.transport.lane import LaneListener
from mesos_actor.transport.routing.routes import Routes

TOP = Begin(b"", stat.S_IFDIR)
OWN = Finish(0o700, os.geteuid(), os.getegid(), 0)
WAY_OUT = (Begin(b"out", stat.S_IFLNK, link_text=b"../old"), OWN)


@pytest.fixture
def old(tmp_path: Path) -> Path:
    (tmp_path / "old").mkdir()
    (tmp_path / "old/rows").write_text("order 1")
    return tmp_path / "old"


@pytest.fixture
def new(tmp_path: Path) -> Path:
    (tmp_path / "new").mkdir()
    return tmp_path / "new"


def ranges_beside(volume: Path) -> IdRanges:
    return IdRanges(volume.with_name("ranges"), reserved=list)


def write(new: Path, records: Iterable[Record]) -> VolumeWriter:
    with closing(VolumeWriter([new], Owners(Survey(), (), ranges_beside(new)))) as writer:
        for record in records:
            writer.write(record)
        writer.digest()
    return writer


def describe(volume: Path) -> dict[Path, object]:
    found: dict[Path, object] = {}
    for path in (volume, *volume.rglob("*")):
        about = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(about.st_mode) else path.is_symlink() and path.readlink()
        found[path.relative_to(volume)] = (
            about.st_mode,
            about.st_uid,
            about.st_gid,
            about.st_nlink,
            about.st_mtime_ns,
            content,
        )
    return found


def test_owners_links_holes_and_attributes_arrive(old: Path, new: Path) -> None:
    (old / "closed").mkdir()
    (old / "closed/again").hardlink_to(old / "rows")
    (old / "closed").chmod(0o2550)
    (old / "secret").symlink_to("/etc/shadow")
    (old / os.fsdecode(b"\xff\n")).touch()
    os.mkfifo(old / "pipe")
    os.setxattr(old / "rows", "user.checksum", b"\0\1")
    with (old / "sparse").open("wb") as sparse:
        sparse.seek(4 << 20)
        sparse.write(b"middle")
        sparse.truncate(8 << 20)
    for name in ("rows", "secret", "pipe", ".") if os.geteuid() == 0 else ():
        os.lchown(old / name, 999, FIRST_ID + 5)

    assert not write(new, read_volume(old)).left_out

    assert describe(new) == describe(old)
    assert (new / "sparse").stat().st_blocks * 512 < 1 << 20
    assert os.getxattr(new / "closed/again", "user.checksum") == b"\0\1"


HOSTILE: dict[str, list[Record]] = {
    "up": [Begin(b"../old/planted", stat.S_IFREG), OWN],
    "parent": [Begin(b"..", stat.S_IFDIR), OWN],
    "through a link": [*WAY_OUT, Begin(b"out/planted", stat.S_IFREG), OWN],
    "into a link": [WAY_OUT[0], Begin(b"planted", stat.S_IFREG), OWN, OWN],
    "a link as a directory": [*WAY_OUT, Begin(b"out", stat.S_IFDIR), OWN],
    "a link as a file": [Begin(b"f", stat.S_IFLNK, link_text=b"../old/rows"), OWN, Begin(b"f", stat.S_IFREG), OWN],
    "hard link up": [HardLink(b"stolen", b"../old/rows")],
    "hard link through a link": [*WAY_OUT, HardLink(b"stolen", b"./out/rows")],
    "data for a pipe": [Begin(b"pipe", stat.S_IFIFO), Data(0, b"x"), OWN],
    "cut short": [Begin(b"half", stat.S_IFREG)],
}


@pytest.mark.parametrize("name", HOSTILE)
def test_no_record_reaches_outside(name: str, old: Path, new: Path) -> None:
    before = describe(old)

    with pytest.raises((InvalidInput, OSError)):
        write(new, [TOP, *HOSTILE[name], OWN])

    assert describe(old) == before


def test_nothing_arrives_that_lends_the_hosts_rights(new: Path) -> None:
    privileged = replace(OWN, mode=0o6755, xattrs={b"security.capability": b"x", b"trusted.overlay.opaque": b"y"})

    writer = write(new, [TOP, Begin(b"disk", stat.S_IFBLK), OWN, Begin(b"sh", stat.S_IFREG), privileged, OWN])

    assert [(path.name, stat.S_IMODE(path.stat().st_mode)) for path in new.iterdir()] == [("sh", 0o755)]
    assert writer.left_out == {"devices and sockets": 1, "privileged attributes": 2, "setuid and setgid bits": 1}


def test_a_tree_that_is_too_deep_is_refused_before_anything_stops(old: Path) -> None:
    old.joinpath(*"d" * (MAX_DEPTH + 1)).mkdir(parents=True)

    with pytest.raises(InvalidInput, match="too deep"):
        survey_volumes([old], lambda: None)


def test_a_teams_ids_follow_its_name_and_no_others(new: Path) -> None:
    ranges = ranges_beside(new)
    survey = Survey(accounts=[UnixAccount("7001:7002", 5001, 5002, FIRST_ID), UnixAccount("8001:8001", 6001, 6001)])

    owners = Owners(survey, ["7001:7002"], ranges)

    assert [*map(owners.user_id, (5001, FIRST_ID + 70, 6001))] == [7001, ranges.first_id_of(7001) + 70, 6001]
    assert [*map(owners.is_teams_user, (7001, 8001, 0))] == [True, False, False]
    acl = struct.Struct("<IHHIHHI")
    assert owners.translate_acl(acl.pack(2, 2, 7, 5001, 8, 5, 5002)) == acl.pack(2, 2, 7, 7001, 8, 5, 7002)


@pytest.mark.slow
def test_an_owner_without_an_account_is_refused(new: Path) -> None:
    survey = Survey(user_ids={5001}, accounts=[UnixAccount("no-such-user", 5001, 5001)])

    with pytest.raises(InvalidInput, match="no Unix user 'no-such-user'"):
        Owners(survey, ["no-such-user"], ranges_beside(new))


async def transfer(old: Path, new: Path) -> tuple[str, str]:
    """Run both sides, pass their reports on as the leader does, and return their digests."""
    move = VolumeMove("m", "db", ("v",), AgentId("a"), AgentId("b"), "sending")
    request = RunTransfer(move, (), TransferReport("m"), is_unused=True)
    surroundings = link.Surroundings("127.0.0.1", Routes(), ranges_beside(new), 0)
    source = link.Side(request, [old], surroundings)
    target = link.Side(request, [new], surroundings)
    tasks = [asyncio.create_task(link.send(source)), asyncio.create_task(link.receive(target))]
    while True:
        source.request = replace(request, peer=target.report)
        target.request = replace(request, peer=source.report)
        done, _ = await asyncio.wait(tasks, timeout=0.01)
        if done:
            done.pop().result()
            return source.report.digest, target.report.digest


@pytest.mark.slow
def test_lost_frames_are_sent_again(old: Path, new: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (old / "large").write_bytes(os.urandom(12 << 20))
    numbers = count()
    send = LaneListener.send
    monkeypatch.setattr(LaneListener, "send", lambda self, frame: next(numbers) % 5 and send(self, frame))
    monkeypatch.setattr(flow, "HOSTS_PATIENCE_S", 0.05)
    monkeypatch.setattr(flow, "HOSTS_BYTES_PER_S", 1 << 60)

    sent, received = asyncio.run(transfer(old, new))

    assert sent == received != ""
    assert describe(new) == describe(old)


@pytest.mark.slow
def test_a_wrong_write_changes_the_digest(old: Path, new: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda file, content, offset: pwrite(file, content.upper(), offset))

    sent, received = asyncio.run(transfer(old, new))

    assert sent != received


def test_a_full_disk_is_refused_before_the_first_file(old: Path, new: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(link, "space_of", lambda _path: Space(1 << 30, 100))

    with pytest.raises(InvalidInput, match="lacks the space"):
        asyncio.run(transfer(old, new))

    assert not list(new.iterdir())
