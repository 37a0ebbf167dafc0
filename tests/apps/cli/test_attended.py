"""`mesos-actor run` in a simulated cluster: how it ends, beside what its task says."""

from __future__ import annotations

import pytest

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.submission.attended import AttendedBatch, _verdict
from mesos_actor.features.jobs.specs.jobs import ITEM, batch_spec
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import cluster


@pytest.mark.parametrize(
    ("dropped_bytes", "limit", "status"), [(0, "", Exit.DONE), (4, "", Exit.OUTPUT_LOST), (4, "1MiB:2", Exit.DONE)]
)
def test_a_hole_in_the_output_is_no_success_unless_it_was_asked_for(
    dropped_bytes: int, limit: str, status: Exit, capfd: pytest.CaptureFixture[str]
) -> None:
    """Or `run -- dump > backup && rm data` would lose what the backup lacks."""
    spec = batch_spec({"name": "b", "task": [{"name": "t", "command": ["dump"], "output": limit}]})
    batch = AttendedBatch(spec, lambda task_id, path, data: None, None, 60, lambda: None)
    sim = cluster(agents=1, runs=lambda launch: Run(stdout=b"old new", dropped_bytes=dropped_bytes))
    mine = sim.add_framework(lambda: batch)
    sim.until(lambda: mine.ended, 60)

    assert _verdict(batch) == status
    assert ("t.0" in capfd.readouterr().err.partition("\n")[2]) == bool(dropped_bytes)


def test_output_that_went_with_its_agent_is_no_success() -> None:
    spec = batch_spec({"name": "b", "task": [{"name": "t", "command": ["dump"]}]})
    batch = AttendedBatch(spec, lambda task_id, path, data: None, None, 60, lambda: None)
    sim = cluster(agents=1, runs=lambda launch: Run(duration_us=5_000_000, stdout=b"all"))
    mine = sim.add_framework(lambda: batch)
    sim.until(lambda: bool(batch.ended), 60)
    sim.agents[0].crash()
    sim.until(lambda: mine.ended, 600)

    assert (batch.state.outcome, _verdict(batch)) == ("finished", Exit.OUTPUT_LOST)


def test_a_file_that_cannot_be_written_is_no_success(capfd: pytest.CaptureFixture[str]) -> None:
    spec = batch_spec({"name": "b", "task": [{"name": "t", "command": ["dump"], "stdout": "/dev/full"}]})
    batch = AttendedBatch(spec, lambda task_id, path, data: None, None, 60, lambda: None)
    sim = cluster(agents=1, runs=lambda launch: Run(stdout=b"all"))
    mine = sim.add_framework(lambda: batch)
    sim.until(lambda: mine.ended, 60)

    assert (batch.state.outcome, _verdict(batch)) == ("finished", Exit.OUTPUT_LOST)
    assert "/dev/full: No space left on device" in capfd.readouterr().err


def test_what_has_not_finished_is_named_with_its_item(capfd: pytest.CaptureFixture[str]) -> None:
    group = {"name": "t", "command": ["x"], "each": ["a", "b c", "d", "e"], "max_failures": 9}
    batch = AttendedBatch(
        batch_spec({"name": "b", "task": [group]}), lambda task_id, path, data: None, None, 60, lambda: None
    )
    sim = cluster(agents=1, runs=lambda launch: Run(exit_status=3 * (launch.command.env[ITEM] == "b c")))
    mine = sim.add_framework(lambda: batch)
    sim.until(lambda: mine.ended, 60)

    assert _verdict(batch) == 3
    assert capfd.readouterr().err.splitlines()[-2:] == [
        "mesos-actor: 1 of 4 instances have not finished; to run only these, add: --indexes 1",
        "mesos-actor: t.1 ('b c') FAILED: Command exited with status 3",
    ]
