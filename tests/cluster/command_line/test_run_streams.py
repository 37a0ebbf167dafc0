"""`mesos-actor run`: what a command reads and writes, and where, is what its user gave it at the terminal."""

import hashlib
import os
import subprocess
import sys
import termios
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster


def run(shared: Cluster, here: Path, *words: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    """In the directory `here`, with `given` coming through a pipe."""
    command = [sys.executable, "-m", "mesos_actor", "run", "--cpus", "0.1", *words]
    environment = shared.environment()
    return subprocess.run(command, input=given, capture_output=True, cwd=here, env=environment, timeout=LIMIT_S)


def test_a_command_reads_the_whole_standard_input(shared: Cluster, tmp_path: Path) -> None:
    given = os.urandom(3_000_000)
    through_a_pipe = run(shared, tmp_path, "--", "sha256sum", given=given)

    assert through_a_pipe.returncode == 0, through_a_pipe
    assert through_a_pipe.stdout.split()[0].decode() == hashlib.sha256(given).hexdigest()


def test_a_command_that_reads_a_part_is_not_held_up_by_the_rest(shared: Cluster, tmp_path: Path) -> None:
    ended = run(shared, tmp_path, "--", "head", "-c", "3", given=b"abc" * 1_000_000)

    assert ended.returncode == 0, ended
    assert ended.stdout == b"abc", ended


def test_instances_have_an_empty_input_and_that_is_told(shared: Cluster, tmp_path: Path) -> None:
    ended = run(shared, tmp_path, "--instances", "2", "--", "cat", given=b"x")

    assert ended.returncode == 0, ended
    assert ended.stdout == b"", ended
    assert b"the standard input is not read" in ended.stderr


def test_a_directory_of_ours_is_where_the_command_works(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "project").mkdir()
    (tmp_path / "project" / "part.sh").write_text("#!/bin/sh\nbasename $PWD\n")
    (tmp_path / "project" / "part.sh").chmod(0o755)
    ended = run(shared, tmp_path, "--uri", "project", "--cwd", "project", "--", "./part.sh")

    assert ended.returncode == 0, ended
    assert ended.stdout == b"project\n", ended


def test_output_goes_to_files_of_ours(shared: Cluster, tmp_path: Path) -> None:
    line = "echo $MESOS_ACTOR_INDEX; echo to err >&2"
    ended = run(shared, tmp_path, "--instances", "2", "--stdout", "out/%a.txt", "--shell", "--", line)

    assert ended.returncode == 0, ended
    assert ended.stdout == b"", ended
    assert ended.stderr.count(b"] to err\n") == 2
    assert {path.name: path.read_text() for path in (tmp_path / "out").iterdir()} == {"0.txt": "0\n", "1.txt": "1\n"}


@pytest.mark.parametrize("verb", ["run", "submit"])
def test_each_item_brings_its_file_and_its_results_come_back(verb: str, shared: Cluster, tmp_path: Path) -> None:
    def cli(*words: str) -> str:
        command = [sys.executable, "-m", "mesos_actor", *words]
        return subprocess.check_output(command, cwd=tmp_path, env=shared.environment(), timeout=LIMIT_S, text=True)

    for name in ("a b", "c"):
        (tmp_path / f"{name}.in").write_text(name)
    files = ("--uri", "{}", "--stdout", "{.}.log", "--stderr", "{.}.log", "--output-file", "copy=out/{#}")
    line = "cat *.in > copy; echo 1; echo {} >&2; echo 3"
    said = cli(verb, "--cpus", "0.1", *files, "--each", "--shell", "--", line, ":::", "a b.in", "c.in")
    if verb == "submit":
        cli("wait", said.strip())

    assert [(tmp_path / name).read_text() for name in ("out/1", "out/2", "a b.log")] == ["a b", "c", "1\na b.in\n3\n"]


def test_a_dry_run_says_whether_the_hosts_could_run_it(shared: Cluster) -> None:
    words = ("submit", "--dry-run", "--name", "only-tried", "--instances", "400")

    assert [shared.cli(*words, *more, "--", "true").status for more in ((), ("--gang",))] == [0, 1]
    assert shared.cli("show", "only-tried").status == 1
    small = ("submit", "--dry-run", "--gang", "--instances", "8", "--cpus", "0.1", "--mem", "32")
    assert [shared.cli(*small, *more, "--", "true").status for more in ((), ("--exclusive",))] == [0, 1]


def test_an_interrupted_run_fetches_the_results_that_it_has(shared: Cluster, tmp_path: Path) -> None:
    options = ("--cpus", "0.1", "--instances", "2", "--max-running", "1", "--output-file", "result=%a", "--shell")
    line = "echo done > result; [ $MESOS_ACTOR_INDEX = 0 ] || { echo second; sleep 600; }"
    command = [sys.executable, "-m", "mesos_actor", "run", *options, "--", line]
    with subprocess.Popen(command, cwd=tmp_path, env=shared.environment(), stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.terminate()
        assert process.wait(LIMIT_S) == 130

    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"0": "done\n"}


def test_an_interactive_shell_has_our_keys_and_window_and_ends_the_run(shared: Cluster) -> None:
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (31, 97))
    before = termios.tcgetattr(theirs)
    command = [sys.executable, "-m", "mesos_actor", "run", "-it", "--cpus", "0.1", "--", "sh"]
    with open(ours, "wb", buffering=0) as keys, open(theirs, "rb") as terminal:
        keys.write(b"stty size; exit 7\n")
        ended = subprocess.run(command, stdin=terminal, capture_output=True, env=shared.environment(), timeout=LIMIT_S)
        assert termios.tcgetattr(theirs) == before

    assert ended.returncode == 7, ended
    assert ended.stdout.count(b"31 97") == 1, ended
