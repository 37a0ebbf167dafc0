"""The report of a job, its definition, and the commands that read a job across its reruns."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.real_cluster import Cluster, until

SMALL = ("--cpus", "0.1", "--mem", "16")
TRAIN = """test -e "$MENDED" || case $1 in
    lr=1?) echo "ValueError: loss is inf in epoch $MESOS_ACTOR_INDEX" >&2; exit 1;;
    lr=0) echo 'ZeroDivisionError: division by zero' >&2; exit 1;;
esac
echo $1 | tee result"""


def submit_sweep(cluster: Cluster, tmp_path: Path, *items: str, options: tuple[str, ...] = ()) -> str:
    options += ("--name", "sweep", *SMALL, "--env", f"MENDED={tmp_path}/mended", "--max-failures", "9", "--each")
    number = cluster.ok("submit", *options, "--", "sh", "-c", TRAIN, "train", ":::", *items).strip()
    cluster.cli("wait", number)
    return number


def report_of(cluster: Cluster, job: str) -> Any:
    return cluster.json("show", job)["report"]


def copied(directory: Path) -> dict[str, str]:
    return {path.parent.name: path.read_text().strip() for path in directory.glob("*/result")}


@pytest.mark.parametrize(
    "setting",
    ["MAX_COMPLETED_TASKS_PER_FRAMEWORK=1", "HISTORY_MAX_AGE=0s"],
    ids=["only the history", "only the leader"],
)
def test_why_names_each_cause_with_its_items(bare: Cluster, tmp_path: Path, setting: str) -> None:
    name, _, value = setting.partition("=")
    bare.start_master(env={f"MESOS_ACTOR_MASTER_{name}": value})
    bare.start_agent()
    submit_sweep(bare, tmp_path, "lr=10", "lr=2", "lr=0", "lr=11")
    has_history = name != "HISTORY_MAX_AGE"
    until(lambda: not has_history or report_of(bare, "sweep")["totals"]["ended"] == 4, "the history has the tasks")

    expected = """
2 failed: exit status 1: ValueError: loss is inf in epoch 0 (or similar)
    sweep.0  lr=10
    sweep.3  lr=11
    $ mesos-actor submit --again 0 --indexes 0,3

1 failed: exit status 1: ZeroDivisionError: division by zero
    sweep.2  lr=0
    $ mesos-actor submit --again 0 --indexes 2
"""
    for command in ("why", "show"):
        printed = bare.ok(command, "sweep")
        assert expected in printed and "1 of 4 finished, 3 failed" in printed
        assert ("4 tasks used" in printed) == has_history
        assert ("keeps no history" in printed) == (not has_history)


def test_a_launch_that_no_host_has_seen_has_its_cause(shared: Cluster) -> None:
    job = shared.batch("refused", shell="true", instances=2, secrets=["never-set"])
    shared.cli("wait", job)

    report = report_of(shared, job)

    (group,) = report["failures"]
    assert group["count"] == 2
    assert "never-set" in group["cause"]
    assert report["notes"] == []


def test_errors_are_found_in_the_file_to_which_they_were_sent(shared: Cluster, tmp_path: Path) -> None:
    job = submit_sweep(shared, tmp_path, "lr=2", "lr=0", options=("--stderr", f"{tmp_path}/%a.err"))

    (group,) = report_of(shared, job)["failures"]

    assert group["last_line"].startswith("ZeroDivisionError")
    (example,) = group["examples"]
    assert example["name"] == "sweep.1"
    assert example["item"] == "lr=0"
    assert example["error_file"] == f"{tmp_path}/1.err"


def test_errors_are_found_on_the_terminal_of_a_batch_a_run_and_a_service(shared: Cluster) -> None:
    line = "echo no database >&2; exit 4"
    service = f'name = "tty-service"\nterminal = true\nshell = "{line}"\ncpus = 0.1\nbackoff = "1h"\nbackoff_max = "1h"'
    shared.ok("apply", shared.write_file("tty.toml", service))
    for verb in ("submit", "run"):
        shared.cli(verb, "--name", f"tty-{verb}", *SMALL, "--terminal", "--shell", "--", line)

    for name in ("tty-submit", "tty-run", "tty-service"):
        until(lambda: "exit status 4: no database" in shared.ok("why", name), name)  # noqa: B023
    shared.ok("cancel", "tty-service")


def test_errors_are_found_in_the_joined_log_of_a_run(shared: Cluster, tmp_path: Path) -> None:
    joined = ("--stdout", str(tmp_path / "log"), "--stderr", str(tmp_path / "log"))
    shared.cli("run", "--name", "joined-run", *SMALL, *joined, "--shell", "--", "echo no database >&2; exit 4")

    until(lambda: "exit status 4: no database" in shared.ok("why", "joined-run"), "the error is shown")


def test_every_number_of_a_chain_gives_the_newest_attempt_of_each_instance(shared: Cluster, tmp_path: Path) -> None:
    first = submit_sweep(shared, tmp_path, "lr=2", "lr=0", "lr=3")
    assert shared.cli("files", "cp", first, "result", str(tmp_path / "early")).status == 1

    (tmp_path / "mended").touch()
    second = shared.ok("submit", "--again", first, "--hold", "--cpus", "0.2").strip()
    waiting = shared.cli("files", "cp", first, "stdout", str(tmp_path / "held"))
    assert waiting.status == 1
    assert "there is no task of sweep.1" in waiting.err

    shared.ok("release", second)
    shared.ok("wait", second)
    results = {"sweep.0": "lr=2", "sweep.1": "lr=0", "sweep.2": "lr=3"}
    for job in (first, second):
        shared.ok("files", "cp", job, "result", str(tmp_path / job))
        assert copied(tmp_path / job) == results
        for options in ((), ("-f",)):
            lines = sorted(shared.ok("logs", *options, job).splitlines())
            assert lines == [f"[{name}] {text}" for name, text in results.items()]
        assert [shared.ok("logs", f"{job}.{index}") for index in (0, 1)] == ["lr=2\n", "lr=0\n"]
        assert [task["state"] for task in shared.json("tasks", job)] == ["FINISHED"] * 3
        assert len(shared.json("tasks", "--all", job)) == 4
        report = report_of(shared, job)
        assert report["state"] == "finished"
        assert report["instances"] == {"finished": 3}
        assert report["failures"] == []
        assert "indexes" not in shared.ok("show", "--definition", job)
        assert float(tomllib.loads(shared.ok("show", "--definition", job))["task"][0]["cpus"]) == 0.2

    until(lambda: {task["task_id"]: task.get("item") for task in shared.json("tasks", first)} == results, "the items")


def test_the_printed_commands_rerun_one_group_after_the_other(shared: Cluster, tmp_path: Path) -> None:
    job = submit_sweep(shared, tmp_path, "lr=10", "lr=2", "lr=0", "lr=11")
    (tmp_path / "mended").touch()

    states = []
    for group in report_of(shared, job)["failures"]:
        shared.cli("wait", shared.ok(*group["rerun"].split()[1:]).strip())
        report = report_of(shared, job)
        states.append((report["state"], report["instances"], [left["indexes"] for left in report["failures"]]))

    assert states == [("failed", {"finished": 3, "failed": 1}, ["2"]), ("finished", {"finished": 4}, [])]


def test_a_copy_keeps_its_shape_and_fails_if_only_one_instance_has_run(shared: Cluster, tmp_path: Path) -> None:
    job = shared.batch("short", shell="echo 1 > result; exit 1", instances=3, max_running=1, max_failures=0)
    shared.cli("wait", job)

    ended = shared.cli("files", "cp", job, "result", str(tmp_path / "copy"))

    assert ended.status == 1
    assert copied(tmp_path / "copy") == {"t.0": "1"}
    assert "there is no task of t.1, t.2" in ended.err


def test_the_file_of_a_failed_instance_does_not_pass_for_a_result(shared: Cluster, tmp_path: Path) -> None:
    job = shared.batch("half", shell="echo {} > result; exit {}", each=["0", "1"])
    shared.cli("wait", job)

    ended = shared.cli("files", "cp", job, "result", str(tmp_path / "copy"))

    assert ended.status == 1
    assert copied(tmp_path / "copy") == {"t.0": "0", "t.1": "1"}
    assert "have not finished: t.1;" in ended.err
    shared.ok("files", "cp", f"{job}.1", "result", str(tmp_path / "one"))


def test_an_instance_without_the_file_gets_no_folder(shared: Cluster, tmp_path: Path) -> None:
    job = shared.batch("some", shell="test {} = 1 || echo {} > result", each=["0", "1"])
    shared.ok("wait", job)

    ended = shared.cli("files", "cp", job, "result", str(tmp_path / "copy"))

    assert ended.status == 1
    assert list(tmp_path.glob("copy/*")) == [tmp_path / "copy/t.0"]


def test_a_copy_names_the_results_on_a_silent_host_which_can_be_made_anew(cluster: Cluster, tmp_path: Path) -> None:
    job = submit_sweep(cluster, tmp_path, "lr=2", "lr=3")
    cluster.agent.kill()

    ended = cluster.cli("files", "cp", "--timeout", "1s", job, "result", str(tmp_path / "copy"))

    assert ended.status == 1
    assert list(tmp_path.glob("copy/*")) == []
    assert "result of sweep.1 on h1: " in ended.err and "no answer about sweep.0, sweep.1;" in ended.err

    cluster.start_agent("h2")
    cluster.ok("gone", "h1", "--lose", "results")
    cluster.ok("wait", cluster.ok("submit", "--again", job).strip())
    cluster.ok("files", "cp", job, "result", str(tmp_path / "copy"))
    assert copied(tmp_path / "copy") == {"sweep.0": "lr=2", "sweep.1": "lr=3"}


def test_a_copy_from_a_failed_run_does_not_pass_for_whole(shared: Cluster, tmp_path: Path) -> None:
    options = ("--name", "cut", *SMALL, "--instances", "3", "--max-running", "1", "--max-failures", "0")
    shared.cli("run", *options, "--", "false")

    ended = shared.cli("files", "cp", "cut", "stdout", str(tmp_path))

    assert ended.status == 1
    assert "may not have run" in ended.err


@pytest.mark.parametrize("form", ["run.sh", "--wrap 'sh run.sh'", "< run.sh"])
def test_an_array_of_sbatch_has_its_script_its_errors_and_a_rerun(shared: Cluster, tmp_path: Path, form: str) -> None:
    def run(line: str) -> str:
        env = shared.environment() | {"PATH": f"{tmp_path}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"}
        job = subprocess.check_output(["sh", "-c", line], cwd=tmp_path, env=env, text=True).split()[-1]
        shared.cli("wait", job)
        return job

    shared.ok("slurm", "install", str(tmp_path / "bin"))
    script = "#!/bin/sh\ntest -e mended -o $SLURM_ARRAY_TASK_ID = 2 || { echo no input >&2; exit 3; }\n"
    (tmp_path / "run.sh").write_text(script)
    job = run(f"sbatch --array=1-3 --mem=20 -e %a.err {form}")
    report = report_of(shared, job)

    (group,) = report["failures"]
    assert group["cause"] == "exit status 3"
    assert group["last_line"] == "no input"
    assert group["indexes"] == "1,3"
    assert group["examples"][1]["error_file"] == f"{tmp_path}/3.err"
    assert report["command"] in (f"{tmp_path}/run.sh", "sh run.sh", "sbatch")

    (tmp_path / "mended").touch()
    rerun = shared.json("tasks", run(group["rerun"]))
    ends = sorted((task["task_id"], task["state"], task["resources"]["mem"]) for task in rerun)
    assert ends == [("array.1", "FINISHED", 20), ("array.3", "FINISHED", 20)]


def test_apply_takes_the_definition_of_a_batch(shared: Cluster, tmp_path: Path) -> None:
    shared.write_file("sent.sh", "echo a secret recipe")
    items = [str(number) for number in range(60)]
    options = ("--hold", "--mem", "128", "--uri", "sent.sh", "--env", "HOME", "--stdout", f"{tmp_path}/%a", "--each")
    job = shared.ok("submit", *options, "--", "sh", "sent.sh", ":::", *items).strip()

    text = shared.ok("show", "--definition", job)
    again = shared.ok("apply", shared.write_file("again.toml", text)).strip()

    (group,) = tomllib.loads(text)["task"]
    assert group["each"] == items
    assert group["uris"] == ["sent.sh"]
    assert "secrets" not in group
    assert "apply this: sent.sh" in text and "submit --env-all" in text
    assert tomllib.loads(shared.ok("show", "--definition", again)) == tomllib.loads(text)
    shared.ok("cancel", job, again)


@pytest.mark.parametrize("head", ["", 'schedule = "@yearly"\n[[task]]\nname = "t"\n'], ids=["service", "cron job"])
def test_applying_the_definition_of_a_lasting_job_changes_nothing(shared: Cluster, head: str) -> None:
    shared.write_file("sent.sh", "exec sleep 600")
    job = ""
    for version in ("first", "last"):
        file = f'name = "lasting"\n{head}shell = "sh sent.sh {version}"\nuris = ["sent.sh"]\ncpus = 0.1\n'
        job = shared.ok("apply", shared.write_file("lasting.toml", file)).strip()

    text = shared.ok("show", "--definition", job)

    assert "is unchanged" in shared.in_terminal("apply", shared.write_file("again.toml", text)).out
    shared.ok("cancel", job)
    assert tomllib.loads(shared.ok("show", "--definition", job)) == tomllib.loads(text), "after its end too"
