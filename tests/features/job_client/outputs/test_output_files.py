"""`wait` writes only where its user has said so, whatever a batch's label and its directory hold."""

import asyncio
import contextlib
import json
import os
import shutil
from pathlib import Path
from typing import Any, cast

import pytest

from mesos_actor.features.job_client.shell.outputs import fetching, output_files
from mesos_actor.features.jobs.summary import AGAIN_LABEL
from mesos_actor.isolation.launcher.output_note import describe_file
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, Unavailable
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.rows import JsonObject
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import ResultLost, SandboxClient

END_US = 4_000_000_000 * 10**6
"""Later than every file that a test writes."""


def task(task_id: str, state: str = "FINISHED") -> JsonObject:
    times = {"launched_us": 1, "updated_us": END_US}
    where = {"agent_id": "a", "agent_address": "tcp://a:1/agent", "hostname": "h", "container_id": "c"}
    return {"task_id": task_id, "framework_id": "f", "state": state, "reason": "", **times, **where}


class Cluster:
    """The leader remembers `tasks`, and only the history the `forgotten` ones. A task's output is its id."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory, self.marker = directory, directory / ".mesos-actor-0"
        self.tasks, self.forgotten = [task("t.0")], list[JsonObject]()
        self.copied: list[str] = []
        self.timeout_s = 1.0
        self.answers, self.lost_bytes = True, 0
        self.plan: dict[str, Any] = {}
        self.labels: dict[str, str] = {}
        self.earlier: list[Any] = []
        self.earlier_tasks: list[JsonObject] = []
        self.marker.mkdir(parents=True)
        (self.marker / "batch").write_text("f")
        monkeypatch.setattr(fetching, "copy_files", self.copy)

    async def query(self, what: str, match: object = None) -> list[JsonObject]:
        if match == {"framework_id": "before"}:
            return self.earlier_tasks
        return self.tasks if what == "tasks" else [{"agent_id": "a", "address": "tcp://a:1/agent", "state": "active"}]

    async def ask(self, *_request: object) -> None:
        """Neither the hosts nor the leader answer the news of a fetch."""

    async def leader(self) -> str:
        return "tcp://m:1/master"

    async def request(self, request: object) -> None:
        raise InvalidInput("you may not read the records of this job")

    async def page(self, query: object) -> tuple[list[JsonObject], str]:
        held = {"cpus_milli": 0, "mem_bytes": 0, "gpus_milli": 0}
        return [row | held | {"run_id": "c", "seen_us": row["updated_us"]} for row in self.forgotten], ""

    async def copy(self, sandbox: Any, paths: object, target: Path, mode: int, put_in_place: Any) -> int:
        self.copied.append(sandbox.task_id)
        if not self.answers:
            raise Unavailable("the agent did not answer")
        new = target.with_name(".new")
        new.write_text(sandbox.task_id)
        new.chmod(mode & 0o777)
        put_in_place(new, target)
        return self.lost_bytes

    def fetch(self, pattern: str = "%a", count: int = 1, framework_id: str = "f", to: Path | None = None) -> bool:
        plan = {"marker": ".mesos-actor-0", "groups": {"t": [f"{self.directory}/{pattern}", "", count]}, **self.plan}
        batch = {"framework_id": framework_id, "number": 7, "state": "removed", "outcome": "finished"}
        row: Any = batch | {"labels": {OUTPUT_LABEL: json.dumps(plan), **self.labels}}
        return asyncio.run(output_files.fetch(cast(Client, self), [*self.earlier, row], to))

    def write_directly(self, task_id: str, name: str, text: str) -> None:
        with (self.directory / name).open("w") as file:
            (self.marker / f"{task_id}.stdout").write_bytes(describe_file(file.name, file.fileno()))
            file.write(text)

    def files(self) -> dict[str, str]:
        return {path.name: path.read_text() for path in self.directory.iterdir() if path.is_file()}


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Cluster(tmp_path / "out", monkeypatch)


def test_only_last_attempts_without_a_receipt_are_fetched_and_only_once(cluster: Cluster) -> None:
    cluster.tasks = [task("t.0.10"), task("t.0.9", "FAILED"), task("t.1"), task("t.1:helper")]
    cluster.forgotten = [task("t.2")]
    cluster.write_directly("t.1", "1", "its own")

    assert cluster.fetch(count=3) and cluster.fetch(count=3)
    assert cluster.files() == {"0": "t.0.10", "1": "its own", "2": "t.2"}
    assert sorted(cluster.copied) == ["t.0.10", "t.2"]
    assert not cluster.marker.exists()


def test_what_is_missing_is_told_and_fetched_next_time(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    cluster.tasks, cluster.answers = [task("t.0"), task("t.1")], False
    assert not cluster.fetch(count=2)
    assert cluster.copied == ["t.0"], "a silent agent is waited for once"
    assert "/0: the agent did not answer (and 1 more)" in caplog.text

    cluster.answers = True
    assert not cluster.fetch(count=3)
    assert "remembers no task of 1 instances" in caplog.text
    assert cluster.files() == {"0": "t.0", "1": "t.1"}


@pytest.mark.parametrize("state", ["STAGING", "STARTING", "RUNNING", "UNREACHABLE"])
def test_a_result_is_fetched_although_a_new_leader_has_not_heard_of_its_tasks_end(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    async def copy_out(
        sandbox: Any, _source: str, target: str, _set_aside: Any, *, is_exact: bool, put_in_place: Any, on_left_out: Any
    ) -> None:
        Path(target).write_text(sandbox.task_id)

    async def read_successes(*_arguments: object) -> set[str]:
        return {"t.0", "t.1"}

    monkeypatch.setattr(output_files, "_read_successes", read_successes)
    monkeypatch.setattr(fetching, "copy_out", copy_out)
    cluster.plan = {"fetched": {"t": [["result", f"{cluster.directory}/result-%a"]]}}
    cluster.tasks = [task("t.0"), task("t.0.1", state)]  # a replacement that was not needed after all
    cluster.forgotten = [task("t.1", state)]

    assert cluster.fetch(count=2)
    assert {name: text for name, text in cluster.files().items() if "result" in name} == {
        "result-0": "t.0",
        "result-1": "t.1",
    }


@pytest.mark.parametrize("state", ["FAILED", "UNREACHABLE"])
def test_an_earlier_attempt_does_not_pass_for_a_success_that_the_cluster_does_not_list(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, state: str
) -> None:
    async def read_successes(*_arguments: object) -> set[str]:
        return {"t.0.1"}

    monkeypatch.setattr(output_files, "_read_successes", read_successes)
    cluster.tasks = [task("t.0", state)]

    assert not cluster.fetch()
    assert "its task has finished, but the cluster no longer has that task" in caplog.text


@pytest.mark.parametrize("state", ["FAILED", "KILLED", "RUNNING"])
def test_whoever_may_not_read_the_records_is_told_that_a_success_is_not_known(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, state: str
) -> None:
    cluster.plan = {"fetched": {"t": [["result", f"{cluster.directory}/result-%a"]]}}
    cluster.tasks = [task("t.0", state)]

    assert not cluster.fetch()
    assert "the cluster shows no success of 1 instances" in caplog.text
    assert "result-0" not in cluster.files()


def test_a_batch_with_another_ones_label_writes_nothing(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    assert not cluster.fetch(framework_id="c-0007")
    assert cluster.files() == {}
    assert cluster.marker.exists()
    assert "wait --output-dir DIR 7" in caplog.text


def test_files_that_were_moved_are_not_fetched_twice(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    assert cluster.fetch()
    for name in cluster.files():
        (cluster.marker.parent / name).unlink()

    assert not cluster.fetch()
    assert cluster.files() == {}
    assert "only once" in caplog.text


def test_an_older_file_of_the_same_name_does_not_pass_for_the_result(cluster: Cluster) -> None:
    (cluster.directory / "0").write_text("of last week")
    cluster.tasks = [task("t.0") | {"launched_us": END_US - 1}]

    assert not cluster.fetch(framework_id="c-0007")


def test_files_whose_names_are_unknown_here_do_not_count_as_delivered(cluster: Cluster) -> None:
    cluster.plan["items"] = None

    assert not cluster.fetch(framework_id="c-0007")


def test_nothing_is_written_outside_the_directory(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    (cluster.directory / "t").symlink_to(tmp_path / "elsewhere")

    assert not cluster.fetch("%x/%a")
    with pytest.raises(InvalidInput, match="is malformed"):
        cluster.fetch("%a/../../x", to=cluster.directory)
    assert cluster.copied == []


def test_a_directory_that_the_user_names_keeps_its_files(cluster: Cluster, tmp_path: Path) -> None:
    cluster.tasks = [task("t.0"), task("t.1")]
    (tmp_path / "0").write_text("mine")

    assert not cluster.fetch(count=2, to=tmp_path), "that file is not the result"
    assert [(tmp_path / name).read_text() for name in "01"] == ["mine", "t.1"]

    (tmp_path / "0").write_text("t.0")
    assert cluster.fetch(count=2, to=tmp_path), "an equal file is"
    assert cluster.copied.count("t.1") == 1


def test_a_copy_with_a_gap_never_passes_for_the_whole_file(cluster: Cluster, tmp_path: Path) -> None:
    cluster.lost_bytes = 5

    assert not cluster.fetch(to=tmp_path) and not cluster.fetch(to=tmp_path)


def test_a_file_without_its_beginning_is_kept_and_told(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    cluster.lost_bytes = 5

    assert not cluster.fetch() and not cluster.fetch()
    assert cluster.files() == {"0": "t.0"}
    assert caplog.text.count("5 of its bytes") == 2


@pytest.mark.parametrize("way", ["in place", "after the task's own writing", "as a copy"])
def test_a_later_attempt_with_a_gap_is_kept_and_told(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, tmp_path: Path, way: str
) -> None:
    cluster.tasks = [task("t.0", "KILLED"), task("t.0.1")]
    cluster.lost_bytes = 5
    to = tmp_path if way == "as a copy" else None
    if way == "after the task's own writing":
        (cluster.directory / "0").write_text("t.0")
        (cluster.marker / "t.0.stdout").touch()

    for _ in range(2):
        caplog.clear()
        assert not cluster.fetch(to=to)
        assert ((to or cluster.directory) / "0").read_text() == "t.0.1"
        if way == "after the task's own writing":
            assert cluster.files()[".0.before-t.0.1.stdout"] == "t.0"
        assert "/0: 5 of its bytes" in caplog.text


@pytest.mark.parametrize("after_s", [-1, 0, 1])
@pytest.mark.parametrize("receipt", ["", "of a fetch", "of the task"])
def test_a_foreign_file_of_any_age_is_replaced_with_its_mode_and_kept(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, after_s: int, receipt: str
) -> None:
    if receipt:
        (cluster.marker / "t.0.stdout").touch()
    if receipt == "of the task":
        cluster.write_directly("t.0", "0", "t.0")
    foreign = cluster.directory / "new"
    foreign.write_text("foreign")
    foreign.chmod(0o600)
    os.utime(foreign, (0, END_US // 10**6 + after_s))
    path = foreign.replace(cluster.directory / "0")

    assert cluster.fetch()
    assert cluster.files() == {"0": "t.0", ".replaced.0": "foreign"}
    assert "which is kept as .replaced.0" in caplog.text
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("has_record", [False, True])
@pytest.mark.parametrize("is_copy", [False, True])
def test_a_later_wait_vouches_by_content_alone(
    cluster: Cluster, tmp_path: Path, is_copy: bool, has_record: bool
) -> None:
    to = tmp_path if is_copy else None
    path = (to or cluster.directory) / "0"
    assert cluster.fetch(to=to)
    if not has_record:
        shutil.rmtree(tmp_path / "cache")

    path.write_text("u.0")
    os.utime(path, (0, END_US / 1e6))
    assert not cluster.fetch(to=to)
    assert path.read_text() == "u.0"

    path.write_text("t.0")
    cluster.answers = not has_record
    assert cluster.fetch(to=to)


def test_an_attempt_that_was_cut_off_and_wrote_on_does_not_pass_for_its_successor(cluster: Cluster) -> None:
    cluster.tasks = [task("t.0", "LOST"), task("t.0.1")]
    cluster.write_directly("t.0", "0", "cut off")
    os.utime(cluster.directory / "0", (0, END_US // 10**6 + 60))

    assert cluster.fetch()
    assert cluster.files() == {"0": "t.0.1", ".0.before-t.0.1.stdout": "cut off"}


@pytest.mark.parametrize("is_copy", [False, True])
def test_each_file_comes_from_the_newest_attempt_of_its_instance(cluster: Cluster, is_copy: bool) -> None:
    (cluster.directory / ".mesos-actor-1").mkdir()
    (cluster.directory / ".mesos-actor-1" / "batch").write_text("before")
    plan = json.dumps({"marker": ".mesos-actor-1", "groups": {"t": [f"{cluster.directory}/%a", "", 2]}})
    cluster.earlier = [{"framework_id": "before", "state": "removed", "labels": {OUTPUT_LABEL: plan}}]
    cluster.earlier_tasks = [task("t.0.7", "FAILED"), task("t.1")]
    (cluster.directory / "0").write_text("t.0.7")

    assert cluster.fetch(to=cluster.directory if is_copy else None)
    assert cluster.files() == {"0": "t.0", "1": "t.1"} | ({} if is_copy else {".replaced.0": "t.0.7"})


def test_the_files_of_a_forgotten_attempt_do_not_count_as_delivered(cluster: Cluster) -> None:
    cluster.labels = {AGAIN_LABEL: "before"}

    assert not cluster.fetch()
    assert cluster.files() == {"0": "t.0"}


def test_a_file_gets_the_newest_attempt_and_what_no_sandbox_has_is_kept(cluster: Cluster) -> None:
    cluster.tasks = [
        task("t.0", "FAILED"),
        task("t.0.1", "KILLED"),
        task("t.0.2"),
        task("t.1", "KILLED"),
        task("t.1.1"),
    ]
    (cluster.marker / "t.1.stdout").touch()
    for name in "01":
        (cluster.directory / name).write_text("here ")

    assert cluster.fetch(count=2)
    assert cluster.files() == {"0": "t.0.2", "1": "t.1.1", ".1.before-t.1.1.stdout": "here ", ".replaced.0": "here "}


def test_items_come_from_the_label_or_the_marker_and_lead_nowhere_else(cluster: Cluster) -> None:
    cluster.plan = {"items": {"t": ["../a.csv"]}}
    assert not cluster.fetch("{.}") and not cluster.copied

    cluster.plan = {"items": None}
    (cluster.marker / "batch").write_text('f\n{"t": ["a.csv"]}')
    assert cluster.fetch("{.}") and cluster.files() == {"a": "t.0"}


class Folder:
    """The task's result is a folder with two files. With a `fault`, its copy ends after the first."""

    def __init__(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self.fault: BaseException | None = None
        self.is_lost = False
        self.cluster = cluster
        cluster.tasks = [task("t.0") | {"updated_us": 10**6}]
        cluster.plan = {"groups": {"t": ["", "", 1]}, "fetched": {"t": [["model", f"{cluster.directory}/model"]]}}
        monkeypatch.setattr(fetching, "copy_out", self.copy)
        monkeypatch.setattr(SandboxClient, "entries", self.check_kept)
        os.utime(cluster.marker / "batch", (0, 0))

    async def check_kept(self, *_path: object) -> None:
        if self.is_lost:
            raise ResultLost("its host has left")

    async def copy(self, _sandbox: object, _source: str, destination: str, *_others: Any, **_keys: Any) -> None:
        await self.check_kept()
        Path(destination).mkdir(exist_ok=True)
        Path(destination, "first").touch()
        if self.fault is not None:
            raise self.fault
        Path(destination, "second").touch()

    def fetch_half(self, fault: BaseException, to: Path | None) -> None:
        self.fault = fault
        with contextlib.suppress(KeyboardInterrupt):
            assert not self.cluster.fetch(to=to)
        self.fault = None


FAULTS = [Unavailable("the agent did not answer"), MesosActorError("1 entry could not be read"), KeyboardInterrupt()]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("is_copy", [False, True])
def test_a_repeated_wait_completes_half_a_folder(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, fault: BaseException, is_copy: bool
) -> None:
    to = tmp_path / "copy" if is_copy else None
    Folder(cluster, monkeypatch).fetch_half(fault, to)

    assert cluster.fetch(to=to)
    assert sorted(path.name for path in (to or cluster.directory).rglob("*")) == ["first", "model", "second"]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("is_copy", [False, True])
def test_half_a_folder_never_passes_for_a_lost_result(
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    fault: BaseException,
    is_copy: bool,
) -> None:
    to = tmp_path / "copy" if is_copy else None
    folder = Folder(cluster, monkeypatch)
    folder.fetch_half(fault, to)
    folder.is_lost = True

    assert not cluster.fetch(to=to)
    assert "submit --again" in caplog.text


def test_half_a_folder_is_completed_by_its_own_job_alone(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    Folder(cluster, monkeypatch).fetch_half(FAULTS[0], tmp_path)
    cluster.tasks[0]["framework_id"] = "other"

    assert not cluster.fetch(framework_id="other", to=tmp_path)
    assert "another file has this name" in caplog.text
    assert not (tmp_path / "model/second").exists()


def test_a_job_cannot_claim_a_folder_by_a_file_of_its_own(cluster: Cluster, tmp_path: Path) -> None:
    assert not cluster.fetch(".mesos-actor-0.incomplete", to=tmp_path)
    assert cluster.copied == []


@pytest.mark.parametrize("name", ["%a/.git/config", "%a/.GIT/hooks/x", "%a/.git", "%a/.mesos-actor-1/batch"])
def test_the_names_of_a_job_make_neither_a_repository_nor_a_marker(cluster: Cluster, tmp_path: Path, name: str) -> None:
    copies = tmp_path / "copies"

    assert not cluster.fetch(name, to=copies)
    assert not copies.exists()


@pytest.mark.parametrize("marker", ["results", "../.mesos-actor-0", ".mesos-actor-0/../results"])
def test_a_folder_that_a_task_has_delivered_cannot_be_a_marker(cluster: Cluster, marker: str) -> None:
    (cluster.directory / "results").mkdir()
    (cluster.directory / "results/batch").write_text("f")
    cluster.plan["marker"] = marker

    with pytest.raises(InvalidInput, match="malformed"):
        cluster.fetch()
    assert cluster.copied == []


@pytest.mark.parametrize("label", ["", "[]", '{"other":' + "[" * 20_000], ids=len)
def test_any_other_text_in_the_label_is_called_malformed(cluster: Cluster, label: str) -> None:
    cluster.labels = {OUTPUT_LABEL: label}

    with pytest.raises(InvalidInput, match="malformed"):
        cluster.fetch()
