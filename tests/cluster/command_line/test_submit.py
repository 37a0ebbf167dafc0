"""`submit` and `wait`: batches that go on without their terminal."""

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster, gate, until


def test_a_batch_whose_task_fails_as_often_as_it_may_fails_wait(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("bad", shell=f"echo x >> {tmp_path}/tries; exit 4", group="broken", retries=2)
    ended = shared.cli("wait", framework_id)

    assert ended.status == 1, ended
    assert ended.out == f"{framework_id} failed: broken.0: Command exited with status 4\n"
    assert (tmp_path / "tries").read_text() == "x\n" * 3


@pytest.mark.thorough
def test_what_failed_is_run_again_and_nothing_else(shared: Cluster, tmp_path: Path) -> None:
    line = f"echo $MESOS_ACTOR_ITEM >> {tmp_path}/ran; [ $MESOS_ACTOR_ITEM != b ] || [ -e {tmp_path}/mended ]"
    small = ("--cpus", "0.1", "--mem", "16")
    items = ("--each", "--shell", "--", line, ":::", "a", "b", "c")
    framework_id = shared.submit(*small, *items)
    cleaned = shared.ok("submit", *small, "--after", f"{framework_id}:failed", "--", "touch", str(tmp_path / "cleaned"))
    assert shared.cli("wait", framework_id).status == 1
    assert shared.cli("why", framework_id).err == ""
    assert shared.cli("wait", cleaned.strip()).status == 0 and (tmp_path / "cleaned").exists()
    (tmp_path / "mended").touch()

    again = shared.submit("--again", framework_id, "--mem", "17")

    assert shared.cli("wait", again).status == 0
    (task,) = shared.rows("tasks", framework_id=again)
    assert task["resources"] == {"cpus": 0.1, "mem": 17}
    assert sorted((tmp_path / "ran").read_text().split()) == ["a", "b", "b", "c"]
    assert (
        f"{shared.framework(again)['number']}: every instance has finished"
        in shared.cli("submit", "--again", framework_id).err
    )
    assert "no job 'x'" in shared.cli("submit", "--after", "x", "--", "true").err


def test_an_instance_is_ended_for_good(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("endless", shell=f"touch {tmp_path}/runs; exec sleep 1000", group="endless")
    until(lambda: (tmp_path / "runs").exists(), "the task runs")

    assert shared.ok("kill", "--for-good", "endless.0", "--job", framework_id) == (
        f"endless ({shared.framework(framework_id)['number']}): endless.0 is ended for good\n"
    )
    assert shared.cli("wait", framework_id).out == f"{framework_id} cancelled: 1 of its instances\n"


def test_wait_works_from_another_home_with_the_same_keys(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("elsewhere", shell=gate(tmp_path / "go"))
    waiting = shared.spawn_cli("wait", framework_id, env={"HOME": str(tmp_path)})
    impatient = shared.cli("wait", "--for", "0.1", framework_id)
    (tmp_path / "go").touch()

    assert impatient.status == 75
    assert "still running after 0.1 s" in impatient.err
    assert waiting.ended().status == 0


def submit_in(cluster: Cluster, here: Path, task: str) -> tuple[str, str]:
    """Submit a file with this group `t` in the directory `here`. Returns the batch's id and what `submit` said."""
    (here / "jobs.toml").write_text(f'name = "b"\n[[task]]\nname = "t"\ncpus = 0.1\n{task}')
    command = [sys.executable, "-m", "mesos_actor", "submit", "jobs.toml"]
    done = subprocess.run(command, cwd=here, env=cluster.environment(), capture_output=True, text=True, check=True)
    return cluster.id_of(done.stdout), done.stderr


def test_a_task_that_shares_the_directory_writes_its_output_there_as_it_runs(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "in.txt").write_text("read where it was submitted\n")
    line = json.dumps(f"cat in.txt; echo to err >&2; {gate(tmp_path / 'go')}")
    task = f'shell = {line}\nuris = ["in.txt"]\nstdout = "out/$(x) %a"\nstderr = "out/$(x) %a"\n'
    framework_id, said = submit_in(shared, tmp_path, task)
    file = tmp_path / "out" / "$(x) 0"
    until(lambda: file.exists() and file.read_text().endswith("to err\n"), "the output is there, without `wait`")
    (tmp_path / "go").touch()

    assert f"fetched by: mesos-actor wait {shared.framework(framework_id)['number']}" in said
    assert shared.cli("wait", framework_id).status == 0
    assert {path: path.read_text() for path in file.parent.iterdir()} == {file: "read where it was submitted\nto err\n"}


def test_long_work_is_held_warned_through_its_shell_and_requeued(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "work.sh").write_text(
        'trap "exit 75" USR1; touch "run$MESOS_ACTOR_RESTART_COUNT"; [ -e run2 ] || { sleep 600 & wait; }'
    )
    options = ("--hold", "--cpus", "0.1", "--time-limit", "9h", "--warn-before", "1h", "--requeues", "1")
    line = "{ sh work.sh >&2; echo $?; } | tee status && exit $(cat status)"  # the signal would kill tee
    job = shared.submit(*options, "--cwd", str(tmp_path), "--shell", "--", line)
    until(lambda: "waiting: held" in shared.ok("show", job), "the hold is shown")
    shared.ok("release", job)
    until((tmp_path / "run").exists, "the first run")
    shared.ok("requeue", job)
    until((tmp_path / "run1").exists, "the second run")
    shared.ok("hold", job)

    shared.ok("update", job, "--time-limit", "3600001ms")  # the warning is overdue
    until(lambda: "status 75" in shared.ok("tasks", job, "--json"), "the program has got the signal")
    shared.ok("update", job, "--time-limit", "2h")
    shared.ok("release", job)

    assert shared.ok("wait", job) == f"{job} finished\n"


def test_only_the_attempt_after_the_last_requeue_has_failed(shared: Cluster) -> None:
    line = 'echo "run$MESOS_ACTOR_RESTART_COUNT"; exit 75'
    job = shared.submit("--cpus", "0.1", "--requeues", "1", "--shell", "--", line)
    assert shared.cli("wait", job).status != 0

    until(lambda: shared.ok("logs", "--failed", job).split()[1:] == ["run1"], "the history knows of the requeue")


def test_a_shared_file_holds_the_newest_attempt(shared: Cluster, tmp_path: Path) -> None:
    line = 'echo "run$MESOS_ACTOR_RESTART_COUNT"; [ "$MESOS_ACTOR_RESTART_COUNT" ] || exit 75'
    options = ("--name", "anew", "--cpus", "0.1", "--requeues", "1", "--stdout", f"{tmp_path}/out/log")
    shared.ok("wait", shared.submit(*options, "--shell", "--", line))

    files = {path.name: path.read_text() for path in (tmp_path / "out").iterdir()}
    assert files == {"log": "run1\n", ".log.before-anew.0.1.stdout": "run\n"}


def test_own_variables_are_passed_on_unseen(shared: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    odd = {"BASH_FUNC_greet%%": "() {  echo hello\n}", "a b": "=", "BYTES": "\udcff", "CUDA_VISIBLE_DEVICES": "77"}
    for name, value in (odd | {"TOKEN": "hunter2", "MODE": "mine"}).items():
        monkeypatch.setenv(name, value)
    line = 'greet; echo "$TOKEN $MODE"; test "$CUDA_VISIBLE_DEVICES" != 77'
    assert shared.ok("run", "--env-all", "--env", "MODE=set", "--", "bash", "-c", line) == "hello\nhunter2 set\n"

    first = shared.submit("--env", "TOKEN", "--shell", "--", 'test "$TOKEN$MODE" = newmine')
    assert shared.cli("wait", first).status == 1
    assert "hunter2" not in shared.ok("show", first, "--json") + shared.ok("show", first, "--definition")
    assert "add: --env TOKEN" in shared.cli("submit", "--again", first).err
    monkeypatch.delenv("TOKEN")
    assert "--env TOKEN: it is not set here" in shared.cli("submit", "--again", first, "--env", "TOKEN").err
    monkeypatch.setenv("TOKEN", "new")
    assert shared.cli("wait", shared.ok("submit", "--again", first, "--env", "TOKEN").strip()).status == 0
    (file := tmp_path / "b.toml").write_text('name = "passed"\n[[task]]\nname = "t"\nshell = "test $TOKEN = new"')
    assert shared.cli("wait", shared.ok("submit", str(file), "--env-all").strip()).status == 0


def test_a_credential_submits_a_successor_and_invites_nobody(shared: Cluster) -> None:
    own = f"{sys.executable} -m mesos_actor"
    line = f"{own} submit --cpus 0.1 -- true && {own} invite user eve"
    result = shared.cli("run", "--credential", "--cpus", "0.1", "--shell", "--", line)

    assert "'job:cluster' has neither" in result.err
    assert shared.cli("wait", result.out.strip()).status == 0
    until(lambda: all(row["source"] != "job" for row in shared.rows("keys")), "the key has ended with its job")


def test_a_task_that_is_killed_before_its_start_has_an_empty_log(shared: Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(LIMIT_S)
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/data"
        framework_id = shared.batch("unstarted", shell="echo ran", group="unstarted", uris=[url])
        with silent.accept()[0]:
            following = shared.spawn_cli("logs", "--follow", framework_id)
            shared.ok("kill", "--for-good", "unstarted.0", "--job", framework_id)
            shared.until_task("unstarted.0", "KILLED")

    assert following.ended(LIMIT_S).status == 0, following.tail()
    for options in ([], ["--follow"], ["--tail", "3"]):
        ended = shared.cli("logs", *options, framework_id)
        assert ended.status == 0, ended
        assert ended.out == ended.err == ""
