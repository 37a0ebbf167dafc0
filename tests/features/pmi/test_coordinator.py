"""The rules of an MPI world hold in whatever order the nodes' messages arrive."""

import random

import pytest

from mesos_actor.features.pmi.coordinator import Abort, Coordinator, Exited, Fence, Finalized, Initialized, Message
from mesos_actor.features.pmi.world import World

WORLD = World("name", "key", ["a", "b", "c"], [1, 1, 1])


def run_in_any_order(coordinator: Coordinator, call_counts: list[int], rng: random.Random) -> list[Message]:
    """Each rank calls MPI_Init and MPI_Finalize in turn, so many calls in all, and exits. Returns the answers."""
    scripts: dict[int, list[Message]] = {}
    for rank, count in enumerate(call_counts):
        calls: list[Message] = [Initialized(rank), Finalized(rank), Initialized(rank), Finalized(rank)]
        scripts[rank] = [*calls[:count], Exited(rank)]

    turns = [rank for rank, script in scripts.items() for _ in script]
    rng.shuffle(turns)
    answers = [coordinator.handle(rank, scripts[rank].pop(0)) for rank in turns]
    return [answer for answer in answers if answer is not None]


def check_random_worlds(kind: type[Coordinator]) -> None:
    rng = random.Random(0)
    for _ in range(2_000):
        call_counts = [rng.randrange(5) for _ in WORLD.hosts]
        is_complete = set(call_counts) in ({0}, {2}, {4})

        answers = run_in_any_order(kind(WORLD), call_counts, rng)

        assert [type(answer) for answer in answers] == ([] if is_complete else [Abort]), call_counts


def test_a_world_is_aborted_once_unless_all_ranks_complete_the_same_programs() -> None:
    check_random_worlds(Coordinator)


class AbortsAgain(Coordinator):
    def handle(self, node: int, message: Message) -> Fence | Abort | None:
        self.abort = None
        return super().handle(node, message)


class ForgetsEarlierExits(Coordinator):
    def handle(self, node: int, message: Message) -> Fence | Abort | None:
        self._earliest_exit = None
        return super().handle(node, message)


@pytest.mark.parametrize("bug", [AbortsAgain, ForgetsEarlierExits])
def test_a_planted_bug_is_noticed(bug: type[Coordinator]) -> None:
    with pytest.raises(AssertionError):
        check_random_worlds(bug)


def test_each_fence_waits_for_all_nodes_and_keeps_their_order() -> None:
    coordinator = Coordinator(WORLD)
    for order in ((2, 0, 1), (1, 2, 0)):
        answers = [coordinator.handle(node, Fence("PMIx", b"%d" % node)) for node in order]

        assert answers == [None, None, Fence("PMIx", b"012")]


def test_ranks_of_different_libraries_are_told_so() -> None:
    coordinator = Coordinator(WORLD)
    for node, protocol in enumerate(("PMIx", "PMI-1", "PMIx")):
        coordinator.handle(node, Fence(protocol, b""))

    assert coordinator.abort is not None
    assert "same MPI library" in coordinator.abort.reason


def test_an_only_rank_need_not_finalize() -> None:
    coordinator = Coordinator(World("name", "key", ["a"], [1]))
    coordinator.handle(0, Initialized(0))

    assert coordinator.handle(0, Exited(0)) is None


@pytest.mark.parametrize(("code", "status"), [(7, 7), (0, 0), (-1, 255), (256, 1)])
def test_the_code_of_an_abort_becomes_an_exit_status(code: int, status: int) -> None:
    assert Abort.by_rank(0, code).status == status
