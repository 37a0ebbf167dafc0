"""What an agent does while its disk is full: nothing new, old sandboxes go, then who has written most is ended."""

from __future__ import annotations

from mesos_actor.actors.actor import SendAtOnce
from mesos_actor.actors.agent_parts.disk_pressure import MEASURE_AGAIN_US, biggest_writer
from mesos_actor.protocol.ids import AgentId, ContainerId
from mesos_actor.protocol.messages.agents import Pong
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    ContainerExited,
    ContainerFailed,
    DiskSpace,
    GarbageCollected,
    KillContainer,
    LookAtDisk,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
)
from mesos_actor.protocol.messages.scheduler import Update
from tests.actors.agent_bench import FULL, M1, Bench, bench, command, launch, only, updates

__all__ = ["bench"]

MIB, GIB = 1 << 20, 1 << 30
A, B = ContainerId("a"), ContainerId("b")
ROOM = DiskSpace(2_000, 0)


def kinds(messages: list[Message]) -> list[type[Message]]:
    return [type(message) for message in messages]


def measured(bench: Bench, **used_bytes: int) -> list[Message]:
    """Let the disk be full of these, after no old sandbox was found."""
    names = {run.task.task_id: name for name, run in bench.agent.workload.containers.items()}  # type: ignore[union-attr]
    sizes = (SandboxSize(names[task], size, 1, f"{size} bytes in x/y") for task, size in used_bytes.items())
    return bench.port(SandboxSizes(tuple(sizes)))


def test_a_full_disk_removes_old_sandboxes_first_and_accepts_no_tasks(bench: Bench) -> None:
    launch(bench, command("a"))
    (name,) = bench.agent.workload.containers

    messages = bench.port(FULL)
    (condition,) = only(Pong, messages).conditions
    assert (condition.kind, condition.blocks_launches, "/w is full" in condition.text) == ("disk-full", True, True)
    assert only(CollectGarbage, messages) == CollectGarbage(0, (name,), until_free_bytes=2_000)
    assert [type(effect.message) for effect in bench.ctx.effects if isinstance(effect, SendAtOnce)] == [
        Pong,
        CollectGarbage,
    ]
    assert bench.port(FULL) == []  # that takes its time

    bench.port(GarbageCollected((ContainerId("old"),), 1))
    assert kinds(bench.port(FULL)) == [CollectGarbage]
    bench.port(GarbageCollected((), 1))
    assert bench.port(ROOM) == [Pong(AgentId("c-S1"), bench.agent.workload.serving())]


def test_a_disk_that_stays_full_ends_the_biggest_writer_and_removes_its_sandbox(bench: Bench) -> None:
    launch(bench, command("a"))
    launch(bench, command("b"))
    bench.port(FULL)
    bench.port(GarbageCollected((), 1))
    assert len(only(MeasureSandboxes, bench.port(FULL)).containers) == 2
    assert bench.port(FULL) == []

    kill = only(KillContainer, measured(bench, a=500, b=9_000))
    assert (kill.grace_ms, kill.limitation) == (0, "disk")
    assert "9000 bytes in x/y" in kill.text
    assert isinstance(next(e for e in bench.ctx.effects if isinstance(e, SendAtOnce)).message, KillContainer)
    assert bench.port(FULL) == []  # one at a time

    told = bench.port(ContainerExited(kill.container_id, signal=9, text=kill.text, limitation="disk"))
    assert updates(told) == [("b", "FAILED", "CONTAINER_LIMITATION_DISK")]
    assert kinds(bench.port(FULL)) == [CollectGarbage]


def test_no_task_is_ended_for_data_that_other_programs_wrote(bench: Bench) -> None:
    launch(bench, command("a"))
    bench.port(FULL)
    bench.port(GarbageCollected((), 1))
    bench.port(FULL)

    (condition,) = only(Pong, measured(bench, a=10)).conditions
    assert "the tasks use little of this disk" in condition.text
    assert bench.port(FULL) == []
    bench.now_us += MEASURE_AGAIN_US
    assert kinds(bench.port(FULL)) == [MeasureSandboxes]
    assert kinds(bench.port(ROOM)) == [Pong]
    assert measured(bench, a=9_000) == []  # there is room again


def test_a_launch_without_room_is_for_another_agent_and_no_more_come(bench: Bench) -> None:
    (name,) = launched(bench, "a")
    messages = bench.port(ContainerFailed(name, "full", "cannot make the sandbox: No space left on device"))

    assert updates(messages) == [("a", "DROPPED", "STORAGE_FULL")]
    assert [kind for kind in kinds(messages) if kind in (Pong, LookAtDisk, Update)] == [Pong, LookAtDisk, Update]
    assert only(Pong, messages).conditions[0].blocks_launches
    assert only(Pong, bench.port(ROOM)).conditions == ()
    (name,) = launched(bench, "b")
    messages = bench.port(ContainerFailed(name, "fetch-full", "what it fetches is too long"))
    assert updates(messages) == [("b", "FAILED", "STORAGE_FULL")]


def launched(bench: Bench, task_id: str) -> list[ContainerId]:
    before = set(bench.agent.workload.containers)
    launch(bench, command(task_id))
    return [name for name in bench.agent.workload.containers if name not in before]


def test_others_cannot_say_that_the_disk_is_full(bench: Bench) -> None:
    assert bench.tell(M1, FULL) == []
    assert not bench.agent.disk.full


def test_the_task_that_exceeds_its_disk_request_most_is_ended() -> None:
    sizes = (SandboxSize(A, 10 * GIB, 5), SandboxSize(B, 3 * GIB, 900))

    assert biggest_writer(sizes, {A: 0, B: 0}, "space", GIB) == sizes[0]
    assert biggest_writer(sizes, {A: 9 * GIB, B: 0}, "space", GIB) == sizes[1]
    assert biggest_writer(sizes, {A: 20 * GIB, B: 4 * GIB}, "space", GIB) is None  # both keep to their word
    assert biggest_writer(sizes, {}, "inodes", 1_000) == sizes[1]


def test_no_task_is_ended_if_that_would_not_free_the_disk() -> None:
    sizes = (SandboxSize(A, 99 * MIB, 5),)

    assert biggest_writer(sizes, {}, "space", 1_000 * MIB) is None
    assert biggest_writer(sizes, {}, "space", 990 * MIB) == sizes[0]
    assert biggest_writer((), {}, "space", 0) is None


def test_all_missing_inodes_are_asked_for_at_once(bench: Bench) -> None:
    messages = bench.port(DiskSpace(GIB, 0, "inodes", 1_000, "full"))

    assert only(CollectGarbage, messages).missing_inodes == 1_000
