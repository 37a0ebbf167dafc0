"""Input of `run`: whole, once and in order, whatever messages and agents do; and honest where it cannot be
repeated."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.agent_parts.held_reads import HeldReads
from mesos_actor.features.commands.input import REPEATABLE_BYTES, InputBuffer, InputRead
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.messages.containers import FileData, WriteFile
from mesos_actor.protocol.messages.values import Status
from mesos_actor.simulation.world import containers as fake
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.containers import FakeContainerizer
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Chances, cluster
from tests.features.commands.input_source import Source, numbered


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_input_arrives_whole_despite_bad_links_and_agent_restarts(seed: int) -> None:
    source = Source(numbered(600_000), repeatable=False)
    sim = cluster(agents=1, seed=seed, plan=SeededPlan(seed, Chances(drop=0.03, double=0.05, delay=0.2)))
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: source.feeder.taken_bytes > 0, 300)
    sim.agents[0].crash()
    sim.agents[0].start()
    sim.until(lambda: mine.ended, 600)
    sim.check()

    assert list(source.output.values()) == [source.data]


@pytest.mark.slow
def test_an_agent_that_calls_growing_output_final_would_be_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HeldReads, "_has_ended", lambda *_: True)
    source = Source(numbered(6_000_000), repeatable=False)
    sim = cluster(agents=1)
    sim.add_framework(lambda: source.batch)
    sim.run(120)

    with pytest.raises(InvariantViolation, match="final-output-is-whole"):
        sim.check()


@pytest.mark.slow
def test_a_pipe_that_takes_a_piece_twice_would_be_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def forgetful(port: Any, message: WriteFile) -> None:
        files = port._survivors.files[message.framework_id, message.container_id]
        files["stdout"] += message.data
        port._ends.send(FileData(message.operation_id, 0, len(files["stdout"]), closed=message.end))

    monkeypatch.setattr(FakeContainerizer, "_HANDLERS", FakeContainerizer._HANDLERS | {WriteFile: forgetful})
    source = Source(numbered(600_000), repeatable=False)
    sim = cluster(agents=1, plan=SeededPlan(1, Chances(drop=0.1, double=0.5)))
    sim.add_framework(lambda: source.batch)
    sim.run(120)

    assert len(b"".join(source.output.values())) > len(source.data)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "repeatable", "again"),
    [(300_000, False, True), (2 * REPEATABLE_BYTES, False, False), (2 * REPEATABLE_BYTES, True, True)],
)
def test_a_lost_agent_with_part_of_the_input(size: int, repeatable: bool, again: bool) -> None:
    """It begins again elsewhere where that can be done, and else says why not."""
    source = Source(numbered(size), repeatable)
    sim = cluster(agents=2, seed=3)
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: source.feeder.taken_bytes > size * 3 // 4, 60)
    assert source.feeder.attempt is not None
    next(agent for agent in sim.agents if agent.agent_id == source.feeder.attempt.location.agent_id).crash()
    sim.until(lambda: mine.ended, 900)

    assert (source.batch.outcome == "finished") == again
    assert [text.partition(" bytes")[2][:40] for text in source.lost] == (
        [] if again else [" of its standard input were read and cannot be read again"[:40]]
    )
    if again:
        assert list(source.output.values())[-1] == source.data


@pytest.mark.slow
def test_what_comes_between_two_attempts_is_added_to_what_came_before() -> None:
    """The wait for it began with the first attempt, and it makes the input longer than what is kept of a pipe."""
    source = Source(numbered(REPEATABLE_BYTES + 400_000), repeatable=False)
    source.held_from_bytes = 1_000_000
    sim = cluster(agents=2, seed=3)
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: bool(source.held), 60)
    assert source.feeder.attempt is not None
    next(agent for agent in sim.agents if agent.agent_id == source.feeder.attempt.location.agent_id).crash()
    sim.until(lambda: source.feeder.attempt is None, 900)
    source.held_from_bytes = len(source.data) + 1
    source.batch.post(source.held.pop())
    sim.until(lambda: mine.ended, 900)

    assert source.batch.outcome == "finished"
    assert source.lost == []
    assert list(source.output.values())[-1] == source.data


def test_a_task_that_does_not_read_its_input_is_not_waited_for() -> None:
    source = Source(b"x", repeatable=True)
    sim = cluster(agents=1, runs=lambda launch: Run(duration_us=50_000))
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: mine.ended, 60)

    assert source.batch.outcome == "finished"


@pytest.mark.parametrize(("typed", "outcome"), [(True, "finished"), (False, "failed: t.0: it has none")])
def test_a_key_hit_by_accident_does_not_end_a_task_that_takes_no_input(
    monkeypatch: pytest.MonkeyPatch, typed: bool, outcome: str
) -> None:
    def without(port: Any, message: WriteFile) -> None:
        port._ends.send(FileData(message.operation_id, 0, 0, error="it has none", closed=True))

    monkeypatch.setattr(FakeContainerizer, "_HANDLERS", FakeContainerizer._HANDLERS | {WriteFile: without})
    source = Source(b"\n", repeatable=False, typed=typed)
    sim = cluster(agents=1, runs=lambda launch: Run(duration_us=9_000_000))
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: mine.ended, 60)

    assert source.batch.outcome == outcome


@pytest.mark.slow
def test_a_command_that_does_not_read_costs_little(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fake, "INPUT_SPACE_BYTES", 0)
    source = Source(numbered(1_000_000), repeatable=True)
    sent = list[int]()
    write = source.batch.write_file

    def counted(status: Status, path: str, data: bytes, *more: Any, **named: Any) -> None:
        sent.append(len(data))
        write(status, path, data, *more, **named)

    monkeypatch.setattr(source.batch, "write_file", counted)
    sim = cluster(agents=1)
    sim.add_framework(lambda: source.batch)
    sim.run(60)

    assert source.feeder.taken_bytes == 0
    assert 10 < len(sent) < 100
    assert sum(sent) < 500_000


def test_an_input_that_cannot_be_read_fails_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    source = Source(b"", repeatable=True)
    monkeypatch.setattr(source, "read", lambda offset: source.batch.post(InputRead(offset, b"", "Is a directory")))
    sim = cluster(agents=1)
    mine = sim.add_framework(lambda: source.batch)
    sim.until(lambda: mine.ended, 60)

    assert source.batch.outcome == "failed: t.0: Is a directory"
    assert source.lost == ["Is a directory"]


@pytest.mark.slow
@given(st.lists(st.integers(1, 2 * PIECE_BYTES), max_size=12))
def test_what_is_kept_of_a_pipe_is_bounded(sizes: list[int]) -> None:
    window, taken = InputBuffer(repeatable=False), 0
    for size in sizes:
        window.add(InputRead(window.end_bytes, bytes(size)), taken)
        assert len(window.data) <= REPEATABLE_BYTES + 2 * PIECE_BYTES
        taken = window.end_bytes
        assert window.has(taken)
        assert window.piece(taken, PIECE_BYTES) is None, "more must be read"
    window.add(InputRead(window.end_bytes, b""), taken)

    assert window.piece(taken, PIECE_BYTES) == (b"", True)
    assert window.has(0) == (window.end_bytes <= REPEATABLE_BYTES)
