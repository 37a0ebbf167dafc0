"""The `disk` port: when it looks, what it tells, what becomes of the reserve, and how sandboxes are measured."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.disk.fullness import FULL_LOOK_S, Space
from mesos_actor.isolation.disk.space import RESERVE_AGAIN_S, DiskSpacePort, space_of
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.disk import DiskSpace, LookAtDisk, MeasureSandboxes, SandboxSizes
from mesos_actor.runtime.storage.reserve import PIECES, Reserve
from tests.isolation.disk.pretended_schedule import PretendedSchedule

GIB = 1 << 30
AGENT, OWN = local("agent"), Principal("local")
FRAMEWORK, A, B = FrameworkId("f"), ContainerId("a"), ContainerId("b")


class Bench:
    """The port, a file system that is as full as it is told, and time."""

    def __init__(self, work_dir: Path) -> None:
        self.schedule = PretendedSchedule()
        self.free_bytes = 50 * GIB
        self.looks = 0
        self.refuses = False
        self.told: list[Message] = []
        self.logged: list[str] = []
        self.reserve = Reserve(work_dir / "reserve", 1 << 20, self.schedule.now_s)
        self.port = DiskSpacePort(
            work_dir,
            self.reserve,
            {AGENT: GIB},
            space=self.space,
            is_full=lambda _: self.refuses,
            schedule=lambda: self.schedule,
        )
        self.port.start(self)

    def space(self, _path: Path) -> Space:
        self.looks += 1
        return Space(100 * GIB, self.free_bytes)

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> Any:
        return self.schedule.call_later(delay_us / 1e6, fn)

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self.told.append(message)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.logged.append(event)

    def after(self, seconds: float) -> list[Message]:
        self.schedule.advance(seconds)
        told, self.told = self.told, []
        return told


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_a_full_disk_is_told_until_there_is_space(bench: Bench) -> None:
    assert bench.after(10) == []
    bench.free_bytes = GIB // 2

    first, *more = bench.after(2)
    assert isinstance(first, DiskSpace)
    assert first.lacking == "space"
    assert first.missing_bytes == 2 * GIB - GIB // 2
    assert "is full: 512 MiB of 102400 MiB are free" in first.text
    assert len(more) >= 1 / FULL_LOOK_S
    bench.free_bytes = 3 * GIB
    (last,) = bench.after(10)
    assert isinstance(last, DiskSpace)
    assert last.lacking == ""


def test_the_master_and_the_agent_of_one_process_have_their_own_thresholds(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry, told = local("registry"), dict[Address, str]()
    monkeypatch.setattr(bench, "send", lambda to, space: told.update({to: space.lacking}))
    bench.port.low_bytes = {AGENT: GIB, registry: GIB // 4}

    for free_bytes, expected in (
        (GIB // 2, {AGENT: "space"}),
        (GIB // 8, {AGENT: "space", registry: "space"}),
        (GIB // 3, {AGENT: "space", registry: "space"}),
        (GIB, {AGENT: "space", registry: ""}),
        (2 * GIB, {AGENT: "", registry: ""}),
    ):
        bench.free_bytes = free_bytes
        bench.after(2)
        assert told == expected, free_bytes


def test_a_read_only_disk_is_told_until_it_may_be_written(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Reserve, "read_only", True)
    (told,) = bench.after(20)
    assert isinstance(told, ReportCondition)
    assert told.kind == "disk-read-only"
    assert told.blocks_launches is True
    assert "is read-only" in told.text
    monkeypatch.setattr(Reserve, "read_only", False)
    assert bench.after(20) == [ReportCondition("disk-read-only", "", blocks_launches=True)]


def test_a_disk_that_fills_quickly_is_looked_at_more_often(bench: Bench) -> None:
    bench.after(10)
    looks = []
    for _ in range(33):
        bench.free_bytes -= 3 * GIB // 2
        bench.after(0.1)
        looks.append(bench.looks)

    assert looks[9] - looks[0] <= 1
    assert looks[-1] - looks[-10] >= 4


def test_with_no_byte_free_the_reserve_is_given_up_and_made_again_later(bench: Bench) -> None:
    assert bench.reserve.pieces == PIECES
    bench.free_bytes = GIB // 2
    bench.after(3)
    assert bench.reserve.pieces == PIECES  # there is space for records still
    bench.free_bytes = 0
    bench.after(3)
    assert 0 < bench.reserve.pieces < PIECES
    bench.free_bytes = 50 * GIB
    bench.after(RESERVE_AGAIN_S)
    assert bench.reserve.pieces < PIECES  # it would take at once what it has given
    bench.after(RESERVE_AGAIN_S)
    assert bench.reserve.pieces == PIECES


def test_a_refused_write_reveals_a_disk_quota(bench: Bench) -> None:
    bench.port.on_message(AGENT, "", OWN, LookAtDisk())
    (answer,) = bench.after(0)
    assert isinstance(answer, DiskSpace) and answer.lacking == ""

    bench.refuses = True
    bench.port.on_message(AGENT, "", OWN, LookAtDisk())
    assert {one.lacking for one in bench.after(2) if isinstance(one, DiskSpace)} == {"space"}
    assert bench.reserve.pieces < PIECES
    bench.refuses = False
    *_, last = bench.after(2)
    assert isinstance(last, DiskSpace) and last.lacking == ""
    assert bench.after(5) == []


def test_sandboxes_are_measured(bench: Bench, tmp_path: Path) -> None:
    inner = tmp_path / "sandboxes" / FRAMEWORK / A / "out"
    inner.mkdir(parents=True)
    (inner / "big").write_bytes(bytes(1 << 20))
    question = MeasureSandboxes(((FRAMEWORK, A), (FRAMEWORK, B), (FRAMEWORK, ContainerId(".."))))

    bench.port.on_message(AGENT, "", Principal("executor:a"), question)
    assert bench.after(0) == []
    assert bench.logged == ["unexpected_message"]
    bench.port.on_message(AGENT, "", OWN, question)
    (answer,) = bench.after(0)
    assert isinstance(answer, SandboxSizes)
    (size,) = answer.sizes
    assert size.container_id == A
    assert size.inodes == 2
    assert size.used_bytes >= 1 << 20
    assert "1 MiB of it in its directory 'out'" in size.text

    bench.port.download_bytes = lambda sandbox: GIB * (sandbox.name == A)
    bench.port.on_message(AGENT, "", OWN, question)
    (answer,) = bench.after(0)
    assert isinstance(answer, SandboxSizes)
    assert [one.used_bytes for one in answer.sizes] == [size.used_bytes + GIB]


def test_a_real_file_system_tells_its_space(tmp_path: Path) -> None:
    space = space_of(tmp_path)

    assert 0 < space.free_bytes < space.size_bytes
