"""An output that names an input is refused, before any cluster is asked."""

import os
import shlex
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.protocol.errors import InvalidInput

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    for name in ("a.txt", "b.txt", "0.txt", "log", "data/c.txt"):
        Path(name).write_text("X=1\n")
    Path("soft").symlink_to("a.txt")
    Path("hard").hardlink_to("a.txt")


def assert_refused(line: str, capfd: Capture) -> None:
    with pytest.raises(SystemExit) as stopped:
        app.run(shlex.split(line.replace("HERE", str(Path.cwd()))))

    assert "would overwrite the" in capfd.readouterr().err
    assert stopped.value.code == 2


def check(*groups: dict[str, Any]) -> None:
    written = {"name": "b", "task": [{"name": "t", **group} for group in groups]}
    checked_batch(with_local_files(written), written)


@pytest.mark.parametrize("verb", ["run", "submit"])
@pytest.mark.parametrize(
    "options",
    [
        "--each --cwd HERE --stdout {.}.txt -- sort ::: a.txt b.txt",
        "--each --stderr {} -- sort ::: HERE/a.txt HERE/b.txt",
        "--each --output-file out={} -- sort ::: a.txt",
        "--each --stdout %a.txt --indexes 0 -- sort ::: a.txt 0.txt",
        "--each --cwd HERE/data --stdout data/{} -- sort ::: c.txt",
        "--each --cwd HERE --stdout {}.txt -- sort {}.txt ::: a b",
        "--each --uri {}.txt --output-file {}.txt -- work ::: a b",
        "--each --cwd HERE --stdout %a.txt -- ::: 'sort 0.txt'",
        "--uri a.txt --stdout soft -- work",
        "--uri soft --stdout hard -- work",
        "--uri HERE/a.txt --stdout data/../a.txt -- work",
        "--uri data --stdout data/c.txt -- sort data/c.txt",
        "--uri data/c.txt --output-file data -- work",
        "--cwd HERE --stdout log -- dd if=log",
        "--cwd HERE --stdout a.txt -- sh -c 'sort <\"a.txt\"'",
        "--cwd HERE --stdout a.txt --shell -- 'cat *.txt'",
        "--cwd HERE --stdout a.txt --shell -- 'cat [ab].txt'",
        "--cwd HERE --stdout a.txt --shell -- 'sort $PWD/a.txt'",
        "--env IN=HERE/a --stdout a.txt -- sh -c 'sort ${IN}.txt'",
        "--each --cwd HERE --stdout {}.txt --shell -- 'sort $MESOS_ACTOR_ITEM.txt' ::: a b",
        "--cwd HERE --instances 2 --stdout %a.txt --shell -- 'sort $MESOS_ACTOR_INDEX.txt'",
    ],
)
def test_options_cannot_overwrite_an_input(verb: str, options: str, capfd: Capture) -> None:
    assert_refused(f"{verb} {options}", capfd)


@pytest.mark.parametrize("line", ["run --stdout hard -- sort", "submit --each --stdout a.txt -- echo"])
def test_output_cannot_overwrite_the_standard_input(line: str, capfd: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    with open("a.txt") as source, os.fdopen(os.dup(0)) as original:
        monkeypatch.setattr("sys.stdin", source)
        os.dup2(source.fileno(), 0)
        try:
            assert_refused(line, capfd)
        finally:
            os.dup2(original.fileno(), 0)


@pytest.mark.parametrize("keys", ['stdout = "job.toml"', 'stderr = "a.txt"\nenv_file = "a.txt"'])
def test_a_job_file_cannot_overwrite_an_input(keys: str, capfd: Capture) -> None:
    Path("job.toml").write_text(f'name = "b"\n[[task]]\nname = "t"\ncommand = ["work"]\n{keys}')

    assert_refused("submit job.toml", capfd)


def test_only_a_later_step_may_read_an_output(tmp_path: Path) -> None:
    writer = {"name": "writer", "command": ["work"], "stdout": "a.txt"}
    between = {"name": "between", "command": ["work"], "after": ["writer"]}
    reader = {"command": ["sort", "a.txt"], "cwd": str(tmp_path)}
    check(writer, between, {**reader, "after": ["between"]})

    with pytest.raises(InvalidInput, match="would overwrite"):
        check(writer, between, reader)
    with pytest.raises(InvalidInput, match="would overwrite"):
        check(writer, {**reader, "after": ["writer"], "command": ["sort", "made-later"], "stdout": "made-later"})


@pytest.mark.parametrize(
    "group",
    [
        {"command": ["git", "log"], "stdout": "log"},
        {"command": ["train", "--save", "a.txt"], "output_files": ["a.txt"]},
        {"command": ["work"], "uris": ["data"], "stdout": "data/c.txt"},
        {"command": ["work"], "each": ["a", "b"], "stdout": "{}.txt"},
        {"command": ["cat", "/dev/zero"], "stdout": "/dev/zero"},
    ],
)
def test_the_output_of_an_earlier_run_may_be_replaced(group: dict[str, Any]) -> None:
    check(group)
