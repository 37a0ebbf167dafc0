"""An ended job is the same to its user in the registry and in the history, and no failure loses it on the way."""

import base64
import json
import weakref
from typing import Any

import msgspec
import pytest

from mesos_actor.features.history import job_filter
from mesos_actor.features.history.recorder import Recorder
from mesos_actor.features.history.shell.port import HistoryPort
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.submission import Submission, read_state
from mesos_actor.features.slurm.listing import SlurmJobRow
from mesos_actor.features.slurm.shell import sacct
from mesos_actor.protocol.ids import FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.ended_jobs import FindJobs, JobsFound
from mesos_actor.protocol.messages.history import ENDED_JOBS
from mesos_actor.protocol.messages.jobs import JobKind, JobPage, ReadJob
from mesos_actor.protocol.messages.questions import OperationResult, Query
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Run, SimCluster
from tests.features.history.old_cluster import (
    batch,
    let_the_registry_forget,
    store_of,
    team_cluster,
    type_command,
)
from tests.features.jobs.job_cluster import Requester, ask, instruct, outcome, rows, submission, submit
from tests.features.slurm.simulated import sbatch

FILES = [{"name": "train.py", "data": base64.b64encode(b"private code" * 500).decode()}]


def read_submission(sim: SimCluster, job: FrameworkId) -> Submission:
    answer = ask(sim, ReadJob(OperationId("read"), job))
    assert isinstance(answer, OperationResult)
    log = JobLog()
    log.replay(msgspec.msgpack.decode(answer.data, type=JobPage).chunks)
    return read_state(log.state)[0]


def run_to_end(sim: SimCluster, spec: dict[str, Any], principal: str = "ann") -> FrameworkId:
    job = submit(sim, "batch", spec, principal)
    outcome(sim, job)
    return job


def stop_replication(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(HistoryPort, "_on_pull", lambda *_: None)


@pytest.mark.slow
def test_every_reader_knows_a_job_that_has_left_the_registry() -> None:
    sim = team_cluster()
    good = run_to_end(sim, batch("good", "true"))
    bad = run_to_end(sim, batch("bad", "false"))
    before = rows(sim, "frameworks")
    let_the_registry_forget(sim)

    assert not sim.leader.cluster.removed
    assert rows(sim, "frameworks", framework_id=good) + rows(sim, "frameworks", number=str(id_number(bad))) == before
    assert outcome(sim, submit(sim, "batch", batch("next", "true") | {"after": [good, f"{bad}:failed"]})) == "finished"
    assert [type_command(sim, f"wait {word}").status for word in ("good", "good.ads", "bad")] == [0, 0, 1]
    assert "status 1" in type_command(sim, "why bad").text


def test_sacct_gives_the_same_states_from_the_history() -> None:
    sim = team_cluster(
        runs=lambda launch: Run(duration_us=1_000, exit_status=3 * launch.container_id.startswith("array.1."))
    )
    array = sbatch(sim, "--array 0-2")
    outcome(sim, array)
    choices = (f"-j {id_number(array)}", f"-j {id_number(array) + 2}", "-S 2000-01-01")
    lines = [f"sacct -XnP -o JobID,State,ExitCode {choice}" for choice in choices]
    before = [type_command(sim, line).text for line in lines]
    let_the_registry_forget(sim)

    assert [type_command(sim, line).text for line in lines] == before
    assert all("_1|FAILED|3:0" in text for text in before)


def test_another_team_finds_nothing_in_the_history() -> None:
    sim = team_cluster()
    job = sbatch(sim, "")
    outcome(sim, job)
    let_the_registry_forget(sim)

    number = str(id_number(job))
    questions: list[tuple[str, dict[str, str]]] = [
        ("frameworks", {"framework_id": job}),
        ("frameworks", {"number": number}),
        ("slurm/jobs", {"number": number}),
        ("slurm/ended", {"numbers": number}),
        (ENDED_JOBS, {"owner": "ann"}),
        (ENDED_JOBS, {}),
    ]
    for what, match in questions:
        assert [len(rows(sim, what, principal, **match)) for principal in ("abe", "bob")] == [1, 0]
    assert ask(sim, ReadJob(OperationId("read"), job), "bob").reason == "unauthorized"


@pytest.mark.parametrize("command", ["true", "false"])
def test_the_definition_outlives_the_files(command: str) -> None:
    sim = team_cluster()
    job = run_to_end(sim, batch("train", command, files=FILES, env={"name": "n", "data": "mnist"}))
    sim.run(3)
    (file,) = read_submission(sim, job).spec["task"][0]["files"]
    assert (file["data"] == "") == (command == "true")  # a failed batch keeps its files for a rerun

    let_the_registry_forget(sim)
    (group,) = read_submission(sim, job).spec["task"]
    (file,) = group["files"]
    assert file["name"] == "train.py"
    assert file["data"] == ""
    assert group["env"]["data"] == "mnist"


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("service", {"name": "job", "command": ["sleep", "999"], "files": FILES}),
        ("cron", batch("job", "sleep", "999", files=FILES) | {"schedule": "@yearly"}),
    ],
)
def test_the_last_applied_definition_is_kept(kind: JobKind, spec: dict[str, Any]) -> None:
    sim = team_cluster()
    spec = spec | {"role": "ads"}
    job = submit(sim, kind, spec)
    instruct(sim, job, "apply", spec=json.loads(json.dumps(spec).replace("999", "777")))
    type_command(sim, "cancel job")
    outcome(sim, job)
    sim.run(3)

    kept = json.dumps(read_submission(sim, job).spec)
    assert "777" in kept
    assert FILES[0]["data"] not in kept


def end_a_job_while_the_history_is_stuck(monkeypatch: pytest.MonkeyPatch) -> tuple[SimCluster, FrameworkId]:
    sim = team_cluster(masters=3)
    with monkeypatch.context() as patch:
        stop_replication(patch)
        job = run_to_end(sim, batch("train", "true", files=FILES))
        let_the_registry_forget(sim)
        leader = sim.leading_host()
        assert leader is not None
        leader.crash()
    sim.run(15)
    return sim, job


def test_the_registry_holds_a_job_until_a_majority_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, job = end_a_job_while_the_history_is_stuck(monkeypatch)
    let_the_registry_forget(sim)

    assert not sim.leader.cluster.removed
    assert rows(sim, "frameworks", framework_id=job)[0]["outcome"] == "finished"
    assert read_submission(sim, job).spec["name"] == "train"


def test_the_invariant_finds_a_job_that_is_released_too_early(monkeypatch: pytest.MonkeyPatch) -> None:
    add = Recorder._add
    monkeypatch.setattr(Recorder, "_add", lambda self, ctx, job: [add(self, ctx, job), self._release(ctx, [job])])

    with pytest.raises(InvariantViolation, match="ended-jobs-are-kept"):
        end_a_job_while_the_history_is_stuck(monkeypatch)


@pytest.mark.slow
def test_a_stuck_history_holds_up_new_jobs_of_a_team_at_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = team_cluster(masters=3, master={"max_registry_bytes_per_principal": 15_000})
    large = batch("large", "true", files=FILES)
    with monkeypatch.context() as patch:
        stop_replication(patch)
        run_to_end(sim, large)
        run_to_end(sim, large)
        assert "history has not taken" in ask(sim, submission(sim, "batch", large)).text
        run_to_end(sim, large, "bob")

    sim.run(15)
    run_to_end(sim, large)
    assert len(rows(sim, ENDED_JOBS)) == 3


@pytest.mark.parametrize("options", ["-X", ""])
def test_sacct_lists_each_job_once_by_its_number_and_holds_one_page(
    monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    sim = team_cluster(runs=lambda _launch: Run(duration_us=next(seconds) * 1_000_000))
    seconds = iter(range(16, 0, -2))
    jobs = [sbatch(sim, "--mem 32") for _ in range(8)]
    for job in jobs:
        outcome(sim, job)
    sim.run(3)

    live = weakref.WeakSet[SlurmJobRow]()
    sizes = []
    build = SlurmJobRow.__init__

    def counted(row: SlurmJobRow, data: Any) -> None:
        build(row, data)
        if "ended_us" in data and not data["tasks"]:
            live.add(row)
            sizes.append(len(live))

    line = f"sacct {options} -nP -o JobID,State -S 2000-01-01"
    expected = [f"{id_number(job)}{step}|COMPLETED" for job in jobs for step in ("", ".batch")[: 1 if options else 2]]
    monkeypatch.setattr(job_filter, "MAX_PAGE_BYTES", 1)
    assert type_command(sim, line).text.splitlines() == expected

    let_the_registry_forget(sim)
    sim.leader.cluster.completed.frameworks.clear()
    monkeypatch.setattr(SlurmJobRow, "__init__", counted)
    monkeypatch.setattr(sacct, "MAX_JOBS", 1)
    assert type_command(sim, line).text.splitlines() == expected
    assert len(sizes) == 8
    assert max(sizes) <= 5


def test_a_forgotten_job_is_told_from_one_that_never_was() -> None:
    sim = team_cluster(invariants=False)
    job = sbatch(sim, "")
    outcome(sim, job)
    let_the_registry_forget(sim)
    store_of(sim).prune(before_us=sim.world.now_us, max_bytes=1 << 30)

    for line in ("show {}", "wait {}", "logs {}.0", "sacct -j {}", "seff {}", "submit --after {} -- true"):
        typed = type_command(sim, line.format(id_number(job)))
        assert typed.status and "has forgotten" in typed.text, line
        assert "forgotten" not in type_command(sim, line.format(99)).text
    for line in ("jobs --all", "sacct -S 2000-01-01"):
        assert "has forgotten" in type_command(sim, line).text


@pytest.mark.slow
def test_jobs_filters_by_owner_state_and_time_and_gives_runs_one_line() -> None:
    sim = team_cluster()
    run_to_end(sim, batch("early", "false"))
    sim.run(120)
    cron_job = submit(sim, "cron", batch("tick", "true") | {"schedule": "@yearly"})
    for _ in range(3):
        instruct(sim, cron_job, "trigger")
        sim.run(5)
    let_the_registry_forget(sim)
    run_to_end(sim, batch("late", "false"), "abe")  # which the history does not have yet

    def names(options: str) -> str:
        return " ".join(job["name"] for job in json.loads(type_command(sim, f"jobs --json {options}").text))

    assert names("") == "tick late tick early"
    assert names("--mine") == "tick tick early"
    assert names("--owner abe") == names("--state failed --since 1m") == "late"
    assert names("--until 1m") == names("--mine --state failed") == "early"


def test_the_query_of_a_client_that_has_left_is_not_run(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = team_cluster(masters=3)
    seen: list[type] = []
    for kind in (FindJobs, JobsFound):
        sim.world.listen(kind, lambda _host, message: seen.append(type(message)))

    with monkeypatch.context() as patch:
        stop_replication(patch)
        client = sim.world.add_host("laptop", principal="ann")
        client.spawn("client", lambda: Requester(sim, Query(OperationId("q"), ENDED_JOBS))).start()
        sim.run(0.1)
        client.crash()
        sim.run(0.1)

    sim.run(5)
    assert seen == [FindJobs]
