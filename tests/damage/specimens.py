"""What processes leave on their disks, made small: each specimen writes such a directory, and reads it as a new process
would. `damaged` harms one file of it at a time, `refused` lets the disk take no more at a random moment; both say what
became of that."""

import os
import random
import resource
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.isolation.launcher.exit_log import ExitLog
from mesos_actor.isolation.launcher.wire import LOG_NAME
from mesos_actor.isolation.pipeline.records import Assigned, ContainerRecords
from mesos_actor.protocol.errors import MesosActorError, StorageError
from mesos_actor.protocol.ids import ClusterId, ContainerId, OperationId, Role, Term
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.protocol.messages.registry import FoundCluster, SetWeight
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.raft.log import ALONE
from mesos_actor.raft.open_directory import Start, open_directory
from mesos_actor.raft.pysyncobj_core import Timing
from mesos_actor.raft.replica import Replica
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, encode_proposal
from mesos_actor.runtime.store import SqliteStore

SECTOR_BYTES = 512
HARMS = ("flip", "cut", "zero sector")


class Specimen(NamedTuple):
    """`write` fills an empty directory, and yields after each thing that is safe what a new process would believe then.
    `read` returns what one that starts there does believe, or raises. `killed`: its writer never comes to its end."""

    name: str
    write: Callable[[Path], Iterator[object]]
    read: Callable[[Path], object]
    killed: bool = False

    def make(self, directory: Path) -> None:
        """All of it, in the directory."""
        alive = directory.with_name(f"{directory.name}-alive")
        alive.mkdir()
        writing = self.write(alive)
        for _ in writing:
            if self.killed:
                shutil.copytree(alive, directory, dirs_exist_ok=True)
        if not self.killed:
            shutil.copytree(alive, directory, dirs_exist_ok=True)
        shutil.rmtree(alive)


# -- the store of agents and frameworks -------------------------------------------------------------------------------

STORE = "state.sqlite3"


def _write_store(directory: Path) -> Iterator[object]:
    store = SqliteStore(directory / STORE)
    kept: dict[str, Record] = {}
    try:
        for turn in range(60):
            new = {f"task/{turn}/{n}": UserRecord(b"%d rm /data/%d " % (n, turn) * 9) for n in range(3)}
            gone = f"task/{turn - 9}/1"
            store.apply([*(("agent", key, record) for key, record in new.items()), ("agent", gone, None)])
            store.commit()
            kept |= new
            kept.pop(gone, None)
            yield dict(sorted(kept.items()))
    finally:
        store.close()


def _read_store(directory: Path) -> object:
    store = SqliteStore(directory / STORE)
    try:
        return store.load("agent")
    finally:
        store.close()


# -- the registry of masters -------------------------------------------------------------------------------------------

SEGMENT_BYTES = 4_096


def _replica(files: DirectoryFiles, start: Start) -> Replica:
    """The only one of its group, as a master starts it, with all of its log applied."""
    rng = random.Random(1)
    opened = open_directory(files, ALONE, (ALONE,), start, SEGMENT_BYTES, rng)
    replica = Replica(opened.identity, opened.journal, opened.snapshots, RegistryStateMachine(), Timing(), rng, 1.0, 20)
    replica.journal.sync()
    replica.tick(2.0)
    replica.journal.sync()
    replica.apply_some(10_000)
    return replica


def _write_registry(directory: Path) -> Iterator[object]:
    files = DirectoryFiles(directory)
    try:
        replica = _replica(files, "initialize")
        journal = replica.journal
        members = ((ALONE, replica.members.identity.storage_id),)
        found = FoundCluster(ClusterId("c" * 16), members, "", 1)
        for number in range(120):
            command = SetWeight(Role(f"role-{number % 50}"), number * 1_000) if number else found
            proposal = Proposal(OperationId(f"m-P{number}"), Term(journal.last_term), command)
            journal.add(encode_proposal(proposal), journal.last_index + 1, journal.last_term)
            if number % 3 == 0:
                journal.sync()
                replica.tick(3.0 + number)
                replica.apply_some(100)
                if number in (42, 78):
                    replica.take_snapshot(20)
                yield replica.machine.state.records()
    finally:
        files.close()


def _read_registry(directory: Path) -> object:
    files = DirectoryFiles(directory)
    try:
        replica = _replica(files, "open")
        return replica.machine.state.records()
    finally:
        files.close()


# -- the launcher's log -----------------------------------------------------------------------------------------------


def _write_exits(directory: Path) -> Iterator[object]:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        log = ExitLog(descriptor, LOG_NAME)
        written: list[list[Any]] = []
        for number in range(90):
            name = f"task-{number}.0123456789ab"
            new: list[list[Any]] = [
                ["intent", name, f"/sandbox/{number}"],
                ["started", name, 1_000 + number, number, number + 1],
            ]
            new.append(["exited", name, number % 256, False, ""])
            for record in new:
                log.add(record)
            log.flush()
            written += new
            yield list(written)
        log.close()
    except OSError as error:
        raise StorageError(f"{LOG_NAME}: {error}") from None  # the launcher says the same, and holds the exits back
    finally:
        os.close(descriptor)


def _read_exits(directory: Path) -> object:
    """The launcher takes the rest of a damaged one; the agent is told where, and of every container that is missing."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        log = ExitLog(descriptor, LOG_NAME)
        log.close()
        return log.recovered
    finally:
        os.close(descriptor)


# -- small files ------------------------------------------------------------------------------------------------------


def _write_records(directory: Path) -> Iterator[object]:
    records = ContainerRecords(directory, Assigned)
    written = []
    try:
        for number in range(4):
            one = Assigned(ContainerId(f"task-{number}.0123456789ab"), (str(number), str(number + 9)))
            records.write(one.container_id, one)
            written.append(one)
            yield sorted(written, key=str)
    except OSError as error:
        raise StorageError(str(error)) from None  # the launch fails, and says this


def _read_records(directory: Path) -> object:
    return sorted(ContainerRecords(directory, Assigned).read(), key=str)


SPECIMENS = (
    Specimen("agent's or framework's store", _write_store, _read_store),
    Specimen("the same, killed", _write_store, _read_store, killed=True),
    Specimen("master's registry", _write_registry, _read_registry),
    Specimen("launcher's log of exits", _write_exits, _read_exits),
    Specimen("containers' records", _write_records, _read_records),
)


# -- harm -------------------------------------------------------------------------------------------------------------


def files_of(directory: Path) -> list[Path]:
    """Those that hold something; locks and the index that SQLite makes anew at each start do not."""
    found = [path for path in sorted(directory.rglob("*")) if path.is_file() and path.stat().st_size]
    return [path for path in found if not path.name.endswith(("lock", "-shm"))]


def harm(path: Path, how: str, rng: random.Random) -> str:
    """Damage the file at a random place. Returns what was done."""
    data = bytearray(path.read_bytes())
    at = rng.randrange(len(data))
    if how == "flip":
        data[at] ^= 1 << rng.randrange(8)
    elif how == "cut":
        del data[at:]
    else:
        at -= at % SECTOR_BYTES
        data[at : at + SECTOR_BYTES] = bytes(len(data[at : at + SECTOR_BYTES]))
    path.write_bytes(data)
    return f"{how} at byte {at} of {path.name}"


def _verdict(specimen: Specimen, directory: Path, right: Sequence[object]) -> str:
    """`harmless` when it reads as one of `right`, `refused` with the name of a file, or else what is wrong."""
    try:
        found = specimen.read(directory)
    except MesosActorError as error:
        return _judged(error, directory)
    except Exception as error:  # noqa: BLE001 whatever it is, no operator can do anything with it
        return f"not told: {error!r}"
    return "harmless" if found in right else "SILENTLY DIFFERENT"


def _judged(error: MesosActorError, directory: Path) -> str:
    names = [STORE, LOG_NAME, f"{directory}/", *(path.name for path in directory.rglob("*"))]
    return "refused" if any(name in str(error) for name in names) else f"refused without a file: {error}"


def damaged(specimen: Specimen, count: int, rng: random.Random, directory: Path) -> Iterator[tuple[str, str]]:
    """Damage copies of what the specimen writes: what was done, and the verdict."""
    good, reference, harmed = (directory / name for name in ("good", "reference", "harmed"))
    good.mkdir(parents=True)
    specimen.make(good)
    shutil.copytree(good, reference)
    right = specimen.read(reference)
    places = [path.relative_to(good) for path in files_of(good)]
    sizes = [(good / place).stat().st_size ** 0.5 for place in places]  # the small files get their share
    for _ in range(count):
        shutil.copytree(good, harmed)
        done = harm(harmed / rng.choices(places, sizes)[0], rng.choice(HARMS), rng)
        yield done, _verdict(specimen, harmed, [right])
        shutil.rmtree(harmed)


@contextmanager
def _no_file_longer_than(size_bytes: int) -> Iterator[None]:
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def refused(specimen: Specimen, count: int, rng: random.Random, directory: Path) -> Iterator[tuple[str, str]]:
    """Let the disk refuse to make any file longer than so much: what was refused, and the verdict. What was safe before
    must be found again; of what was refused, all or nothing."""
    whole = directory / "whole"
    whole.mkdir(parents=True)
    states = list(specimen.write(whole))
    longest = max(path.stat().st_size for path in files_of(whole))
    for _ in range(count):
        tried, limit, safe = directory / "tried", rng.randrange(longest), 0
        tried.mkdir()
        told = "harmless"
        try:
            with _no_file_longer_than(limit):
                for _ in specimen.write(tried):
                    safe += 1
        except MesosActorError as error:
            told = _judged(error, tried)
        if told in ("harmless", "refused") and safe:
            found = _verdict(specimen, tried, states[safe - 1 : safe + 1])
            told = told if found == "harmless" else f"after a refused write: {found}"
        yield f"no file longer than {limit} bytes", told
        shutil.rmtree(tried)
