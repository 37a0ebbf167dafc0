"""The figures of `sim FILE…`, on days whose harm is known."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.drawing.bad_days import plan_calm_day
from mesos_actor.simulation.runs.harm import measure_day
from mesos_actor.simulation.runs.trial import Machine
from mesos_actor.testing import faults, workload


@pytest.mark.parametrize(
    ("fault", "down_s", "repeated"),
    [
        (faults.Crash("agent0", 22 * SECOND_US, 10 * SECOND_US), 0, 0),
        (faults.Isolate("agent0", 22 * SECOND_US, 10 * SECOND_US), 10, 0),
        (faults.Crash("agent0", 22 * SECOND_US, 10 * SECOND_US, machine=True), 10, 2),
    ],
)
def test_only_what_users_would_notice_counts(fault: faults.AnyFault, down_s: float, repeated: int) -> None:
    files = [{"name": "db", "shell": "serve"}, workload.sleepers(2, 1)]
    calm = plan_calm_day(files, [Machine(resources="cpus:4;mem:1024")], task_s=40)

    harm = measure_day(replace(calm, faults=(fault,), bad_us=100 * SECOND_US))

    assert harm.services["db"].down_s == pytest.approx(down_s, rel=0.3)
    assert harm.batches["sleepers"].tasks == repeated
    assert harm.batches["sleepers"].lost_s == pytest.approx(20 * repeated, rel=0.1)
    assert not harm.batches["sleepers"].is_unfinished


def test_a_batch_finds_the_volume_of_a_service_that_is_given_with_it() -> None:
    database = {"name": "db", "role": "db", "shell": "serve", "volume": {"name": "data", "size": 100}}
    backup = workload.sleepers(1, 1, mounts=["db.data.0:data"]) | {"role": "db"}
    calm = plan_calm_day([backup, database], [Machine(resources="cpus:4;mem:1024;disk:1000")], task_s=1)

    harm = measure_day(replace(calm, bad_us=15 * SECOND_US))

    assert not harm.batches["sleepers"].has_failed
    assert not harm.batches["sleepers"].is_unfinished
