"""Each key goes through each front end of a member's cluster, and has its effect or is refused as the reference
says."""

import contextlib
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import ClusterExecutor, InvalidInput
from mesos_actor.features.calls.lane_tasks import LANE_TASK
from mesos_actor.features.commands.instances import MAX_FOLLOWED
from mesos_actor.features.job_client.shell.admitting.programs import ProgramJob
from mesos_actor.features.jobs.specs.front_ends import ACTORS
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.local_processes import read_process
from mesos_actor.runtime.logs import MemoryLog
from tests.cluster.front_ends.lab import WAYS, Keys, Lab, Trial
from tests.cluster.front_ends.table import SCENES, WAIT, Row
from tests.cluster.members import can_have_members
from tests.cluster.real_cluster import ROOT, Cluster, gate, until
from tests.isolation.images.fake_registry import Registry
from tests.patience import PATIENCE_S
from tests.residents import SERVED_ONLY

ROWS = {row.key: row for scene in SCENES.values() for row in scene.rows}
REFERENCE = (ROOT / "docs/reference/front-ends.md").read_text()
OTHER_MEANING = {
    ("submit", "service"): "need a file",
    ("submit", "failover_timeout"): "need a file",
    ("service", "service"): "several services",
    ("service", "after"): "several services",
    ("actors", "failover_timeout"): "not detached",
}
"""Keys that a front end neither takes as a batch does nor refuses -> the words with which the reference says so."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Lab]:
    if not can_have_members():
        pytest.skip("a team needs root, and an installation that other users can read")
    with (
        tempfile.TemporaryDirectory(dir="/var/lib") as shared,  # a member's task has its own /tmp
        contextlib.closing(Registry()) as registry,
        contextlib.closing(Cluster(tmp_path_factory.mktemp("front_ends") / "cluster", cluster_keys)) as cluster,
    ):
        yield Lab(cluster, registry, Path(shared))


def takes(way: str, key: str) -> bool:
    return not WAYS[way].refusal(key) and (way, key) not in OTHER_MEANING


def keys_of(lab: Lab, rows: list[Row]) -> Keys:
    return {row.key: row.value(lab) if callable(row.value) else row.value for row in rows}


def await_effect(trial: Trial, row: Row) -> None:
    try:
        until(lambda: row.observe(trial) == row.expected, f"the effect of {row.key}")
    except AssertionError:
        ends = [task["message"] for task in trial.tasks()]
        pytest.fail(f"{row.key}: {row.observe(trial)!r} is not {row.expected!r}; {ends} {trial.show('why')}")


@pytest.mark.parametrize(
    ("scene", "way"), [(name, way) for name, scene in SCENES.items() for way in WAYS if takes(way, scene.rows[0].key)]
)
def test_each_key_has_its_effect(lab: Lab, scene: str, way: str) -> None:
    rows = [row for row in SCENES[scene].rows if takes(way, row.key)]
    line = "".join(row.probe for row in rows) + SCENES[scene].line

    with lab.start(way, line, keys_of(lab, rows)) as trial:
        for row in rows:
            await_effect(trial, row)


@pytest.mark.parametrize("way", [name for name, way in WAYS.items() if way.front_end.refusals])
def test_each_other_key_is_refused_for_the_reason_in_the_reference(lab: Lab, way: str) -> None:
    section = REFERENCE.partition(f"### For {WAYS[way].front_end.name}\n")[2].partition("###")[0]
    for key in filter(WAYS[way].refusal, ROWS):
        with pytest.raises(InvalidInput) as refused, lab.start(way, "true", keys_of(lab, [ROWS[key]])):
            pass

        (reason,) = re.findall(rf"^\|[^|]*`{key}`[^|]*\| (.*) \|$", section, re.MULTILINE)
        assert f"{key}: not for {WAYS[way].front_end.name}: {reason}" in str(refused.value)


def test_the_reference_names_each_key_with_another_meaning() -> None:
    paragraphs = [" ".join(paragraph.split()) for paragraph in REFERENCE.split("\n\n")]
    for (_, key), words in OTHER_MEANING.items():
        assert any(key in paragraph and words in paragraph for paragraph in paragraphs)


@pytest.mark.parametrize("way", ["jobs", "commands", "calls", "actors"])
def test_an_image_is_refused_with_the_key_for_it(lab: Lab, way: str) -> None:
    with pytest.raises(InvalidInput, match=r"^image: .*; write container="), lab.start(way, "true", {"image": 1}):
        pass


# -- the steps of the admission -------------------------------------------------------------------------------------


def read_in_image(lab: Lab, way: str) -> list[str]:
    """Run one program in the private image, with a data folder, a secret and a time limit."""
    keys = lab.image_keys() | {"secrets": ["token"], "constraints": ["hostname==h2"]}
    if takes(way, "time_limit"):
        keys["time_limit"] = "1h"
    line = f"say read $(cat /version) $(cat /data/set) $(cat $MESOS_ACTOR_SECRETS/token); {WAIT}"
    with lab.start(way, line, keys) as trial:
        return until(lambda: trial.said("read"), "the program's result")


@pytest.mark.parametrize("way", WAYS)
def test_the_newest_push_runs_and_still_starts_when_its_registry_is_away(
    lab: Lab, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for version in (f"good-{way}", f"withdrawn-{way}", f"good-{way}"):
        lab.push(version)
        assert read_in_image(lab, way) == [f"{version} faces sesame"]

    monkeypatch.setattr(lab.registry, "answer", lambda handler: handler.tell(503))
    assert read_in_image(lab, way) == [f"good-{way} faces sesame"]


@pytest.mark.parametrize("way", [way for way in WAYS if way not in ("service", "actors")])
def test_the_default_time_limit_is_named_and_can_be_raised_up_to_the_maximum(lab: Lab, way: str) -> None:
    with lab.start(way, WAIT, {"role": "ads/short"}) as trial:
        until(lambda: "time limit" in trial.read_error(), "the end at the default limit")
    with lab.start(way, WAIT, {"role": "ads/short", "time_limit": "2h"}) as trial:
        assert trial.task().max_completion_ms == 7_200_000

    # `Commands.start` waits for no master, so its refusal is the command's result.
    with (
        pytest.raises(InvalidInput, match="2h"),
        lab.start(way, WAIT, {"role": "ads/short", "time_limit": "3h"}) as trial,
    ):
        raise InvalidInput(until(trial.read_error, "the refusal"))


@pytest.mark.parametrize("way", [way for way in WAYS if way not in ("calls", "actors")])
def test_sbatch_lines_are_never_ignored_in_silence(lab: Lab, way: str) -> None:
    trial = Trial(lab, f"night-{way}")
    with trial.cleanup, contextlib.chdir(lab.cluster.directory):
        trial.cleanup.callback(trial.cancel)
        if way in ("cron", "service"):
            WAYS[way].start(trial, "sh night.sh", {"uris": ["night.sh"]})
            assert "has #SBATCH lines" in trial.warnings
        else:
            with pytest.raises(InvalidInput, match="has #SBATCH lines"):
                WAYS[way].start(trial, "sh night.sh", {"uris": ["night.sh"]})


def test_a_program_that_has_changed_its_directory_sends_the_same_folder_again(lab: Lab) -> None:
    with contextlib.chdir(lab.cluster.directory):
        job = ProgramJob(Connection(**lab.access, timeout_s=PATIENCE_S), ACTORS, {"workdir": "code"}, MemoryLog())
    before = job.spec

    job.send()

    assert job.spec == before


def test_a_sent_module_wins_over_the_images_and_an_installed_one(lab: Lab) -> None:
    container: Any = {key.removeprefix("container."): value for key, value in lab.image_keys().items()}
    workdir = lab.cluster.directory / "code"
    with ClusterExecutor(1, container=container, python=sys.executable, workdir=workdir, **lab.access) as pool:
        origins = pool.map(lambda name: __import__(name).ORIGIN, ["tqdm", "baked"], timeout=PATIENCE_S)

        assert list(origins) == ["workdir", "image"]


def test_run_fails_when_the_reader_of_its_named_pipe_has_left(lab: Lab, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    line = f"echo a; {gate(lab.shared / 'left')}; echo b"
    run = lab.cluster.spawn_cli("run", "--stdout", str(tmp_path / "pipe"), "--shell", "--", line)
    lab.cluster.spawn_program("head", ["head", "-1", str(tmp_path / "pipe")], None).ended()
    (lab.shared / "left").touch()

    assert run.ended().status != 0


def test_a_named_pipe_gets_the_output_of_run(lab: Lab, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    reader = lab.cluster.spawn_program("reader", ["cat", str(tmp_path / "pipe")], None)

    assert lab.cluster.spawn_cli("run", "--stdout", str(tmp_path / "pipe"), "--", "echo", "hi").ended().status == 0
    assert reader.ended().out == "hi\n"


# -- the fast paths, with all that a member's real launch has -------------------------------------------------------


@pytest.mark.parametrize("way", ["run", "submit", "batch", "cron", "jobs"])
@pytest.mark.parametrize("is_allowed", [True, False])
def test_short_tasks_reuse_their_container(lab: Lab, way: str, is_allowed: bool) -> None:
    count = MAX_FOLLOWED + 1 if way == "run" else 12  # fewer tasks of a run wait for their reader
    keys = {"instances": count, "max_running": 1, "constraints": ["hostname==h2"], "reuse_container": is_allowed}
    with lab.start(way, "say parent $PPID", keys) as trial:
        until(lambda: len(trial.said("parent")) == count, "all have run")
        runners = set(trial.said("parent")) - {str(lab.cluster.all_processes.launcher_pid("h2"))}
        assert bool(runners) == is_allowed


def test_a_plain_slurm_job_takes_the_shortcut(lab: Lab) -> None:
    words = ["-W", "-w", "h2", "-D", str(lab.shared), "-o", "parent", "--wrap", "echo $PPID"]
    ended = lab.cluster.spawn_program("sbatch", [str(lab.cluster.directory / "bin/sbatch"), *words], None).ended()

    assert ended.status == 0, ended
    assert int((lab.shared / "parent").read_text()) == lab.cluster.all_processes.launcher_pid("h2")


def test_calls_take_the_lane_and_the_local_channel(lab: Lab) -> None:
    with ClusterExecutor(1, time_limit="1h", secrets=["token"], **lab.access) as pool:

        def call() -> str:
            future = pool.submit(abs, -1)
            assert future.result(PATIENCE_S) == 1
            return future.task_id

        until(lambda: call().startswith(LANE_TASK), "a call on the lane")
        until(lambda: call() and pool._calls.channel.calls, "a call on the local channel")


def test_a_repeated_run_is_served_by_the_resident(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lab.cluster, "uses_resident", True)
    command = [*SERVED_ONLY, "mesos-actor", "run", "--", "echo", "served"]

    assert lab.cluster.spawn_program("served", command, None).ended().out == "served\n"


def test_schedulers_are_forked_from_the_masters_zygote(lab: Lab) -> None:
    with lab.start("submit", WAIT, {}) as trial:
        until(trial.tasks, "the scheduler has launched")
        schedulers = lab.cluster.pids_with("apps.daemon.schedulers batch")

        # A fork keeps the addresses that the kernel has chosen at random, and a new program gets others.
        assert read_process(lab.cluster.master.pid, "auxv") in {read_process(pid, "auxv") for pid in schedulers}
