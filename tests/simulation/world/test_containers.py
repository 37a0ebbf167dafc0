"""The simulated containerizer does what its plan says, in virtual time."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    FileData,
    GarbageCollected,
    LaunchContainer,
    ReadFile,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.simulation.world.containers import Fate

type FakeBench = Any

A = ContainerId("a.000000000001")
Launch = Callable[..., LaunchContainer]


def test_sleep_takes_virtual_time(fake: FakeBench, make_launch: Launch) -> None:
    fake.send(make_launch(A, Command(("sleep", "3600"))))
    fake.advance(3_599_000_000)
    assert fake.inbox.take(ContainerExited, A) is None
    fake.advance(2_000_000)

    assert fake.inbox.take(ContainerExited, A) == ContainerExited(A, exit_status=0, has_left_nothing=True)


@pytest.mark.parametrize(
    ("fate", "expected"),
    [
        (Fate.OOM, ContainerExited(A, signal=9, text="out of memory", limitation="memory")),
        (Fate.UNKNOWN_EXIT, ContainerExited(A, text="the launcher that watched it died; exit status cannot be known")),
        (Fate.LOST_EXIT, ContainerExited(A, exit_status=0, has_left_nothing=True)),
    ],
)
def test_fates(fake_bench: Callable[..., Any], make_launch: Launch, fate: Fate, expected: ContainerExited) -> None:
    fake = fake_bench(fates={0: fate}.get)
    fake.send(RecoverContainers(()), make_launch(A, Command(("sleep", "1"))))

    assert fake.expect(ContainerExited, A) == expected


def test_failed_by_the_plan(fake_bench: Callable[..., Any], make_launch: Launch) -> None:
    fake = fake_bench(fates={1: Fate.FAIL}.get)
    fake.send(make_launch(A, Command(("true",))), make_launch("b.0", Command(("true",))))

    assert fake.expect(ContainerFailed).container_id == "b.0"
    assert fake.expect(ContainerExited, A).exit_status == 0


def test_lost_exit_is_told_by_the_repetition_only(fake_bench: Callable[..., Any], make_launch: Launch) -> None:
    fake = fake_bench(fates={0: Fate.LOST_EXIT}.get)
    fake.send(make_launch(A, Command(("true",))))
    fake.advance(5_000_000)
    assert fake.inbox.take(ContainerExited, A) is None
    fake.advance(6_000_000)

    assert fake.inbox.take(ContainerExited, A) == ContainerExited(A, exit_status=0, has_left_nothing=True)


def test_a_container_that_ended_while_the_agent_was_down_has_its_status(fake: FakeBench, make_launch: Launch) -> None:
    fake.send(make_launch(A, Command(("sleep", "10"))))
    fake.expect(ContainerStarted, A)
    fake._heap.clear()
    fake.advance(20_000_000)
    fake.restart_agent()
    fake.send(RecoverContainers((A,)))

    (recovered,) = fake.expect(ContainersRecovered).containers
    assert recovered.running is False
    assert recovered.exit_status == 0


def test_files_can_be_read_until_they_are_collected(fake: FakeBench, make_launch: Launch) -> None:
    fake.send(make_launch(A, Command(("echo", "some", "words"))))
    fake.expect(ContainerExited, A)

    def ask(message: Any) -> None:
        fake.files.on_message(Address("/agent"), "", Principal("local"), message)

    read = ReadFile(A, FrameworkId("c1-0001"), "stdout", -6, 100, OperationId("r"))
    ask(read)
    assert fake.expect(FileData) == FileData(OperationId("r"), 5, 11, b"words\n", mode=0o100644)
    fake.advance(60_000_000)
    ask(CollectGarbage(30_000))
    assert fake.expect(GarbageCollected) == GarbageCollected((A,))
    ask(read)
    assert "(gc_delay) was over" in fake.expect(FileData).error
