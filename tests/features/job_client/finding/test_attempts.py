"""All commands agree about a job with reruns, whoever has submitted them, and wherever the cluster keeps them."""

import base64
import json
import tomllib
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.history import job_rows
from mesos_actor.features.jobs.cron import SCHEDULED_TIME
from mesos_actor.features.jobs.hosting.condensed import CondensedLog
from mesos_actor.protocol.errors import Unanswered
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.instructions import Rerun, encode
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.runtime.client import Client
from mesos_actor.testing import Run, SimCluster
from tests.features.history.old_cluster import batch, let_the_registry_forget, team_cluster, type_command
from tests.features.jobs.job_cluster import ask, instruct, outcome, rows, submit
from tests.features.slurm.simulated import sbatch

WHOLE = "--name sweep --instances 3 -- false"
"""The end of a rerun's options, with which its user writes the definition."""


def failed_sweep(**keys: Any) -> SimCluster:
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("sweep", "false", instances=3, **keys) | {"role": "ads"}))
    return sim


def rerun(sim: SimCluster, options: str, principal: str = "ann") -> str:
    text = type_command(sim, f"submit --again {options}", principal).text
    sim.run(5)
    return text


def report(sim: SimCluster, number: int) -> Any:
    text = type_command(sim, f"show --json {number}").text
    return json.loads(text[text.index("{") :])["report"]  # a notice comes first if the job is a colleague's


@pytest.mark.slow
@pytest.mark.parametrize("principal", ["ann", "abe"])
def test_a_partial_rerun_is_the_same_in_the_history(principal: str) -> None:
    sim = failed_sweep()
    rerun(sim, f"0 --indexes 0 {WHOLE}", principal)
    before = report(sim, 1)
    let_the_registry_forget(sim)

    assert report(sim, 1) == before
    assert sum(before["instances"].values()) == 3
    rerun(sim, "1", principal)
    assert report(sim, 2)["instances"] == {"failed": 3}


def test_a_file_that_came_without_a_digest_is_not_rerun_as_an_empty_one() -> None:
    sim = failed_sweep(files=[{"name": "train.py", "data": base64.b64encode(b"code").decode()}])
    assert "$ mesos-actor submit --again 0" in type_command(sim, "show 0").text
    let_the_registry_forget(sim)

    shown = type_command(sim, "show 0").text
    assert "mesos-actor submit" not in shown
    assert "whole command or file, and add --again 0" in shown
    assert "has not kept train.py; repeat the job's whole command" in rerun(sim, "0")


@pytest.mark.parametrize(("command", "is_whole"), [("true", True), ("false", False)])
def test_a_batch_whose_definition_is_not_kept(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str, is_whole: bool
) -> None:
    monkeypatch.setattr(job_rows, "condense_log", lambda _job: CondensedLog())
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("sweep", command, instances=2)))
    let_the_registry_forget(sim)

    assert "has not kept the definition of job 0" in type_command(sim, "show --definition 0").text
    assert ("more instances" not in type_command(sim, f"files cp 0 stdout {tmp_path}").text) == is_whole


@pytest.mark.parametrize("options", ["0", "sweep --indexes 1 --mem 64"])
@pytest.mark.parametrize("principal", ["cluster", "abe"])
def test_nobody_else_runs_a_stored_definition_unread(principal: str, options: str) -> None:
    sim = failed_sweep()

    assert "ann has written that job, and it would run with your rights" in rerun(sim, options, principal)
    assert len(rows(sim, "frameworks")) == 1


@pytest.mark.slow
@pytest.mark.parametrize("command", ["wait", "show"])
def test_only_its_author_is_given_the_commands_that_rerun_a_job(command: str) -> None:
    sim = team_cluster(runs=lambda _launch: Run(exit_status=1))
    outcome(sim, submit(sim, "batch", batch("sweep", "false")))
    outcome(sim, sbatch(sim, ""))

    for number, advice in ((0, "submit --again 0"), (1, "&& sbatch")):
        assert advice in type_command(sim, f"{command} {number}").text
        for principal in ("cluster", "abe"):
            text = type_command(sim, f"{command} {number}", principal).text
            assert advice not in text and "ask ann to rerun it" in text


def test_a_stored_definition_names_no_folder_to_send(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sim = failed_sweep()
    monkeypatch.setattr(
        "mesos_actor.features.job_client.shell.submitting.reruns.with_changes",
        lambda spec, _: spec | {"task": [spec["task"][0] | {"workdir": str(folder)}]},
    )

    assert "names a path in place of files that were sent" in rerun(sim, "0")


def test_the_rerun_of_a_colleague_is_a_separate_job_and_says_so() -> None:
    sim = failed_sweep()

    assert "a separate job, 1" in rerun(sim, f"0 --indexes 0 {WHOLE}", "abe")
    assert "go on with: --again 1" in rerun(sim, f"0 --indexes 1 {WHOLE}", "abe")
    assert [report(sim, number)["attempts"] for number in (0, 1)] == [[0], [1]]


@pytest.mark.slow
def test_the_owner_goes_on_after_the_rerun_of_an_operator() -> None:
    sim = failed_sweep()
    rerun(sim, f"0 {WHOLE} of-the-operator", "cluster")
    assert "uses your own definition, that of job 0" in rerun(sim, "0")
    assert definition(sim, 2)["task"][0]["command"] == ["false"]
    rerun(sim, "0")
    rerun(sim, f"0 {WHOLE}", "abe")

    assert report(sim, 0)["attempts"] == report(sim, 3)["attempts"] == [0, 1, 2, 3]


@pytest.mark.slow
def test_a_skipped_rerun_changes_nothing() -> None:
    sim = failed_sweep()
    outcome(sim, submit(sim, "batch", batch("good", "true")))
    sim.run(3)  # until the history has the tasks
    before = report(sim, 0)
    rerun(sim, "0 --after good:failed")

    assert report(sim, 2) == before
    type_command(sim, "submit --name next --after sweep -- true")
    assert [type_command(sim, f"wait {name}").status for name in ("sweep", "next")] == [1, 1]


def test_the_name_of_a_cron_job_reruns_its_latest_run() -> None:
    sim = team_cluster()
    instruct(sim, submit(sim, "cron", batch("tick", "false") | {"schedule": "@yearly"}), "trigger")
    sim.run(5)
    rerun(sim, "tick")

    assert report(sim, 1)["attempts"] == [1, 2]


@pytest.mark.parametrize(("principal", "options"), [("ann", ""), ("abe", ""), ("abe", "--mem 77")])
def test_whoever_reruns_a_cron_jobs_run_finishes_that_job_with_the_present_file(principal: str, options: str) -> None:
    def file(last: str) -> dict[str, Any]:
        steps = [{"name": "extract", "command": ["true"]}, {"name": "load", "command": [last], "after": ["extract"]}]
        return {"name": "tick", "role": "ads", "schedule": "@yearly", "task": steps}

    sim = team_cluster()
    type_command(sim, "access set abe --rights kill,exec", "cluster")
    cron_job = submit(sim, "cron", file("false"))
    instruct(sim, cron_job, "trigger")
    sim.run(5)
    instruct(sim, cron_job, "apply", spec=file("true"))

    assert rerun(sim, f"tick {options}", principal).strip().endswith("2")
    assert report(sim, 1)["attempts"] == [1, 2]
    assert report(sim, 1)["state"] == "finished"
    assert {job["principal"] for job in rows(sim, "frameworks")} == {"ann"}
    assert [process.task_id.partition(".")[0] for process in sim.ledger()] == ["extract", "load", "load"]
    first, second = instruct(sim, cron_job)["runs"]
    assert first["scheduled"] == second["scheduled"] == definition(sim, 2)["task"][1]["env"][SCHEDULED_TIME]
    assert (definition(sim, 2)["task"][1].get("mem") == "77") == bool(options)
    assert rows(sim, "problems") == []


def test_a_colleague_who_may_not_change_a_cron_job_cannot_have_it_submit_a_rerun() -> None:
    sim = team_cluster()
    type_command(sim, "access set abe --rights kill", "cluster")
    cron_job = submit(sim, "cron", batch("tick", "false") | {"schedule": "@yearly", "role": "ads"})
    run = Rerun(cron_job, cron_job, 0, {"t": {"command": ["true"]}})

    assert ask(sim, Instruct(OperationId("rerun"), cron_job, encode(run)), "abe").reason == "unauthorized"


def definition(sim: SimCluster, number: int) -> Any:
    return tomllib.loads(type_command(sim, f"show --definition {number}").text)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("src").mkdir()
    for name in ("src/train.sh", "train.sh", "requirements.txt"):
        Path(name).write_text(name[:3])
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize(("overlap", "live"), [("skip", [2]), ("allow", [2, 3]), ("replace", [3])])
@pytest.mark.parametrize("is_rerun_first", [True, False])
def test_a_rerun_obeys_its_cron_job(folder: Path, overlap: str, live: list[int], is_rerun_first: bool) -> None:
    def live_jobs() -> list[int]:
        return sorted(job["number"] for job in rows(sim, "frameworks") if job["state"] != "removed")

    sim = team_cluster()
    timing = {"schedule": "@yearly", "overlap": overlap}
    instruct(sim, submit(sim, "cron", batch("tick", "false") | timing), "trigger")
    sim.run(5)
    first_variables = definition(sim, 1)["task"][0]["env"]
    (folder / "tick.json").write_text(json.dumps(batch("tick", "sleep", "1000") | timing))
    type_command(sim, "apply tick.json")

    for line in sorted(["cron trigger tick", "submit --again 1 tick.json"], reverse=is_rerun_first):
        type_command(sim, line)
        sim.run(10)
    assert live_jobs() == [0, *live]
    if is_rerun_first:
        assert definition(sim, 2)["task"][0]["env"] == first_variables

    assert type_command(sim, "show tick").status == type_command(sim, "cancel tick").status == 0
    assert live_jobs() == []


@pytest.mark.slow
def test_a_whole_definition_is_what_this_rerun_and_later_ones_run() -> None:
    sim = failed_sweep()
    rerun(sim, "0 --indexes 0 --name sweep --instances 3 --env A=b -- false anew")
    rerun(sim, "0 --indexes 1")
    (group,) = definition(sim, 2)["task"]
    assert group["command"] == ["false", "anew"]
    assert group["env"] == {"A": "b"}

    rerun(sim, "0 --name sweep --instances 3 -- true")
    assert report(sim, 0)["instances"] == {"finished": 3}


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--instances 3 -- true", "is named 'sweep'"),
        ("--name sweep --instances 4 -- true", "same groups and numbers"),
        ("--name sweep --each -- true ::: a b c", "same items"),
        ("--name sweep --instances 3 --gang -- true", "same gangs"),
    ],
)
def test_other_work_is_no_rerun(options: str, said: str) -> None:
    assert said in rerun(failed_sweep(), f"0 {options}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "path"),
    [
        ("--uri train.sh", "train.sh"),
        ("--uri src/", "src/train.sh"),
        ("--package requirements.txt", "requirements.txt"),
    ],
)
def test_a_new_workdir_does_not_hide_an_outdated_file(folder: Path, options: str, path: str) -> None:
    sim = team_cluster()
    type_command(sim, f"submit --hold {options} -- true")
    type_command(sim, "cancel 0")
    assert type_command(sim, "submit --again 0 --workdir . --dry-run").status == 0

    (folder / path).write_text("corrected")
    assert "--workdir does not replace" in rerun(sim, "0 --workdir .")


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        "--uri src/train.sh",
        "--uri src/",
        "--package requirements.txt --package six",
        "--image app --pull never --uri train.sh --volume ./src/train.sh:/train.sh",
        "--image app --pull never --volume ./src/train.sh:/train.sh",
    ],
)
def test_a_definition_applies_where_it_was_submitted(folder: Path, options: str) -> None:
    sim = team_cluster()
    type_command(sim, f"submit --hold {options} -- true")
    (folder / "job.toml").write_text(type_command(sim, "show --definition 0").text)

    assert type_command(sim, "apply job.toml").status == 0
    assert definition(sim, 1) == definition(sim, 0)


def test_the_suggested_rerun_passes_the_variables_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "secret")
    sim = team_cluster()
    type_command(sim, "submit --env TOKEN -- false")
    sim.run(5)

    (failure,) = report(sim, 0)["failures"]
    assert type_command(sim, failure["rerun"].removeprefix("mesos-actor ")).status == 0


def test_a_job_whose_answer_was_lost_is_found_and_delivers(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ask_leader = Client._ask_leader

    async def lose_answer(client: Client, message: Any, operation_id: Any) -> Any:
        answer = await ask_leader(client, message, operation_id)
        if isinstance(message, SubmitJob):
            raise Unanswered("no leading master answered")
        return answer

    monkeypatch.setattr(Client, "_ask_leader", lose_answer)
    sim = team_cluster()
    said = type_command(sim, "submit --name train --stdout log -- echo 42").text
    sim.run(5)

    assert "The job may exist" in said
    assert "train" in type_command(sim, said.rpartition("mesos-actor ")[2]).text
    assert type_command(sim, "wait train", "abe").status == 74
    assert type_command(sim, "wait train").status == 0
    assert (folder / "log").read_text() == "42\n"


def test_a_partial_rerun_keeps_the_promises() -> None:
    sim = failed_sweep()
    rerun(sim, "0 --indexes 0 --name sweep --instances 3 -- true")

    assert "has left others" in sim.read_record().jobs[-1].outcome
    sim.check_promises()


def test_the_log_of_a_failed_attempt_is_not_the_result_of_a_rerun_that_saves_none(folder: Path) -> None:
    sim = team_cluster()
    type_command(sim, "submit --name fit --stdout log -- false")
    sim.run(5)
    rerun(sim, "0 --name fit -- true")

    assert type_command(sim, "wait fit").status == 0
    assert not (folder / "log").exists()


def test_the_path_of_a_sent_file_makes_no_new_version_of_a_service(folder: Path) -> None:
    sim = team_cluster()
    (folder / "src/train.sh").write_bytes((folder / "train.sh").read_bytes())
    for path in ("train.sh", "src/train.sh"):
        (folder / "web.json").write_text(json.dumps({"name": "web", "command": ["sleep", "1000"], "uris": [path]}))
        assert type_command(sim, "apply web.json").status == 0
        sim.run(20)

    assert len(rows(sim, "tasks")) == 1
