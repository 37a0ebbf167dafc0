"""The scheduler process of a submitted batch, in a simulated cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesos_actor.apps.cli.scheduler import _framework
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import cluster


@pytest.mark.parametrize("full", [False, True])
def test_a_batch_whose_output_could_not_be_saved_has_not_finished_well(tmp_path: Path, full: bool) -> None:
    """Or `mesos-actor wait ID && ./merge out/*` would go on with half of it."""
    group = {"name": "t", "command": ["x"], "instances": 2, "stdout": f"{tmp_path}/%a", "cpus": 0.1}
    if full:
        (tmp_path / "1").symlink_to("/dev/full")
    batch = _framework({"name": "b", "task": [group]}, tmp_path)
    assert isinstance(batch, Batch)
    sim = cluster(agents=1, runs=lambda launch: Run(stdout=b"all"))
    mine = sim.add_framework(lambda: batch)
    sim.until(lambda: mine.ended, 60)

    assert (tmp_path / "0").read_bytes() == b"all"
    assert batch.state.outcome == (
        f"failed: all tasks have finished, but their output is not whole: {tmp_path}/1" if full else "finished"
    )
