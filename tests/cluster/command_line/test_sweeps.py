"""A sweep fails in three ways. Its owner finds out why, reruns it group by group, and fetches all results."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor import Jobs
from tests.cluster.members import become_member
from tests.cluster.real_cluster import LIMIT_S, Cluster, until
from tests.cluster.real_masters import Masters

GUIDE = Path(__file__).resolve().parents[3] / "docs/work/sweeps.md"
SMALL = ("--cpus", "0.1", "--mem", "32")
TRAIN = """
test -e mended || case $1 in
    diverges*) echo "loss is inf" >&2; exit 1;;
    crashes) kill -KILL $$;;
    lacks-data) echo "no data" >&2; exit 2;;
esac
echo "$1" > result
"""
ITEMS = ["fine", "diverges", "crashes", "lacks-data", "diverges-too", "good"]


def _type(cluster: Cluster, line: str) -> str:
    program, *arguments = shlex.split(line)
    if program == "mesos-actor":
        ended = (cluster.in_terminal if arguments[0] == "submit" else cluster.cli)(*arguments)
        assert ended.status == (1 if " failed: " in ended.out else 0), ended
        return ended.err + ended.out

    command = [sys.executable if program == "python3" else program, *arguments]
    env = cluster.environment()
    return subprocess.check_output(command, cwd=cluster.directory, env=env, text=True, timeout=2 * LIMIT_S)


def test_the_guide_works_as_it_is_printed(cluster: Cluster) -> None:
    become_member(cluster)
    (cluster.directory / "code").mkdir()
    typed = []
    for language, block in re.findall(r"```(\w+)\n(.*?)```", GUIDE.read_text(), re.DOTALL):
        if language == "python":
            cluster.write_file(block.split()[1], block)
        if language == "csv":
            cluster.write_file("runs.csv", block)

        for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, *shown = step.splitlines()
            printed = " ".join(_type(cluster, command).split())
            assert [line for line in shown if " ".join(line.split()) not in printed] == [], printed
            typed.append(command)
    assert len(typed) == 11


def _commit(folder: Path) -> str:
    git = ["git", "-C", str(folder), "-c", "user.name=Ann", "-c", "user.email=ann@example.org"]
    for words in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "First"]):
        subprocess.run([*git, *words], check=True, capture_output=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


def _results(cluster: Cluster) -> list[str]:
    return [path.read_text().strip() for path in sorted(cluster.directory.glob("results/*/result"))]


def test_a_sweep_is_mended_group_by_group_although_leaders_are_killed(
    tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest
) -> None:
    cluster = Masters(tmp_path / "cluster", cluster_keys)
    request.addfinalizer(cluster.close)
    first_leader = cluster.form()
    cluster.start_agent()
    become_member(cluster)
    (cluster.directory / "code").mkdir()
    cluster.write_file("code/train.sh", TRAIN)
    commit = _commit(cluster.directory / "code")
    cluster.ok(
        "submit", "--name", "sweep", *SMALL, "--workdir", "code", "--each", "--", "sh", "train.sh", ":::", *ITEMS
    )
    assert cluster.cli("wait", "sweep").status == 1
    cluster.kill(first_leader)
    cluster.until_leader(other_than=first_leader)
    cluster.spawn_one(first_leader, env={"MESOS_ACTOR_KEY_DIR": str(cluster.key_dir)})
    cluster.until_caught_up(first_leader)

    shown = cluster.ok("show", "sweep")
    assert all(text in shown for text in ("loss is inf", "no data", "diverges-too", commit[:12])), shown
    diverged, second, third = map(shlex.split, re.findall(r"\$ mesos-actor (.* --indexes .*)", shown))

    # One group is mended, so the job as a whole has still failed.
    cluster.write_file("code/mended", "")
    rerun = cluster.json(*diverged, "--workdir", "code", "--mem", "48")
    for word in ("0", str(rerun["number"]), "sweep"):
        waited = cluster.cli("wait", word)
        assert waited.status == 1, waited
        assert "4 of 6 finished" in waited.err, waited
        assert "loss is inf" not in waited.err, waited
    assert {job["job_state"] for job in cluster.json("jobs", "--all")} == {"failed"}
    assert cluster.cli("wait", cluster.submit(*SMALL, "--after", "sweep", "--", "true")).status == 1
    assert cluster.cli("files", "cp", "sweep", "result", "results").status == 1
    assert _results(cluster) == ["fine", "diverges", "diverges-too", "good"]

    # The third group does not wait for the second. Both get the new code, but not the first group's memory.
    held = cluster.cli(*second, "--hold")
    assert f"as it was sent earlier (commit {commit[:12]}+changes)" in held.err
    assert "has not ended" in cluster.cli(*second).err
    last = cluster.json(*third)
    follower = cluster.submit(*SMALL, "--after", "0", "--", "true")
    (task,) = until(lambda: cluster.rows("tasks", framework_id=last["framework_id"], state="FINISHED"), "it has run")
    assert task["resources"]["mem"] == 32
    assert cluster.cli("wait", "sweep", "--for", "0.1").status == 75

    second_leader = cluster.until_leader()
    cluster.kill(second_leader)
    cluster.until_leader(other_than=second_leader)
    cluster.ok("release", "sweep")

    assert [job["job_state"] for job in cluster.json("wait", "0", follower)] == ["finished", "finished"]
    cluster.ok("files", "cp", "sweep", "result", "results")
    assert _results(cluster) == ITEMS
    assert "every instance has finished" in cluster.cli("submit", "--again", "0").err


def test_the_files_of_a_rerun_replace_only_those_of_the_same_job(cluster: Cluster) -> None:
    cluster.write_file("w.sh", "echo old; exit $1")
    words = (*SMALL, "--uri", "w.sh", "--output-file", "w.sh=out/%a.sh", "--each")
    job = cluster.submit(*words, "--", "sh", "w.sh", ":::", "0", "1")
    (end,) = json.loads(cluster.cli("wait", "--json", "--output-dir", "copy", job).out)
    assert end["job_state"] == "failed"
    assert end["report"]["failures"][0]["indexes"] == "1"

    cluster.write_file("w.sh", "true")
    cluster.write_file("copy/1.sh", "mine")
    cluster.submit("--again", job, *words, "--", "sh", "w.sh", ":::", "0", "1")
    waited = cluster.cli("wait", "--output-dir", "copy", job)
    assert waited.status == 74
    assert "another file has this name" in waited.err

    cluster.ok("wait", job)
    assert [path.read_text()[:4] for path in sorted((cluster.directory / "out").iterdir())] == ["echo", "true"]


@pytest.mark.slow
def test_a_table_is_reported_and_rerun_by_its_rows(cluster: Cluster) -> None:
    rows = "model;rate\nsmall;0,1\nlarge one;5%a\n"
    cluster.write_file("runs.csv", rows)
    file = cluster.write_file(
        "fit.toml",
        """
        name = "fit"
        [[task]]
        name = "fit"
        cpus = 0.1
        table = "runs.csv"
        shell = "test {model} != {{ var.fails }} && echo {rate} > loss && echo {model}"
        stdout = "out/{model}-{{ var.tag }}.log"
        output_files = ["loss=out/{rate}.txt"]
        """,
    )
    cluster.ok("submit", file, "--var", "fails=small", "--var", "tag=top5%acc")
    assert "fit.0 ('model=small rate=0,1')" in cluster.cli("wait", "fit").out

    again = ("submit", "--again", "fit", file, "--var", "fails=", "--var", "tag=top5%acc")
    cluster.write_file("runs.csv", rows.replace("0,1", "0,2"))
    assert "must have the same items" in cluster.cli(*again).err
    cluster.write_file("runs.csv", rows)
    cluster.ok(*again)
    cluster.ok("wait", "fit")

    assert {path.name: path.read_text() for path in cluster.file("out").glob("[!.]*")} == {
        "small-top5%acc.log": "small\n",
        "large one-top5%acc.log": "large one\n",
        "0,1.txt": "0,1\n",
        "5%a.txt": "5%a\n",
    }


@pytest.mark.slow
def test_python_submits_rows_and_a_rerun_needs_no_table(cluster: Cluster) -> None:
    jobs = Jobs(cluster.masters, key_dir=cluster.key_dir)
    rows = ({"rate": rate, "needs": cluster.file(name)} for rate, name in ((0.1, "."), (2, "later")))
    job = jobs.submit("test -e {needs} && echo {rate}", table=rows, cpus=0.1)
    (failure,) = job.wait(LIMIT_S).failures
    assert failure.examples[0].item.startswith("rate=2 needs=")

    cluster.file("later").touch()
    assert job.rerun().wait(LIMIT_S).state == "finished"
    assert job.logs(1) == "2\n"
