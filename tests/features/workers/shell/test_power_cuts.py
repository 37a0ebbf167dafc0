"""A host that loses its power during a build, or just after one, still has working environments."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.features.workers.shell import building, power_cuts
from mesos_actor.features.workers.shell.caches import directory_of
from mesos_actor.features.workers.shell.environments import describe_environment
from mesos_actor.features.workers.shell.eviction import UV_CACHE
from tests.cluster.loop_disks import LoopDisk
from tests.features.workers.shell.wheels import write_wheel

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not os.access("/dev/loop-control", os.W_OK), reason="needs root and a loop device"),
]


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LoopDisk]:
    disk = LoopDisk(tmp_path / "disk", 64 << 20)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(disk.directory))
    write_wheel(tmp_path)
    yield disk
    disk.unmount()


def build_solver() -> Path:
    wanted = describe_environment(["--no-index", "--find-links .", "solver"])
    directory = directory_of(wanted.description)
    building.build(directory, wanted, print)
    return directory


def ask_solver(directory: Path) -> str:
    return subprocess.check_output([directory / "bin/python", "-Ic", "import solver; print(solver.ANSWER)"], text=True)


def cut_power(disk: LoopDisk) -> None:
    """A neighbour's fsync has written the journal, and so the names of all new files, but not their contents."""
    with (disk.directory / "neighbour").open("w") as file:
        os.fsync(file.fileno())
    disk.cut_power()
    disk.restore_power()


def test_a_new_environment_outlives_a_power_cut(disk: LoopDisk) -> None:
    build_solver()
    cut_power(disk)

    assert ask_solver(build_solver()) == "42\n"


def act_as(monkeypatch: pytest.MonkeyPatch, boot: str, hostname: str) -> None:
    system, _, *others = os.uname()
    monkeypatch.setattr(power_cuts, "boot_id", lambda: boot)
    monkeypatch.setattr(os, "uname", lambda: os.uname_result((system, hostname, *others)))


@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_build_takes_no_file_that_a_power_cut_has_emptied(
    disk: LoopDisk, monkeypatch: pytest.MonkeyPatch, is_renamed: bool
) -> None:
    def lose_power(_descriptor: int) -> None:
        # uv's index has reached the disk, as it may at any time, and the unpacked wheel has not.
        for path in disk.directory.glob("mesos-actor/environments/uv/wheels-*/**/*.rev"):
            with path.open() as file:
                os.fsync(file.fileno())
        raise SystemExit

    with monkeypatch.context() as earlier_boot:
        act_as(earlier_boot, "earlier", "former-name" if is_renamed else os.uname().nodename)
        earlier_boot.setattr(power_cuts, "sync_file_system", lose_power)
        with pytest.raises(SystemExit):
            build_solver()
    cut_power(disk)
    (note,) = disk.directory.glob("mesos-actor/environments/uv/.unsynced/*")
    if is_renamed:
        os.utime(note, (0, 0))  # before this machine's boot

    assert ask_solver(build_solver()) == "42\n"


@pytest.mark.usefixtures("disk")
@pytest.mark.parametrize("has_failed", [False, True])
def test_a_running_or_failed_build_of_another_host_does_not_cost_the_shared_cache(
    monkeypatch: pytest.MonkeyPatch, has_failed: bool
) -> None:
    directory = build_solver()
    cached = set(directory.with_name(UV_CACHE).glob("wheels-*"))
    (directory.with_name(UV_CACHE) / ".unsynced/.nfs001").touch()  # what NFS makes of a file that is deleted while open

    with contextlib.suppress(LookupError), contextlib.ExitStack() as other_host:
        with monkeypatch.context() as there:
            act_as(there, "other", "other.example")
            other_host.enter_context(power_cuts.writing_durably(directory))
        if has_failed:
            raise LookupError
        with power_cuts.writing_durably(directory):
            pass

    with power_cuts.writing_durably(directory):
        assert cached and all(path.exists() for path in cached)
