"""What to run without a file: the batch that the options of `run` and `submit` make."""

import inspect
import io
import sys
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.apps.cli.submission.task_options import (
    batch_from_options,
    command_lines,
    is_spec,
    item_lines,
    split_items,
)
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import admission, advice
from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.variables import expand
from tests.features.jobs.batch.batch_states import offer


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{"name": "x"}', True),
        ("{\n", True),
        ("# a batch\n\n[[task]]\n", True),
        ("[container]  # x", True),
        ('name = "my job"', True),
        ("name = my job", True),
        ("name=x", True),
        ("name='my job' # x", True),
        ("task=[", True),
        ("", False),
        ("echo a\nname = 1", False),
        ("{ echo a; } | wc", False),
        ("[ -e x ] || touch x", False),
        ("[[ -e x ]] || touch x", False),
        ("SEED=3 ./run.sh", False),
        ("SEED='a b' ./run.sh", False),
        ("./run.sh --seed = 3", False),
        ("./run.sh --seed=3", False),
    ],
)
def test_a_list_of_commands_is_told_from_a_spec_by_its_first_line(text: str, expected: bool) -> None:
    assert is_spec(text) is expected


def test_commands_are_lines_without_comments_and_blank_ones() -> None:
    text = "# first\n\necho 'a  b' # x\n   \n  # more\n sleep 1 \\\n  && echo \\\\\ntrue"

    assert command_lines(text) == ["echo 'a  b' # x", r" sleep 1   && echo \\", "true"]
    assert command_lines("echo a \\\n") == ["echo a "]


def test_items_are_taken_as_they_are() -> None:
    assert item_lines("#1.txt\n a \\\n\n\f.") == ["#1.txt", " a \\", "\f."]


def test_a_script_is_no_list_of_commands() -> None:
    with pytest.raises(InvalidInput, match="run that as one command"):
        command_lines("#!/bin/sh\ncd x\nrm *\n")


def test_items_come_after_one_separator() -> None:
    assert split_items(["gzip", ":::", "a", "b"]) == (["gzip"], ["a", "b"])
    assert split_items(["gzip"]) == (["gzip"], None)
    with pytest.raises(InvalidInput, match="::: stands there twice"):
        split_items(["echo", ":::", "a", ":::", "b"])


def launched(*words: str, **options: Any) -> Sequence[Task]:
    parameters = list(inspect.signature(batch_from_options).parameters.values())[1:]
    given = {parameter.name: parameter.default for parameter in parameters} | options
    return BatchState(batch_spec(batch_from_options(words, **given))).place(offer("cpus:99;mem:99999"))


def commands(*words: str, **options: Any) -> list[tuple[tuple[str, ...], bool, str]]:
    """(argument vector, whether it is a shell's line, item) of each task that is launched."""
    made = [task.command for task in launched(*words, **options)]
    return [(one.argv, one.shell, one.env.get("MESOS_ACTOR_ITEM", "")) for one in made if one is not None]


@pytest.mark.parametrize(
    ("name", "shown"), [("", "wc"), ("report", "report"), ("lr0.1", "lr0-1"), ("r" * 60, "r" * 48)]
)
def test_a_tasks_id_begins_with_the_name_of_its_run(name: str, shown: str) -> None:
    (task,) = launched("/usr/bin/wc", name=name)
    assert task.task_id == f"{shown}.0"


def test_words_of_a_shell_array_are_items(monkeypatch: pytest.MonkeyPatch) -> None:
    assert commands("gzip", "-9", ":::", "a b", "$c;", each=True) == [
        (("gzip", "-9", "a b"), False, "a b"),
        (("gzip", "-9", "$c;"), False, "$c;"),
    ]
    assert commands("parallel", "gzip", ":::", "a") == [(("parallel", "gzip", ":::", "a"), False, "")]


def test_lines_of_standard_input_are_items_or_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    def typed(text: bytes) -> None:
        monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(text)))

    typed(b"a b\n\nc")
    assert commands("mv", "{}", "{}.old", each=True) == [
        (("mv", "a b", "a b.old"), False, "a b"),
        (("mv", "c", "c.old"), False, "c"),
    ]
    typed(b"echo a | wc\n")
    assert commands(each=True) == [(('exec /bin/sh -c "$MESOS_ACTOR_ITEM"',), True, "echo a | wc")]
    typed(b"# two\necho a\necho b\n")
    assert [item for _, _, item in commands("-")] == ["echo a", "echo b"]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (b"true 1\nfalse\n", ("--cpus", "0.5", "--no-env")),
        (b'name="x"\n[[task]]\nname="t"\ncpus=0.5\neach=["true 1","false"]\nshell="x"', ()),
    ],
)
def test_standard_input_has_commands_or_a_spec(
    text: bytes, words: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[Any] = []
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(text)))
    monkeypatch.setattr(advice, "obstacle", lambda *_: "")
    monkeypatch.setattr(admission, "_with_defaults", lambda _cluster, _spec, data: data)

    def submit(_cluster: object, submission: Any, *_: object) -> str:
        started.append(submission.spec)
        return "c-0001"

    monkeypatch.setattr(jobs, "submit", submit)

    with pytest.raises(SystemExit):
        app.run(["submit", *words, "-"])

    (group,) = batch_spec(started[0]).task
    assert group.each == ("true 1", "false")
    assert group.instances == 2
    assert float(group.cpus) == 0.5


def test_lines_that_look_like_a_table_run_only_when_asked_to(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(b"rate,seed\n0.1,7\n")))
    with pytest.raises(InvalidInput, match="looks like a table"):
        launched("x", each=True)

    sys.stdin.buffer.seek(0)
    assert [item for _, _, item in commands("x", lines=True)] == ["rate,seed", "0.1,7"]


@pytest.mark.parametrize(
    "value", ["{{ copy }}", "{{ name }}", "{{.State}}", "$PORT0 ${HOST}", '{{ "{{" }}', "{{{ service.db.host }}}", "{}"]
)
def test_the_value_of_a_variable_is_no_template(value: str) -> None:
    (group,) = batch_spec(with_local_files(batch_from_options(["x"], env=[f"A={value}"]))).task

    assert expand(group.to_command().env["A"], {}) == value


def test_a_key_puts_the_address_of_a_service_into_a_variable() -> None:
    (group,) = batch_spec(with_local_files(batch_from_options(["x"], key=["env.A={{ service.db.host }}"]))).task

    assert expand(group.to_command().env["A"], {"service": {"db": {"host": "h"}}}) == "h"


def test_a_list_of_addresses_may_have_blanks() -> None:
    batch = with_local_files(batch_from_options(["x"], notify="a@example.org, b@example.org"))

    assert batch_spec(batch).notify == "a@example.org,b@example.org"


def test_only_some_instances_run() -> None:
    assert len(commands("x", instances=9, indexes="1,4-6")) == 4


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (["submit"], "give one FILE, or a command after --, or --again JOB"),
        (["submit", "a.toml", "b.toml"], "give one FILE"),
        (["submit", "--again", "x", "a.toml", "b.toml"], "give one FILE"),
        (["submit", "a.toml", "--max-running", "3"], "--max-running is for a command after --"),
        (
            ["submit", "--again", "x", "--shell"],
            "to change --shell in a rerun, repeat the job's whole command or file",
        ),
        (["submit", "/etc/hostname"], "hostname:1: cannot be read as TOML or JSON"),
        (["run", "--", "echo 1", "echo 2"], "'echo 1' is one word, and no program's name; leave out the quotes"),
        (["submit", "--after", "x:same-index", "--", "true"], "same-index is for groups of one batch"),
        (["submit", "--instances", "3", "--indexes", "3", "--", "true"], "submit.indexes: 3 is not within 0-2"),
        (["run", "--each", "--", "true", ":::"], "nothing to run: there is no word after :::"),
        (
            ["run", "--each", "--instances", "3", "--", "true", ":::", "a"],
            "run.instances: 3 is not the number of items",
        ),
    ],
)
def test_contradictory_options_are_refused(words: list[str], told: str, capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as stopped:
        app.run(words)

    assert stopped.value.code == 2
    assert told in capfd.readouterr().err
