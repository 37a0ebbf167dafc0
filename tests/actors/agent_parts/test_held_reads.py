"""An agent holds a read at a file's end until there is news, so nobody polls a task's output."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts import held_reads
from mesos_actor.actors.agent_parts.held_reads import HeldReads
from mesos_actor.apps.cli.submission.foreground import Foreground
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.containers import FakeSandbox
from mesos_actor.testing import SimCluster, cluster
from tests.features.history.old_cluster import batch, team_cluster, type_command
from tests.features.jobs.job_cluster import submit

pytestmark = pytest.mark.slow
Capture = pytest.CaptureFixture[str]


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[ReadFile]:
    """The reads that reach a sandbox."""
    seen: list[ReadFile] = []
    read = FakeSandbox._read

    def noting(port: FakeSandbox, message: ReadFile) -> Any:
        seen.append(message)
        return read(port, message)

    monkeypatch.setattr(FakeSandbox, "_read", noting)
    return seen


def silent_run() -> SimCluster:
    """Return a cluster on which `run` has followed a silent task for a while."""
    sim = cluster(agents=1, runs=lambda _: Run(duration_us=1_000_000_000))
    run = Foreground(batch_spec({"name": "b", "task": [{"name": "t", "command": ["x"]}]}), 60)
    sim.add_framework(lambda: run)
    sim.run(100)
    return sim


def print_line(sim: SimCluster) -> None:
    survivors = sim.agents[0].survivors
    ((_, container_id), files), *_ = survivors.files.items()
    files["stdout"] += b"line\n"
    survivors.when_printed(container_id)


def test_a_silent_task_is_hardly_read_and_its_line_comes_at_once(reads: list[ReadFile], capfd: Capture) -> None:
    sim = silent_run()
    reads.clear()
    sim.run(300)
    assert len(reads) <= 2 * 2 * 10  # each stream, as a wait of 30 s begins and as it ends

    print_line(sim)
    sim.run(0.05)
    assert capfd.readouterr().out == "line\n"

    sim.until(lambda: sim.frameworks[0].ended, 900)
    assert not sim.agents[0].actor.held_reads._held


def test_a_task_that_prints_all_the_time_is_not_read_for_each_line(reads: list[ReadFile], capfd: Capture) -> None:
    sim = silent_run()
    reads.clear()
    for _ in range(200):
        print_line(sim)
        sim.run(0.005)
    sim.run(0.05)

    assert capfd.readouterr().out == "line\n" * 200
    assert len([read for read in reads if read.wait_ms]) < 150  # answered at once, each line would take two


@pytest.mark.parametrize("obstacle", ["too many readers", "no watch", "a restart"])
def test_a_read_that_cannot_be_held_is_repeated_at_a_moderate_rate(
    obstacle: str, reads: list[ReadFile], capfd: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    on_message = FakeSandbox.on_message
    if obstacle == "too many readers":
        monkeypatch.setattr(held_reads, "MAX_HELD", 0)
    elif obstacle == "no watch":

        def unwatched(port: FakeSandbox, sender: Any, cause: str, principal: Any, message: Any) -> None:
            plain = replace(message, wait_ms=0) if isinstance(message, ReadFile) else message
            on_message(port, sender, cause, principal, plain)

        monkeypatch.setattr(FakeSandbox, "on_message", unwatched)
    sim = silent_run()
    if obstacle == "a restart":
        sim.agents[0].crash()
        sim.agents[0].start()

    print_line(sim)
    sim.run(3)

    assert capfd.readouterr().out == "line\n"
    assert len(reads) < 2 * 120


@pytest.mark.parametrize("is_held", [True, False])
def test_logs_follows_a_task_to_its_end_with_any_agent(is_held: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not is_held:
        monkeypatch.setattr(HeldReads, "takes", lambda *_: False)
    sim = team_cluster(runs=lambda _: Run(duration_us=8_000_000, stdout=b"word\n"))
    submit(sim, "batch", batch("part", "work"))
    sim.run(2)

    typed = type_command(sim, "logs --follow --stdout part")

    assert typed.status == 0
    assert typed.text == "word\n"
