"""Every command that tells of a batch also tells of its interrupted tasks."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.testing import SimCluster
from tests.features.history.old_cluster import batch, team_cluster, type_command
from tests.features.jobs.job_cluster import outcome, submit


def drain(sim: SimCluster) -> None:
    type_command(sim, "drain agent0", "cluster")
    sim.run(5)
    type_command(sim, "uncordon agent0", "cluster")


def cut_power(sim: SimCluster) -> None:
    sim.agents[0].crash(machine=True)
    sim.agents[0].start()


CAUSES: dict[str, Callable[[SimCluster], object]] = {
    "a drain": drain,
    "a stop of the host": lambda sim: sim.agents[0].reboot(down_s=5),
    "a lost host": cut_power,
    "a requeue or another rank": lambda sim: type_command(sim, "requeue train"),
    "a kill at the request of ann": lambda sim: type_command(sim, "kill train.0"),
    "the time limit": lambda sim: type_command(sim, "update train --time-limit 40s"),
}


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{}, {"checkpoint": "out"}], ids=["plain", "checkpoint"])
@pytest.mark.parametrize("cause", CAUSES)
def test_an_interruption_is_told_with_its_cause(cause: str, keys: dict[str, Any]) -> None:
    sim = team_cluster()
    job = submit(sim, "batch", batch("train", "sleep", "60", time_limit=100, requeues=1, **keys) | {"role": "ads"})
    sim.run(30)
    CAUSES[cause](sim)
    sim.run(12)
    type_command(sim, "update train --time-limit 100s")
    assert outcome(sim, job) == "finished"
    sim.run(5)

    for command in ("wait", "show", "jobs -o wide"):
        words = " ".join(type_command(sim, command if "jobs" in command else f"{command} train").text.split())
        assert "1 task was interrupted after" in words, command
        assert f", by {cause}; the next attempt got {'the' if keys else 'no'} checkpoint folder" in words, command
    assert "train.0 has had earlier attempts" in type_command(sim, "logs train").text


@pytest.mark.slow
def test_a_live_batch_tells_of_its_interruptions_and_only_of_attempts_that_have_started() -> None:
    sim = team_cluster()
    submit(sim, "batch", batch("train", "sleep", "600", checkpoint="out") | {"role": "ads"})
    sim.run(30)
    drain(sim)
    sim.run(30)
    type_command(sim, "hold train")
    type_command(sim, "drain agent0", "cluster")
    sim.run(30)

    for command in ("show train", "jobs -o wide"):
        words = " ".join(type_command(sim, command).text.split())
        assert "2 by a drain; the next attempt got the checkpoint folder" in words, command


@pytest.mark.parametrize("end", ["finishes", "fails", "is cancelled"])
def test_no_other_end_is_called_an_interruption(end: str) -> None:
    sim = team_cluster()
    status = "1" if end == "fails" else "0"
    submit(sim, "batch", batch("train", "sim-task", "20", status, retries=1) | {"role": "ads"})
    sim.run(10)
    if end == "is cancelled":
        type_command(sim, "cancel train")
    sim.run(60)

    assert "interrupted" not in type_command(sim, "show train").text
