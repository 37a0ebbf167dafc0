"""Who writes much is looked at often, who writes little seldom, and all of it stays within its bound."""

import os
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.launcher.output_relay import CAPACITY_LINK
from mesos_actor.isolation.launcher.program import UNLIMITED_BYTES
from mesos_actor.isolation.output import files as output_files
from mesos_actor.isolation.output import watch as output_watch
from mesos_actor.isolation.output.files import OutputFiles, open_sandbox
from mesos_actor.isolation.output.watch import LAST_LOOK_S, BoundedOutput, OutputWatch
from mesos_actor.isolation.pipeline.paths import make_sandbox, sandbox_of
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ForgetContainer,
    KillContainer,
    KnownSandbox,
    LaunchContainer,
    OutputConsumed,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command, OutputLimit
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.disk.pretended_schedule import PretendedSchedule

F = FrameworkId("f")
KIB, MIB = 1 << 10, 1 << 20
AGENT = Address("/agent")


class Inner:
    """A containerizer that notes what it is told."""

    def __init__(self) -> None:
        self.told: list[Message] = []
        self.logged: list[tuple[str, dict[str, Any]]] = []

    def start(self, outlet: Any) -> None: ...
    def on_flush(self) -> None: ...
    def close(self) -> None: ...
    def is_live(self, container_id: ContainerId) -> bool:
        return True

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self.told.append(message)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.logged.append((event, fields))


class Bench:
    """An agent's containers under virtual time, on a real file system."""

    def __init__(self, work_dir: Path, limit: OutputLimit) -> None:
        self.work_dir = work_dir
        self.schedule = PretendedSchedule()
        self.inner = Inner()
        self.port = BoundedOutput(self.inner, OutputWatch(work_dir, limit, lambda: self.schedule))
        self.port.start(self.inner)

    def tell(self, message: Message, principal: str = "local") -> None:
        self.port.on_message(AGENT, "", Principal(principal), message)

    def launch(self, name: str = "c", **fields: Any) -> None:
        command = Command(("x",), output=fields.pop("output", OutputLimit()), results=fields.pop("results", ()))
        self.tell(LaunchContainer(ContainerId(name), F, command, fields.pop("resources", Resources())))
        make_sandbox(self.path(name))

    def path(self, name: str = "c") -> str:
        return sandbox_of(self.work_dir, F, ContainerId(name))

    def write(self, count: int, name: str = "c", stream: str = "stdout") -> None:
        descriptor = os.open(f"{self.path(name)}/{stream}", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        os.write(descriptor, b"x" * count)
        os.close(descriptor)

    def kept(self, name: str = "c", stream: str = "stdout") -> int:
        """How many bytes of the stream can still be read, apart from its head."""
        top = open_sandbox(self.path(name))
        span = OutputFiles(top, stream).read(-(1 << 40), 1)
        os.close(top)
        return span.size_bytes - span.begin_bytes


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path, OutputLimit(64 * KIB, 3))


def test_a_task_that_writes_without_end_stays_within_its_bound(bench: Bench) -> None:
    bench.launch()
    for _ in range(200):
        bench.write(8 * KIB)
        bench.write(80, stream="stderr")
        bench.schedule.advance(0.1)

    assert 2 * 64 * KIB <= bench.kept() <= 4 * 64 * KIB
    assert bench.kept(stream="stderr") == 200 * 80


@pytest.mark.parametrize("declared", ["stdout", "./stdout"])
@pytest.mark.parametrize("is_recovered", [False, True])
def test_a_declared_stream_is_never_rotated(bench: Bench, declared: str, is_recovered: bool) -> None:
    if is_recovered:
        make_sandbox(bench.path())
        bench.tell(RecoverContainers((), sandboxes=(KnownSandbox(ContainerId("c"), F, results=(declared,)),)))
    else:
        bench.launch(results=(declared,))
    for _ in range(200):
        bench.write(8 * KIB)
        bench.write(8 * KIB, stream="stderr")
        bench.schedule.advance(0.1)
    bench.tell(ForgetContainer(ContainerId("c")))
    bench.schedule.advance(2 * LAST_LOOK_S)

    assert bench.kept() == 200 * 8 * KIB
    assert bench.kept(stream="stderr") <= 4 * 64 * KIB


def test_a_short_pause_does_not_count_as_a_quiet_task(bench: Bench) -> None:
    bench.launch()
    for _ in range(20):
        bench.write(32 * KIB)
        bench.schedule.advance(0.2)
    looks = len(bench.schedule.started_s)
    bench.schedule.advance(0.5)
    for _ in range(20):
        bench.write(32 * KIB)
        bench.schedule.advance(0.2)

    assert len(bench.schedule.started_s) > looks + 10


def test_a_quiet_task_is_checked_rarely(bench: Bench) -> None:
    bench.launch()
    bench.schedule.advance(100)

    assert len(bench.schedule.started_s) <= 11


def test_what_an_ended_task_has_written_is_cut_when_followers_had_time(bench: Bench) -> None:
    bench.launch()
    bench.write(MIB)
    bench.tell(ForgetContainer(ContainerId("c")))
    bench.schedule.advance(LAST_LOOK_S - 1)
    assert bench.kept() == MIB

    bench.schedule.advance(3)
    assert bench.kept() <= 4 * 64 * KIB
    looks = len(bench.schedule.started_s)
    bench.schedule.advance(100)
    assert len(bench.schedule.started_s) == looks  # it is done with


def test_short_tasks_are_looked_at_once_and_together(bench: Bench) -> None:
    for number in range(100):
        bench.launch(f"c{number}")
        bench.tell(ForgetContainer(ContainerId(f"c{number}")))
    bench.schedule.advance(100)

    assert len(bench.schedule.started_s) == 2  # one look, and one sweep
    assert not any(Path(bench.path()).parent.iterdir())


def test_a_burst_postpones_the_sweep_within_a_bound(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output_watch, "BURST", 1)
    monkeypatch.setattr(output_watch, "MAX_POSTPONED", 15)
    job = Path(bench.path()).parent
    counts = []
    for number in range(40):
        bench.launch(f"c{number}")
        bench.tell(ForgetContainer(ContainerId(f"c{number}")))
        bench.schedule.advance(1)
        counts.append(len(list(job.iterdir())))
    bench.schedule.advance(3 * output_watch.SWEEP_S)

    assert 15 <= max(counts) <= 20
    assert not any(job.iterdir())


def test_only_empty_sandboxes_that_nobody_needs_go_at_once(bench: Bench) -> None:
    member = ContainerId("member")
    bench.tell(LaunchContainer(member, F, Command(("x",)), Resources(), group_container=member))
    kept = {"member", "running", "printed", "file", "link", "late"}
    for name in (*kept, "silent"):
        bench.launch(name)
        bench.write(0, name)
        if name != "running":
            bench.tell(ForgetContainer(ContainerId(name)))
    bench.write(1, "printed", "stderr")
    bench.write(0, "file", "done")
    Path(bench.path("link"), "stderr").symlink_to("stdout")

    bench.schedule.advance(2)
    bench.write(1, "late")
    bench.schedule.advance(output_watch.SWEEP_S)
    assert {path.name for path in Path(bench.path()).parent.iterdir()} == kept

    bench.tell(ForgetContainer(ContainerId("running")))
    bench.schedule.advance(20)
    assert not Path(bench.path("running")).exists()
    assert not bench.inner.logged


def test_a_task_may_ask_for_another_bound(bench: Bench) -> None:
    bench.launch("much", output=OutputLimit(2 * MIB, 0))
    bench.launch("little", output=OutputLimit(0, 1))
    for name in ("much", "little"):
        bench.write(MIB, name)
    bench.schedule.advance(2)

    assert bench.kept("much") == MIB
    assert bench.kept("little") <= 4 * KIB


def test_recovered_containers_are_checked_at_once(bench: Bench) -> None:
    make_sandbox(bench.path())
    bench.write(MIB)
    known = KnownSandbox(ContainerId("c"), F, OutputLimit(128 * KIB, 2))
    bench.tell(RecoverContainers((ContainerId("c"),), sandboxes=(known,)))
    bench.schedule.advance(0.5)

    assert 128 * KIB <= bench.kept() <= 260 * KIB


def test_strangers_change_nothing(bench: Bench) -> None:
    command = Command(("x",))
    bench.tell(LaunchContainer(ContainerId("c"), F, command, Resources()), "somebody")
    bench.schedule.advance(10)

    assert not bench.schedule.started_s
    assert len(bench.inner.told) == 1  # refused by the containerizer


def test_a_sandbox_that_is_gone_or_no_id_for_one_hurts_nobody(bench: Bench) -> None:
    bench.launch()
    Path(bench.path()).rmdir()
    bench.tell(LaunchContainer(ContainerId("../c"), F, Command(("x",)), Resources()))
    bench.tell(ForgetContainer(ContainerId("c")))
    bench.schedule.advance(30)

    assert bench.inner.logged == []


def test_an_unsupported_file_system_is_reported_once(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def unable(*arguments: int) -> None:
        raise OSError(95, "Operation not supported")

    monkeypatch.setattr(output_files, "fallocate", unable)
    for name in ("a", "b"):
        bench.launch(name)
        bench.write(MIB, name)
    bench.schedule.advance(100)

    assert [event for event, _ in bench.inner.logged] == ["output_not_bounded"]


def test_a_disk_without_space_is_tried_again_later(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*arguments: Any) -> int:
        raise OSError(28, "No space left on device")

    bench.launch()
    bench.write(MIB)
    with monkeypatch.context() as patch:
        patch.setattr(output_files, "_copy_range", full)
        bench.schedule.advance(2)
    assert [event for event, _ in bench.inner.logged] == ["output_not_rotated"]
    assert bench.kept() == MIB

    bench.schedule.advance(output_watch.LOOK_MOST_S + 1)
    assert bench.kept() <= 4 * 64 * KIB


ATTACHED = OutputLimit(is_attached=True)


def published_capacity(bench: Bench) -> int | None:
    bench.schedule.advance(2)
    link = Path(bench.path(), CAPACITY_LINK)
    return int(link.readlink().name) if link.is_symlink() else None


@pytest.mark.parametrize("cause", ["kill", "no cutting", "hard link", "large blocks"])
def test_a_task_is_released_if_its_reader_cannot_make_space(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    bench.launch(output=ATTACHED)
    bench.write(MIB)
    assert published_capacity(bench) is None
    assert bench.kept() == MIB

    if cause == "kill":
        bench.tell(KillContainer(ContainerId("c"), 1_000))
    elif cause == "no cutting":
        monkeypatch.setattr(output_files, "_can", lambda _live, _mode: False)
    elif cause == "hard link":
        os.link(f"{bench.path()}/stdout", f"{bench.path()}/other")
    else:
        monkeypatch.setattr(output_files, "BLOCK_BYTES", 2 * MIB)
    bench.tell(OutputConsumed(ContainerId("c"), "stdout", MIB))

    assert published_capacity(bench) == UNLIMITED_BYTES


def test_a_relay_learns_the_limit_of_a_restarted_agent(bench: Bench) -> None:
    bench.launch(output=ATTACHED)
    bench.write(96 * KIB)

    restarted = Bench(bench.work_dir, OutputLimit(2 * MIB, 3))
    known = KnownSandbox(container_id=ContainerId("c"), framework_id=F, resources=Resources(), output=ATTACHED)
    restarted.tell(RecoverContainers((known.container_id,), sandboxes=(known,)))

    assert published_capacity(restarted) == 3 * MIB
