"""Streams and results behave as in the user's shell, whichever front end has started the command."""

import os
from pathlib import Path

import pytest

from tests.cluster.command_line.in_bash import FRONT_ENDS, files_in, shell
from tests.cluster.real_cluster import Cluster


@FRONT_ENDS
def test_what_a_failed_command_has_left_is_fetched(shared: Cluster, tmp_path: Path, front_end: str) -> None:
    options = "--retries 1 --output-file report --output-file model"
    ended = shell(shared, tmp_path, f"{front_end} {options} --name t --shell -- 'echo $MESOS_TASK_ID >report; exit 1'")

    assert ended.returncode == 1, ended
    assert files_in(tmp_path) == {"report": "t.0.1\n"}
    assert f"fetched from a task that has failed: {tmp_path}/report" in ended.stderr
    assert "not fetched from a task that has failed: model of t.0.1" in ended.stderr


@FRONT_ENDS
def test_an_old_result_that_a_failed_command_has_carried_along_stays_old(
    shared: Cluster, tmp_path: Path, front_end: str
) -> None:
    (tmp_path / "model").write_text("old")
    os.utime(tmp_path / "model", (1_000, 1_000))
    ended = shell(shared, tmp_path, f"{front_end} --output-file model --shell -- 'printf old >model; exit 1'")

    assert ended.returncode == 1, ended
    assert files_in(tmp_path) == {"model": "old"}
    assert (tmp_path / "model").stat().st_mtime == 1_000


@pytest.mark.parametrize("script", ["{} 2>&1", "{} >log 2>&1; cat log", "{} 2>&1 | cat"])
def test_joined_streams_keep_their_order(shared: Cluster, tmp_path: Path, script: str) -> None:
    command = "run --shell -- 'for n in 1 2; do echo out$n; echo err$n >&2; done'"
    lines = shell(shared, tmp_path, script.format(command)).stdout.splitlines()

    assert [line for line in lines if not line.startswith("mesos-actor:")] == ["out1", "err1", "out2", "err2"]


LEAVES_SLEEP = 'sleep 1000 & until [ "$(cat /proc/$!/comm)" = sleep ]; do :; done'


@pytest.mark.parametrize(
    ("start", "status"),
    [
        ("run", 0),
        ("submit --output-file half", 0),
        ("submit --output-file missing", 74),
    ],
)
def test_processes_that_the_end_of_a_task_kills_are_named(
    shared: Cluster, tmp_path: Path, start: str, status: int
) -> None:
    ended = shell(shared, tmp_path, f"{start} --shell -- 'echo >half; {LEAVES_SLEEP}'")

    assert ended.returncode == status, ended
    assert "were killed: sleep;" in ended.stderr


def test_a_command_that_waits_for_its_processes_gets_no_warning(shared: Cluster, tmp_path: Path) -> None:
    ended = shell(shared, tmp_path, "run --shell -- 'true & wait'")

    assert ended.returncode == 0, ended
    assert "killed" not in ended.stderr


SUBMIT = "mesos-actor submit --dry-run"


@pytest.mark.parametrize(
    "script",
    [
        f"{SUBMIT} -- cat <numbers",
        f"{SUBMIT} -- cat /dev/stdin <numbers",
        f"{SUBMIT} job.toml <numbers",
        f"cat numbers | {SUBMIT} -- cat",
        f"{SUBMIT} -- cat <<<1",
        f"mkfifo later; (read <later; seq 3) | {SUBMIT} -- cat",
    ],
)
def test_input_that_is_redirected_to_submit_is_refused(shared: Cluster, tmp_path: Path, script: str) -> None:
    (tmp_path / "numbers").write_text("1\n2\n")
    (tmp_path / "job.toml").write_text('name = "j"\n[[task]]\nname = "t"\ncommand = ["cat"]\n')
    ended = shell(shared, tmp_path, f"{script} 2> >(cat >&2; [ ! -p later ] || echo >later); exit $?")

    assert ended.returncode == 2, ended
    assert "do not get the standard input" in ended.stderr


@pytest.mark.parametrize(
    "script",
    [
        f"while read -r n; do {SUBMIT} -- true || exit; echo did $n; done <numbers",
        f"cat numbers | while read -r n; do job=$({SUBMIT} -- true) || exit; echo did $n; done",
        f"for n in 1 2; do {SUBMIT} - <numbers && echo did $n; done",
        f"for n in 1 2; do cat numbers | {SUBMIT} --each -- echo && echo did $n; done",
        f"for n in 1 2; do {SUBMIT} /dev/stdin <job.toml && echo did $n; done",
    ],
)
def test_input_that_a_loop_or_submit_itself_reads_is_no_obstacle(shared: Cluster, tmp_path: Path, script: str) -> None:
    (tmp_path / "numbers").write_text("1\n2\n")
    (tmp_path / "job.toml").write_text('name = "j"\n[[task]]\nname = "t"\ncommand = ["cat"]\n')
    ended = shell(shared, tmp_path, script)

    assert [line for line in ended.stdout.splitlines() if line.startswith("did")] == ["did 1", "did 2"], ended


REOPENS = "echo 1; echo 2 >/dev/stdout; echo 3; echo 4 >&2; echo 5 >/dev/stderr; echo 6 >&2"


@pytest.mark.parametrize("instances", [1, 12])  # most of twelve reuse a container
def test_opening_a_stream_by_its_name_erases_nothing(shared: Cluster, tmp_path: Path, instances: int) -> None:
    files = "--output-file stdout=out/%a --output-file stderr=err/%a"
    ended = shell(shared, tmp_path, f"submit --instances {instances} --max-running 1 {files} --shell -- '{REOPENS}'")

    assert ended.returncode == 0, ended
    assert list(files_in(tmp_path / "out").values()) == ["1\n2\n3\n"] * instances
    assert list(files_in(tmp_path / "err").values()) == ["4\n5\n6\n"] * instances


REOPENING_JOBS = {
    "a job file": "submit_file job.toml",
    "a typed command": "submit --stdout log --stderr log -- ./job",
    "a new container": "submit --no-reuse --stdout log --stderr log -- ./job",
    "a step in its job's log": "sbatch --wait -o log --wrap 'srun ./job'",
    "a step": "sbatch --wait -o /dev/null --wrap 'srun -o log ./job'",
}


@pytest.mark.parametrize("way", REOPENING_JOBS)
def test_opening_a_stream_by_its_name_erases_no_file_of_the_users(shared: Cluster, tmp_path: Path, way: str) -> None:
    (tmp_path / "job").write_text(f"#!/bin/sh\n{REOPENS}\n")
    (tmp_path / "job").chmod(0o755)
    task = f'name = "t"\nshell = "{REOPENS}"\nstdout = "log"\nstderr = "log"'
    (tmp_path / "job.toml").write_text(f'name = "reopens"\n[[task]]\n{task}')
    line = REOPENING_JOBS[way].replace("-- ./job", f"-- {tmp_path}/job")
    script = f"""
        submit_file() {{ mesos-actor wait "$(mesos-actor submit "$1")" >&2; }}
        mesos-actor slurm install bin >/dev/null; PATH=$PWD/bin:$PATH
        for n in 1 2 3; do rm -f log; {line} >/dev/null; echo $(cat log); done"""
    ended = shell(shared, tmp_path, script)

    assert ended.stdout == "1 2 3 4 5 6\n" * 3, ended


@pytest.mark.parametrize("options", ["", "--time 5 --signal USR1"])  # the second has a process of ours beside it
def test_a_slurm_script_finds_its_own_output_at_once(shared: Cluster, tmp_path: Path, options: str) -> None:
    script = f"""
        mesos-actor slurm install bin >/dev/null
        bin/sbatch --wait {options} -o log --wrap 'for n in 1 2 3; do echo a$n; echo b$n >>log; done' >/dev/null"""
    ended = shell(shared, tmp_path, script)

    assert (tmp_path / "log").read_text().split() == ["a1", "b1", "a2", "b2", "a3", "b3"], ended


@FRONT_ENDS
def test_a_workdir_holds_only_the_users_files(shared: Cluster, tmp_path: Path, front_end: str) -> None:
    (tmp_path / "a").write_text("sent")
    ended = shell(shared, tmp_path, f"{front_end} --workdir . --output-file seen --shell -- 'echo $(find .) >seen'")

    assert ended.returncode == 0, ended
    assert set((tmp_path / "seen").read_text().split()) - {"./seen"} == {".", "./a"}


def test_exec_and_files_start_in_the_working_directory(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "a").write_text("sent\n")
    script = """
        mesos-actor submit --name stays --cpus 0.1 --workdir . --checkpoint out --shell -- 'pwd >out/x; sleep 999' >&2
        until mesos-actor files cat stays.0 out/x | grep .; do sleep 0.1; done
        mesos-actor exec stays.0 -- sh -c 'pwd; cat a'
        mesos-actor files cat stays.0 a
        mesos-actor cancel stays >&2
    """
    ended = shell(shared, tmp_path, script)

    of_task, of_session, *contents = ended.stdout.split()
    assert of_task == of_session, ended
    assert contents == ["sent", "sent"], ended
