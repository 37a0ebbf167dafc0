"""The ledger on a pretended file system that enforces project quotas, through the disk isolator."""

from __future__ import annotations

import random
import threading
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.disk import ledger
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.disk.isolator import DiskIsolator
from mesos_actor.isolation.disk.ledger import DiskLedger
from mesos_actor.isolation.disk.limit import FIRST_VOLUME_PROJECT
from mesos_actor.isolation.pipeline.isolator import IsolatorError, Wait
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import Command, GroupVolume
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.disk.test_isolator import FRAMEWORK, MIB, Bench, PretendedQuotas, PretendedSchedule

SIZE_MIB, MARGIN_MIB = 1_000, 20


class Quotas(PretendedQuotas):
    def usage(self, project: int) -> tuple[int, int]:
        return self.used_bytes(project), self.used_inodes(project)

    def both_limits(self, project: int) -> tuple[int, int]:
        return self.limits[project], self.inode_limits[project]

    def limit_bytes(self, project: int) -> int:
        return self.limits[project]


class Disk(Bench):
    def __init__(self, work_dir: Path) -> None:
        self.kernel = Quotas()
        super().__init__(work_dir, self.kernel)

    def start(self) -> None:
        self.ledger = DiskLedger(self.work_dir, MARGIN_MIB * MIB // 2, lambda _: self.space())
        self.isolator = DiskIsolator(
            self.work_dir, ledger=self.ledger, schedule=PretendedSchedule, open_quotas=self._open
        )
        self.isolator.start(self)

    def space(self) -> Space:
        return Space(SIZE_MIB * MIB, SIZE_MIB * MIB - sum(self.kernel.used.values()))

    def order(self, name: str, disk_mib: int, command: Command = Command(()), **fields: Any) -> LaunchContainer:  # noqa: B008
        """The team is the name's first letter."""
        size = Resources.of(disk=disk_mib)
        return LaunchContainer(ContainerId(name), FRAMEWORK, command, size, team_name=name[0], **fields)

    def admit(self, name: str, disk_mib: int, **fields: Any) -> Wait | None:
        (sandbox := self.sandbox(name)).mkdir(parents=True)
        wait = self.isolator.admit(self.order(name, disk_mib, **fields), str(sandbox))
        self.ledger.balance()
        return wait

    def project(self, name: str) -> int:
        return self.kernel.projects[str(self.sandbox(name))]

    def room_mib(self, name: str) -> int:
        return max(0, self.kernel.limits[self.project(name)] - self.kernel.used_bytes(self.project(name))) // MIB

    def write(self, name: str, size_mib: int) -> None:
        self.kernel.used[self.project(name)] = self.kernel.used_bytes(self.project(name)) + size_mib * MIB

    def end(self, name: str) -> None:
        self.isolator.ended(ContainerId(name))
        self.isolator.cleanup(ContainerId(name))


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(tmp_path)


@pytest.mark.parametrize("seed", range(4))
def test_the_quotas_never_exceed_the_disk_and_no_request_is_taken_back(disk: Disk, seed: int) -> None:
    rng, names, granted = random.Random(seed), list[str](), dict[str, int]()
    for step in range(100):
        name, action = rng.choice(names) if names else "", rng.randrange(8) if names else 0
        if action < 2:
            names.append(name := f"{rng.choice('abc')}{step}")
            size_mib, is_default = rng.randrange(1, 400), rng.random() < 0.5
            disk.admit(name, size_mib, has_default_disk=is_default)
            granted[name] = 0 if is_default else min(size_mib, disk.room_mib(name))
        elif action < 5:
            disk.write(name, rng.randint(0, disk.room_mib(name)))
        elif action == 5:
            disk.kernel.used[disk.project(name)] = 0
        elif action == 6:
            disk.end(name)
            granted.pop(name, 0)
        elif rng.random() < 0.3:
            disk.restart()
        disk.ledger.balance()
        assert sum(map(disk.room_mib, names)) <= disk.space().free_bytes // MIB - MARGIN_MIB + 1
        assert all(disk.kernel.limits[disk.project(one)] >= size_mib * MIB for one, size_mib in granted.items())


def test_a_launch_waits_until_room_is_made(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger, "_CANCEL_POLL_S", 0.01)
    disk.admit("lab", 700)
    disk.write("lab", 700)
    disk.end("lab")
    wait, report = disk.admit("ads", 500), disk.ledger.balance()
    assert wait is not None and report is not None
    (waiter := threading.Thread(target=wait, args=(threading.Event(),))).start()
    waiter.join(0.05)
    assert (waiter.is_alive(), (report.needed - report.free) // MIB, disk.room_mib("ads")) == (True, 225, 275)

    disk.write("lab", -700)
    disk.ledger.balance()
    waiter.join(5)

    assert (waiter.is_alive(), disk.room_mib("ads"), disk.admit("web", 100)) == (False, 510, None)


def test_a_launch_never_starts_without_its_room_or_that_of_its_volumes(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("MAX_WAIT_S", "MAX_LOAN_WAIT_S"):
        monkeypatch.setattr(ledger, name, 0)
    disk.admit("lab", 700)
    disk.write("lab", 700)
    disk.end("lab")
    (volume := disk.work_dir / "volumes/roles/lab/v.1").mkdir(parents=True)
    disk.kernel.set_limit(FIRST_VOLUME_PROJECT + volume.stat().st_ino, 400 * MIB)
    bound = BoundVolume(VolumeDirectory("lab", "v", "1"), "v", False, False)
    waits = [disk.admit("ads", 500), disk.admit("lab2", 1, has_default_disk=True, volumes=(bound,))]
    without_request = disk.admit("web", 1, has_default_disk=True)
    assert without_request is not None
    without_request(threading.Event())

    for wait in waits:
        assert wait is not None
        with pytest.raises(IsolatorError, match="could not make room") as raised:
            wait(threading.Event())
        assert raised.value.reason == "full"
    disk.write("lab", -700)
    disk.ledger.balance()
    for wait in filter(None, waits):
        wait(threading.Event())


def test_a_task_without_a_request_can_write_while_a_launch_waits(disk: Disk) -> None:
    disk.admit("web", 100, has_default_disk=True)
    disk.admit("lab", 700)
    disk.write("lab", 700)
    disk.end("lab")
    disk.admit("lab2", 500)
    for _ in range(5):
        disk.ledger.balance()

    assert (disk.room_mib("web"), disk.room_mib("lab2")) == (4, 274)


def test_a_volume_and_a_grown_executor_keep_their_room(disk: Disk) -> None:
    (volume := disk.work_dir / "volumes/roles/ads/v.1").mkdir(parents=True)
    disk.kernel.set_limit(FIRST_VOLUME_PROJECT + volume.stat().st_ino, 400 * MIB)
    disk.admit("ads", 100, has_default_disk=True)
    disk.admit("lab", 900, has_default_disk=True)
    disk.isolator.update(ContainerId("ads"), disk.order("ads", 500))
    disk.ledger.balance()

    assert (disk.room_mib("ads"), disk.room_mib("lab")) == (510, 60)


def test_an_overcommitted_disk_gives_all_their_limits(disk: Disk) -> None:
    disk.admit("ads", 2_000)
    disk.ledger.is_tolerated = True

    assert (disk.admit("web", 100, has_default_disk=True), disk.room_mib("web"), disk.room_mib("ads")) == (
        None,
        110,
        2_010,
    )


def test_an_ended_sandbox_is_closed_once_its_group_volumes_are_unused(disk: Disk) -> None:
    command = Command((), group_volumes=(GroupVolume("shared", "shared"),))
    for name in ("a1", "a2"):
        disk.admit(name, 50, command=command, group_container=ContainerId("a1"))
    disk.end("a1")
    disk.restart()
    disk.isolator.cleanup(ContainerId("a1"))
    disk.ledger.balance()
    assert disk.room_mib("a1") == 60

    disk.end("a2")

    assert (disk.room_mib("a1"), disk.room_mib("a2"), list(disk.isolator.recover(()))) == (0, 0, [])
