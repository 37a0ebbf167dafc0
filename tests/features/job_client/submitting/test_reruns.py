"""`submit --again`: which instances run, with what, and how the whole job stands afterwards."""

import asyncio
import contextlib
import hashlib
import random
from pathlib import Path
from typing import Any

import msgspec
import pytest

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting import reruns
from mesos_actor.features.jobs.batch.records import LEFTOVERS
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.report.instances import BatchLog, newest_instances
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.summary import AGAIN_LABEL
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.workdirs import WorkdirName
from tests.features.jobs.batch.batch_states import offer, status, store

MAP = {"name": "map", "instances": 4}
CHECK = {"name": "check", "instances": 4, "after": ["map:same-index"]}
SUM = {"name": "sum", "after": ["check"]}
CLEAN = {"name": "clean", "after": ["sum:ended"]}


class Bench:
    """Stands for a cluster. Its batches have the scheduler's real state, restored from its records at each `run`."""

    def __init__(self) -> None:
        self.rows: list[Any] = []
        self.logs: dict[str, tuple[Submission, dict[str, bytes]]] = {}

    def ask(self, question: Any) -> Any:
        return asyncio.run(question(_Client(self)))

    call = ask

    def query(self, what: str, match: Any = None) -> list[Any]:
        if what == "access":
            return [{"asker": "ann"}]
        return [row for row in self.rows if what == "frameworks" and match.items() <= row.items()]

    def submit(self, *groups: dict[str, Any], **keys: Any) -> int:
        return self._add(
            {"name": "b", "task": [{"shell": "x", "mem": 10, **group} for group in groups], **keys}, {}, {}
        )

    def _add(self, spec: Any, labels: dict[str, str], kept: dict[str, bytes]) -> int:
        number = len(self.rows)
        row = {"framework_id": f"c-{number:04}", "number": number, "name": "b", "principal": "ann", "state": "active"}
        self.rows.append(row | {"job": {"kind": "batch"}, "labels": {"mesos-actor/kind": "batch", **labels}})
        self.logs[f"c-{number:04}"] = (Submission("batch", spec), kept)
        return number

    def again(self, indexes: str | None = None, of: int = 0, **changes: Any) -> int:
        cluster: Any = self
        draft = reruns.draft_of_rerun(cluster, self.rows[of], indexes, changes, [])
        return self._add(
            draft.data, {AGAIN_LABEL: draft.predecessor}, {LEFTOVERS: msgspec.json.encode(draft.leftovers)}
        )

    def spec(self, number: int) -> Any:
        return self.logs[f"c-{number:04}"][0].spec

    def outcome(self, number: int) -> str:
        return str(self.rows[number].get("outcome", "")).partition(":")[0]

    def reported_unfinished(self, first: int) -> set[str]:
        """What a report calls unfinished, if the attempts before `first` are forgotten."""
        logs = [
            BatchLog(row, batch_spec(self.spec(row["number"])), self.logs[row["framework_id"]][1])
            for row in self.rows[first:]
        ]
        parts = [part for part in newest_instances(logs) if part.state != "finished"]
        return {part.name(index) for part in parts for index in part.indexes}

    def run(self, number: int, *failing: str) -> list[str]:
        """Run all that can run now, and return the instances in the order of their ends."""
        submission, kept = self.logs[f"c-{number:04}"]
        state = BatchState(batch_spec(submission.spec), kept)
        for other in state.awaited():
            if self.outcome(id_number(other)):
                state.record_outcome_of(other, self.rows[id_number(other)]["outcome"])

        ran: list[str] = []
        while tasks := state.place(offer("cpus:1;mem:9999")):
            for task in tasks:
                state.apply_status(status(task, TaskState.FAILED if task.task_id in failing else TaskState.FINISHED))
                ran.append(task.task_id)
        store(state, kept)
        assert BatchState(state.spec, kept).outcome == state.outcome
        if state.outcome:
            self.rows[number] |= {"state": "removed", "outcome": state.outcome}
        return ran


class _Client:
    timeout_s = 1.0

    def __init__(self, bench: Bench) -> None:
        self._bench = bench

    async def query(self, what: str, match: dict[str, str]) -> list[Any]:
        return self._bench.query(what, match)

    async def page(self, _query: object) -> tuple[list[Any], str]:
        return [], ""


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bench:
    monkeypatch.setattr(jobs, "read", lambda cluster, framework_id: cluster.logs[framework_id])
    monkeypatch.chdir(tmp_path)
    return Bench()


def sent(name: str, data: str = "b2xk") -> dict[str, str]:
    return {"name": name, "data": data, "sha256": hashlib.sha256(b"old").hexdigest()}


def test_again_runs_only_unfinished_instances_with_the_new_options(
    bench: Bench, caplog: pytest.LogCaptureFixture
) -> None:
    bench.run(bench.submit(MAP | {"files": [sent("old.py"), sent("same.py")]}), "map.1")
    (group,) = batch_spec(bench.spec(bench.again(mem="4GiB"))).task

    assert [*group.chosen()] == [1]
    assert group.mem == "4GiB"
    assert {file.name: file.data for file in group.files} == {"old.py": b"old", "same.py": b"old"}
    assert "uses old.py and 1 more as sent earlier" in caplog.text


def test_a_partial_rerun_fails_and_leaves_the_later_stages_to_the_last_rerun(bench: Bench) -> None:
    bench.run(bench.submit(MAP, CHECK, SUM, CLEAN), "map.1", "map.2")

    assert bench.run(bench.again("map.1")) == ["map.1", "check.1"]
    assert bench.outcome(1) == "failed"
    assert bench.run(bench.again()) == ["map.2", "check.2", "sum.0", "clean.0"]
    assert bench.outcome(2) == "finished"


@pytest.mark.parametrize(("failing", "then", "outcome"), [("", ["sum.0"], "finished"), ("map.1", [], "failed")])
def test_reruns_work_side_by_side(bench: Bench, failing: str, then: list[str], outcome: str) -> None:
    bench.run(bench.submit(MAP, SUM | {"after": ["map"]}), "map.1", "map.2", "map.3")
    first, second, third = (bench.again(f"map.{index}") for index in (1, 2, 3))

    assert bench.run(third) == ["map.3"]
    assert bench.outcome(third) == ""
    assert bench.run(first, failing) + bench.run(second) == ["map.1", "map.2"]
    assert bench.run(third) == then
    assert bench.outcome(third) == outcome
    if failing:
        assert bench.run(bench.again()) == ["map.1", "sum.0"]


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_any_series_of_reruns_finishes_each_instance_once_and_after_its_inputs(bench: Bench, seed: int) -> None:
    draw = random.Random(seed)
    inputs = {f"map.{index}": set[str]() for index in range(4)}
    inputs |= {f"check.{index}": {f"map.{index}"} for index in range(4)}
    inputs["sum.0"] = set(inputs)
    done = set[str]()
    bench.submit(MAP, CHECK, SUM)

    for step in range(200):
        live = [row["number"] for row in bench.rows if row["state"] == "active"]
        if not live and done == set(inputs):
            break
        if live and draw.random() < 0.3:
            failing = draw.sample(sorted(inputs), 4) if step < 30 else []
            for name in bench.run(draw.choice(live), *failing):
                assert name not in done and inputs[name] <= done
                done |= {name}.difference(failing)
        else:
            with contextlib.suppress(InvalidInput):
                bench.again(draw.choice(sorted(inputs)) if step < 40 else None)
        assert bench.outcome(-1) != "finished" or done == set(inputs)
        assert bench.reported_unfinished(first=0) == set(inputs) - done

    assert bench.outcome(-1) == "finished"


def test_an_instance_keeps_the_settings_of_its_own_last_run(bench: Bench) -> None:
    bench.run(bench.submit(MAP | {"time_limit": 5}), "map.1", "map.2", "map.3")
    bench.run(bench.again("1", mem=99), "map.1")
    bench.run(bench.again("2", time_limit=50), "map.2")
    bench.run(bench.again("3"))
    bench.again()

    groups = [bench.spec(number)["task"][0] for number in range(1, 5)]
    assert [(group["mem"], group["time_limit"]) for group in groups] == [(99, 5), (10, 50), (10, 5), (99, 50)]


def test_new_settings_are_only_for_the_named_groups(bench: Bench) -> None:
    bench.run(bench.submit(MAP, CHECK), "map.1")

    assert [group["mem"] for group in bench.spec(bench.again("map.1", mem=99))["task"]] == [99, 10]


@pytest.mark.parametrize(
    ("indexes", "said"),
    [
        ("1", "with its group"),
        ("mop.1", "did you mean 'map'"),
        ("map.9", "no instance map.9"),
        ("map.", "cannot read"),
        ("map.0", "have finished: map.0"),
        ("check.1", "add them to --indexes: map.1"),
        ("sum.0", "add them to --indexes: check.1"),
    ],
)
def test_a_choice_that_cannot_run_is_refused(bench: Bench, indexes: str, said: str) -> None:
    bench.run(bench.submit(MAP, CHECK, SUM), "map.1")

    with pytest.raises(InvalidInput, match=said):
        bench.again(indexes)


def test_all_that_is_no_longer_kept_is_named_at_once(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reruns, "find_workdir", lambda *_: "")
    items = {"each": ["a", "b"], "uris": ["in/{}"], "item_files": {f"in/{name}": sent(name, "") for name in "ab"}}
    group = {"name": "map", "files": [sent("w.sh", "")], "workdir": str(WorkdirName("a" * 64, 9)), **items}
    bench.run(bench.submit(group), "map.1")
    bench.rows[0]["labels"]["passed-variables"] = "TOKEN"

    with pytest.raises(InvalidInput, match="has not kept in/b and 1 more; repeat the job's whole command"):
        bench.again()

    bench.spec(0)["task"][0] |= {"files": [], "uris": [], "item_files": {}}
    with pytest.raises(InvalidInput, match=r"add: --workdir DIR --env TOKEN$"):
        bench.again()
    with pytest.raises(InvalidInput, match=r"add: --env TOKEN$"):
        bench.again(workdir=".")


def test_a_chain_of_batches_keeps_its_order(bench: Bench) -> None:
    """Or the second would run on what the first has not mended yet."""
    bench.run(bench.submit(MAP), "map.1")
    bench.run(bench.submit(MAP, after=["c-0000"]))
    mended = bench.again()
    second = bench.again(of=1)
    assert bench.spec(second)["after"] == ["c-0002:finished"]

    bench.run(mended)
    bench.run(second, "map.0")
    assert bench.spec(bench.again(of=1))["after"] == []


def test_the_same_line_twice_runs_nothing_twice(bench: Bench) -> None:
    bench.submit(MAP)
    with pytest.raises(InvalidInput, match="the batch has not ended"):
        bench.again()

    bench.run(0, "map.1")
    bench.again()
    with pytest.raises(InvalidInput, match="job 1 has those instances"):
        bench.again()

    bench.run(1)
    with pytest.raises(InvalidInput, match="every instance has finished"):
        bench.again()


def test_another_principal_cannot_pose_as_a_successor(bench: Bench) -> None:
    bench.run(bench.submit(MAP), "map.1")
    bench.rows[bench.again()]["principal"] = "bob"

    assert bench.run(bench.again()) == ["map.1"]


def test_what_a_forgotten_attempt_has_left_is_not_taken_for_finished(bench: Bench) -> None:
    bench.run(bench.submit(MAP), "map.1", "map.2")
    bench.run(bench.again("1"))
    bench.rows[0] = {}

    assert bench.reported_unfinished(first=1) == {"map.2"}
    assert bench.run(bench.again(of=1)) == ["map.2"]
