"""Files that tasks' output is saved to: their names, and all of it in them whatever happens to the scheduler."""

from __future__ import annotations

import pytest

from mesos_actor.features.jobs.batch.follow import MAX_FOLLOWED, UNSAVED, FollowedBatch
from mesos_actor.features.jobs.batch.output_names import file_name, pattern_error
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import cluster

VALUES = {"index": "3", "framework": "f-1", "task": "map.3.1", "group": "map"}


@pytest.mark.parametrize(
    ("pattern", "name"),
    [
        ("out", "out"),
        ("%x/%a.txt", "map/3.txt"),
        ("%j-%t", "f-1-map.3.1"),
        ("100%%-%a", "100%-3"),
        ("%%a", "%a"),
        ("%x_%A_%04a", "map_f-1_0003"),
    ],
)
def test_letters_stand_for_what_is_the_tasks_own(pattern: str, name: str) -> None:
    assert pattern_error(pattern, 1) is None
    assert file_name(pattern, VALUES) == name


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("%N", "there is no '%N'; write %a, %A, %j, %t, %x"),
        ("%a%4j", "there is no '%4j'"),
        ("50%", "there is no '%'"),
        ("%a/", "names no file"),
        ("out", "2 instances would write to one file; put %a"),
        ("%%a", "2 instances would write to one file"),
    ],
)
def test_a_pattern_that_cannot_do_is_refused(pattern: str, text: str) -> None:
    with pytest.raises(InvalidInput, match=f"stdout: '{pattern}':? .*{text}"):
        batch_spec({"name": "b", "task": [{"name": "t", "command": ["x"], "instances": 2, "stdout": pattern}]})


def test_tasks_share_no_file_except_dev_null() -> None:
    def check(pattern: str) -> None:
        group = {"command": ["x"], "instances": 2, "stdout": pattern, "stderr": pattern}
        batch_spec({"name": "b", "task": [{"name": name, **group} for name in ("map", "sum")]}).check_names()

    for pattern in ("/dev/null", "%x.%a", "%t"):
        check(pattern)
    with pytest.raises(InvalidInput, match=r"\(sum\).stdout: '%a' is also the file of map; put %x"):
        check("%a")


class Saved(FollowedBatch):
    killed_fails = False

    def __init__(self, spec: BatchSpec, files: dict[str, bytes]) -> None:
        super().__init__(spec, self.emitted, self.saved)
        self.saved_to = files

    def emitted(self, task_id: str, path: str, data: bytes) -> None:
        raise AssertionError(data)

    def saved(self, name: str, data: bytes, new: bool) -> None:
        self.saved_to[name] = data if new else self.saved_to[name] + data


def test_a_file_has_the_last_attempts_output_alone() -> None:
    files: dict[str, bytes] = {}
    group = {"name": "t", "command": ["x"], "cpus": 4, "stdout": "out"}
    sim = cluster(agents=2, runs=lambda launch: Run(duration_us=9_000_000, stdout=launch.container_id.encode()))
    mine = sim.add_framework(lambda: Saved(batch_spec({"name": "b", "task": [group]}), files))
    sim.until(lambda: files.get("out", b"").startswith(b"t.0."), 60)
    lost = next(agent for agent in sim.agents if agent.running())
    lost.crash()
    sim.until(lambda: mine.framework.ended, 900)
    lost.start()
    sim.until(lambda: mine.ended, 900)

    assert files["out"].startswith(b"t.0.1.")


@pytest.mark.slow
@pytest.mark.parametrize("instances", [4, 2 * MAX_FOLLOWED])
def test_all_output_is_saved_once_though_the_scheduler_dies(instances: int) -> None:
    files: dict[str, bytes] = {}
    group = {"name": "t", "command": ["x"], "instances": instances, "cpus": 0.1, "stdout": "%a", "stderr": "%a.err"}
    spec = batch_spec({"name": "b", "task": [group]})
    sim = cluster(agents=3, seed=5, runs=lambda launch: Run(duration_us=300_000, stdout=launch.container_id.encode()))
    mine = sim.add_framework(lambda: Saved(spec, files))
    sim.until(lambda: any(files.values()), 60)
    mine.crash()
    mine.start()
    sim.until(lambda: mine.ended, 300)
    sim.check()

    assert len(files) == 2 * instances
    for index in range(instances):
        assert files[str(index)].startswith(f"t.{index}.".encode())
        assert files[str(index)].count(b"t.") == 1
        assert files[f"{index}.err"] == b""
    assert not [key for key in mine.framework.kept if key.startswith(UNSAVED)]
