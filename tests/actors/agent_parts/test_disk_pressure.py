"""What an agent does while its disk is full: nothing new, and it measures its tasks before anything but caches goes."""

import pytest
from msgspec.structs import replace

from mesos_actor import Resources
from mesos_actor.actors.actor import SendAtOnce
from mesos_actor.actors.agent_parts.disk_pressure import MAX_RELAUNCHES, MEASURE_AGAIN_US
from mesos_actor.protocol.ids import AgentId, ContainerId
from mesos_actor.protocol.messages.agents import Pong
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    GarbageCollected,
    KillContainer,
    MakeRoom,
    RoomMade,
)
from mesos_actor.protocol.messages.disk import DiskSpace, LookAtDisk, MeasureSandboxes, SandboxSize, SandboxSizes
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.retention import decide_what_goes
from tests.actors.agent_bench import FULL, M1, Bench, acknowledge_all, bench, command, launch, only, updates

__all__ = ["bench"]

MIB, GIB = 1 << 20, 1 << 30
NOT_FULL = DiskSpace(2_000, 0)


def kinds(messages: list[Message]) -> list[type[Message]]:
    return [type(message) for message in messages]


def measured(bench: Bench, **used_bytes: int) -> list[Message]:
    """Let the disk be full of these, after no old sandbox was found."""
    names = {run.task.task_id: name for name, run in bench.agent.workload.containers.items()}
    sizes = (SandboxSize(names[task], size, 1, f"{size} bytes in x/y") for task, size in used_bytes.items())
    messages = bench.port(SandboxSizes(tuple(sizes)))
    if not messages:
        return []

    decision = decide_what_goes(only(MakeRoom, messages), FULL.missing_bytes, GIB, False, (), len)
    return bench.port(RoomMade(to_kill=next(iter(decision.containers), ContainerId(""))))


def test_a_full_disk_makes_space_and_accepts_no_tasks(bench: Bench) -> None:
    launch(bench, command("a"))
    (name,) = bench.agent.workload.containers

    messages = bench.port(FULL)
    (condition,) = only(Pong, messages).conditions
    assert condition.kind == "disk-full"
    assert condition.blocks_launches is True
    assert "/w is full" in condition.text
    assert only(MakeRoom, messages) == MakeRoom(2_000, keep=(name,))
    assert [type(effect.message) for effect in bench.ctx.effects if isinstance(effect, SendAtOnce)] == [
        Pong,
        MakeRoom,
    ]
    assert bench.port(FULL) == []  # that takes its time

    bench.port(RoomMade((ContainerId("old"),), has_freed=True))
    assert kinds(bench.port(FULL)) == [MakeRoom]
    bench.port(RoomMade())
    assert bench.port(NOT_FULL) == [Pong(AgentId("c-S1"), bench.agent.workload.serving())]


def test_a_disk_that_stays_full_ends_the_biggest_writer_and_removes_its_sandbox(bench: Bench) -> None:
    launch(bench, command("a"))
    launch(bench, command("b"))
    bench.port(FULL)
    bench.port(RoomMade())
    assert len(only(MeasureSandboxes, bench.port(FULL)).containers) == 2
    assert bench.port(FULL) == []

    kill = only(KillContainer, measured(bench, a=500, b=9_000))
    assert kill.grace_ms == 0
    assert kill.limitation == "disk"
    assert "9000 bytes in x/y" in kill.text
    assert isinstance(next(e for e in bench.ctx.effects if isinstance(e, SendAtOnce)).message, KillContainer)
    assert bench.port(FULL) == []  # one at a time

    told = bench.port(ContainerExited(kill.container_id, signal=9, text=kill.text, limitation="disk"))
    assert updates(told) == [("b", "FAILED", "CONTAINER_LIMITATION_DISK")]
    assert [name for _, name in only(MakeRoom, bench.port(FULL)).discard] == [kill.container_id]


def test_a_writer_that_succeeds_before_its_kill_keeps_its_sandbox(bench: Bench) -> None:
    launch(bench, command("a"))
    bench.port(FULL)
    bench.port(RoomMade())
    bench.port(FULL)
    kill = only(KillContainer, measured(bench, a=9_000))

    bench.port(ContainerExited(kill.container_id, 0))

    assert only(MakeRoom, bench.port(FULL)).discard == ()


def test_no_task_is_ended_for_data_that_other_programs_wrote(bench: Bench) -> None:
    launch(bench, command("a"))
    bench.port(FULL)
    bench.port(RoomMade())
    bench.port(FULL)

    (condition,) = only(Pong, measured(bench, a=10)).conditions
    assert "the tasks use little of this disk" in condition.text
    assert bench.port(FULL) == []
    bench.now_us += MEASURE_AGAIN_US
    assert kinds(bench.port(FULL)) == [MeasureSandboxes]
    assert kinds(bench.port(NOT_FULL)) == [Pong]
    assert measured(bench, a=9_000) == []  # there is space again


def test_a_launch_without_space_is_for_another_agent_and_no_more_come(bench: Bench) -> None:
    (name,) = launched(bench, "a")
    messages = bench.port(ContainerFailed(name, "full", "cannot make the sandbox: No space left on device"))

    assert updates(messages) == [("a", "DROPPED", "STORAGE_FULL")]
    assert [kind for kind in kinds(messages) if kind in (Pong, Update, MakeRoom)] == [Pong, Update, MakeRoom]
    assert only(Pong, messages).conditions[0].blocks_launches
    assert kinds(bench.port(RoomMade())) == [LookAtDisk]
    assert only(Pong, bench.port(NOT_FULL)).conditions == ()
    (name,) = launched(bench, "b")
    messages = bench.port(ContainerFailed(name, "fetch-full", "what it fetches is too long"))
    assert [discarded for _, discarded in only(MakeRoom, messages).discard] == [name]
    assert updates(bench.port(RoomMade((name,)))) == [("b", "FAILED", "STORAGE_FULL")]


def test_a_fetch_for_which_space_was_made_is_launched_again_but_not_for_ever(bench: Bench) -> None:
    states = []
    for attempt in range(MAX_RELAUNCHES + 1):
        (name,) = launched(bench, f"a{attempt}")
        bench.port(ContainerFailed(name, "fetch-full", "No space left on device"))
        told = bench.port(RoomMade(has_freed=True))
        states += [state for _, state, _ in updates(told)]
        acknowledge_all(bench, told)
        bench.port(NOT_FULL)

    assert states == ["DROPPED"] * MAX_RELAUNCHES + ["FAILED"]


def launched(bench: Bench, task_id: str) -> list[ContainerId]:
    before = set(bench.agent.workload.containers)
    launch(bench, command(task_id))
    return [name for name in bench.agent.workload.containers if name not in before]


def test_others_cannot_say_that_the_disk_is_full(bench: Bench) -> None:
    assert bench.tell(M1, FULL) == []
    assert not bench.agent.disk.full


def test_only_what_exceeds_its_disk_request_counts_against_a_task(bench: Bench) -> None:
    name = launch(bench, replace(command("a"), resources=Resources.parse("cpus:0.1;mem:32;disk:3")))
    bench.port(FULL)
    bench.port(RoomMade())
    bench.port(FULL)

    request = only(MakeRoom, bench.port(SandboxSizes((SandboxSize(name, 5 * MIB, 1),))))

    assert request.excesses == ((name, 2 * MIB),)


@pytest.mark.parametrize("need", ["full disk", "launch", "headroom"])
def test_whatever_needs_space_the_port_learns_who_is_above_its_share(bench: Bench, need: str) -> None:
    modest, loop, refused = (launch(bench, command(name)) for name in ("modest", "loop", "refused"))
    if need == "headroom":
        messages = bench.port(GarbageCollected((), headroom_bytes=GIB))
    else:
        bench.port(FULL if need == "full disk" else ContainerFailed(refused, "full", "No space left on device"))
        messages = bench.port(RoomMade(needs_sizes=True))
    assert only(MeasureSandboxes, messages)

    sizes = (SandboxSize(modest, MIB, 1), SandboxSize(loop, 1_000 * GIB, 1))
    request = only(MakeRoom, bench.port(SandboxSizes(sizes)))

    assert [name for name, _ in request.overuses] == [loop]
    assert request.is_for_launch == (need == "launch")
    assert request.is_for_headroom == (need == "headroom")


def test_only_what_a_task_has_written_lately_makes_it_the_cause(bench: Bench) -> None:
    steady, loop = (launch(bench, command(name)) for name in ("steady", "loop"))
    bench.port(FULL)
    bench.port(RoomMade(needs_sizes=True))

    sizes = (
        SandboxSize(steady, 1_000 * GIB, 1, settled_bytes=1_000 * GIB),
        SandboxSize(loop, 900 * GIB, 1, settled_bytes=700 * GIB),
    )

    assert only(MakeRoom, bench.port(SandboxSizes(sizes))).overuses == ((loop, 200 * GIB),)


def test_the_inodes_of_modest_tasks_do_not_add_up_to_a_cause(bench: Bench) -> None:
    names = [launch(bench, command(name)) for name in "abc"]
    bench.port(DiskSpace(GIB, 0, "inodes", 1_000, "full", free_inodes=5))
    bench.port(RoomMade(needs_sizes=True))

    sizes = tuple(SandboxSize(name, MIB, inodes) for name, inodes in zip(names, (400, 500, 400), strict=True))

    assert only(MakeRoom, bench.port(SandboxSizes(sizes))).overuses == ((names[1], 500),)


def test_all_missing_inodes_are_asked_for_at_once(bench: Bench) -> None:
    messages = bench.port(DiskSpace(GIB, 0, "inodes", 1_000, "full", free_inodes=5))

    assert only(MakeRoom, messages) == MakeRoom(1_005, counts_inodes=True)
