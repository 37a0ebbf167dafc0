"""`mesos-actor run`: what a command reads and writes, and where, is what its user gave it at the terminal."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from pathlib import Path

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

    assert (ended.returncode, ended.stdout) == (0, b"abc"), ended


def test_instances_have_an_empty_input_and_that_is_told(shared: Cluster, tmp_path: Path) -> None:
    ended = run(shared, tmp_path, "--instances", "2", "--", "cat", given=b"x")

    assert (ended.returncode, ended.stdout) == (0, b""), ended
    assert b"the standard input is not read" in ended.stderr


def test_a_directory_of_ours_is_where_the_command_works(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "project").mkdir()
    (tmp_path / "project" / "part.sh").write_text("#!/bin/sh\nbasename $PWD\n")
    (tmp_path / "project" / "part.sh").chmod(0o755)
    ended = run(shared, tmp_path, "--uri", "project", "--cwd", "project", "--", "./part.sh")

    assert (ended.returncode, ended.stdout) == (0, b"project\n"), ended


def test_output_goes_to_files_of_ours(shared: Cluster, tmp_path: Path) -> None:
    line = "echo $MESOS_ACTOR_INDEX; echo to err >&2"
    ended = run(shared, tmp_path, "--instances", "2", "--stdout", "out/%a.txt", "--shell", "--", line)

    assert (ended.returncode, ended.stdout) == (0, b""), ended
    assert ended.stderr.count(b"] to err\n") == 2
    assert {path.name: path.read_text() for path in (tmp_path / "out").iterdir()} == {"0.txt": "0\n", "1.txt": "1\n"}
