"""Reading a job from a file. Every error names the file, the line and the key."""

import io
import json
import re
import sys
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.jobs.specs.conversion import noun
from mesos_actor.protocol.errors import InvalidInput
from scripts.generate.pages.job_files import Key
from tests.job_files import KEYS, file_with, key_id, parse, toml_of


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.toml", 'name = "x"\n[[task]]\nname = "t"\n'),
        ("a.toml", '\ufeffname = "x"\r\n[[task]]\r\nname = "t"\r\n'),
        ("a.json", '{"name": "x", "task": [{"name": "t"}]}'),
        ("a.spec", ' {"name": "x", "task": [{"name": "t"}]}'),
        ("a.spec", 'name = "x"\ntask = [{name = "t"}]'),
    ],
)
def test_toml_and_json_mean_the_same(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / name).write_text(text)

    assert JobFile(tmp_path / name).data == {"name": "x", "task": [{"name": "t"}]}


def test_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b'{"name": "x"}')))

    assert JobFile(Path("-")).data == {"name": "x"}


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"\xe9", "bad:1: is not UTF-8 text"),
        (b"{", "cannot be read"),
        (b"a = [", "cannot be read"),
        (b"#!/bin/sh\nls\n", "mesos-actor submit -- /ITS/PATH"),
    ],
)
def test_a_file_that_is_neither_toml_nor_json_is_refused(tmp_path: Path, content: bytes, words: str) -> None:
    (tmp_path / "bad").write_bytes(content)

    with pytest.raises(InvalidInput, match=words):
        JobFile(tmp_path / "bad")


def test_a_file_nested_too_deep_is_refused(tmp_path: Path) -> None:
    (tmp_path / "deep.json").write_text("[" * 100_000)

    with pytest.raises(InvalidInput, match="cannot be read"):
        JobFile(tmp_path / "deep.json")


def _refusal(path: Path, text: str) -> str:
    path.write_text(text)
    with pytest.raises(InvalidInput) as caught:
        source = JobFile(path)
        with source.located():
            parse(source.data)
    return str(caught.value).removeprefix(f"{path}:")


def _line_of(key: Key, text: str) -> int:
    """`file_with` puts the key last, and its value does not repeat it."""
    starts = (f"{key.name} =", f'"{key.name}":')
    return max(number for number, line in enumerate(text.split("\n"), 1) if line.strip().startswith(starts))


@pytest.mark.parametrize("key", KEYS, ids=key_id)
def test_a_wrong_type_is_told_with_its_line_and_key(tmp_path: Path, key: Key) -> None:
    for value in (1.5 if noun(key.type).startswith(("boolean", "whole")) else True, [[0]]):
        data = file_with(key, value)
        for name, text in (("a.toml", toml_of(data)), ("a.json", json.dumps(data, indent=1))):
            said = _refusal(tmp_path / name, text)

            assert re.match(rf"{_line_of(key, text)}: (task '\w+': )?(\S+\.)?{key.name}(\[0\])?: needs a .*; \w", said)


@pytest.mark.parametrize("key", [key for key in KEYS if key.name != "labels"], ids=key_id)  # any label will do
def test_a_wrong_value_is_told_with_its_line(tmp_path: Path, key: Key) -> None:
    wrong: dict[str, Any] = {"list of texts": ["a:\0"], "text": "\0", "table of": {"x": "\0"}, "list of whole": [-1]}
    value = next((value for start, value in wrong.items() if noun(key.type).startswith(start)), -(10**10))
    text = toml_of(file_with(key, value))

    assert _refusal(tmp_path / "a.toml", text).startswith(f"{_line_of(key, text)}: ")


def test_a_wrong_choice_is_told_with_all_choices(tmp_path: Path) -> None:
    said = _refusal(tmp_path / "a.toml", 'name = "web"\nshell = "serve"\nscale_down = "lowest"\n')

    assert 'scale_down: needs a choice of "spread" or "highest", not ' in said


@pytest.mark.parametrize("key", [key for key in KEYS if len(key.name) > 4], ids=key_id)
def test_a_misspelt_key_is_told_with_its_line_and_the_right_one(tmp_path: Path, key: Key) -> None:
    typed = key._replace(name=key.name[:2] + key.name[1:])
    text = toml_of(file_with(typed, 1))

    said = _refusal(tmp_path / "a.toml", text)

    assert said.startswith(f"{_line_of(typed, text)}: ")
    assert said.endswith(f"{typed.name}: unknown key; did you mean {key.name!r}?")


BATCH = 'name = "b"\n[[task]]\nname = "map"\nshell = """\ncpus = 1\nafter: x"""  # mem = 1\n\n[[task]]\nname = "sum"\n'
RUNS = BATCH + 'shell = "x"\n'
MISTAKES = {
    BATCH + 'command = "echo hi"': """10: task 'sum': command: needs a list of texts, not 'echo hi'; write shell =""",
    BATCH: "9: task 'sum': give exactly one of `command`",
    BATCH + "[[task]]\nshell = 'x'": "11: task[2].name: is missing; add it, as a text",
    RUNS + 'after = [\n  "mpa",\n]': "11: task 'sum': after: there is no group 'mpa'; did you mean 'map'?",
    RUNS + 'after = ["sum"]': "11: task 'sum': after: these groups wait for one another: sum",
    RUNS + 'after = "map"': """11: task 'sum': after: needs a list of texts, not 'map'; write after = ["map"]""",
    RUNS + '"cpus" = -1': "11: task 'sum': cpus: -1 is negative",
    RUNS + 'instances = "3"': "11: task 'sum': instances: needs a whole number, not '3'; leave out the quotes",
    RUNS + "mem = 1G": '11: mem: a text needs quotes; write mem = "1G"',
    RUNS + "gang = True": "11: gang: write true, in lower case",
    RUNS + 'shell = "y"\n': "11: shell: is set twice",
    RUNS + "time_limit = 01:00:00": "11: task 'sum': time_limit: needs a duration, not a value; put it in quotes",
    RUNS + 'time_limit = "1:30"': "11: task 'sum': time_limit: '1:30' is ambiguous; write 1h30m or 1m30s",
    RUNS + 'image = "x"': "11: task 'sum': image: unknown key; it belongs in the table `container`",
    RUNS + 'role = "x"': "11: task 'sum': role: unknown key; it belongs at the top of the file",
    RUNS + "replicas = 2": "11: task 'sum': replicas: unknown key; did you mean 'instances'?",
    RUNS + 'uris = ["missing.txt"]': "11: task 'sum': uris: 'missing.txt': No such file",
    RUNS + "[task.env]\nA = 'x'\nN = 4": "13: task 'sum': env.N: needs a text, not 4; put it in quotes",
    RUNS + "[task.limits]\ncpus = 2\nmem = 1": "13: task 'sum': limits: 'mem' limit of",
    RUNS + "ports = 1\n[task.health_check]\nhttp = 'up'": "13: task 'sum': health_check: 'path' 'up' must start",
    RUNS + "container.network = 'x'": "11: task 'sum': container: 'network' must be one of",
    RUNS.replace('"sum"', '"map"'): "9: task 'map': name: used twice",
    "cpus = 2\n" + RUNS: "1: cpus: unknown key; it belongs below [[task]]",
    RUNS.replace("\n", "\r\n") + "retries = -1": "11: task 'sum': retries: -1 is not from 0",
    'name = "b"\n[task]\nname = "t"': "2: task: needs a list of tables, not a table; begin each with",
    'shell = "x"': "1: name: is missing",
    "# mine\nname: web\ncommand:\n  - x": "2: this looks like YAML, but job files are TOML or JSON",
    '{"name": "x",\n"shell": }': "2: cannot be read as TOML or JSON",
}


@pytest.mark.parametrize("text", MISTAKES, ids=list(MISTAKES.values()))
def test_usual_mistakes_get_their_remedy(tmp_path: Path, text: str) -> None:
    assert _refusal(tmp_path / "a.toml", text).startswith(MISTAKES[text])


@pytest.mark.parametrize(
    ("command", "text", "said"),
    [
        (
            "submit",
            'name = "x"\nshell = "x"',
            "2: shell: unknown key; a file with `shell` at its top is a service; use: mesos-actor apply FILE",
        ),
        (
            "service apply",
            RUNS,
            "2: task: unknown key; a file with `task` at its top is a batch; use: mesos-actor apply",
        ),
        (
            "submit",
            'schedule = "@daily"\n' + RUNS,
            "1: schedule: unknown key; a file with `schedule` at its top is a cron job",
        ),
        ("cron apply", '\nschedule = "soon"\n' + RUNS, "2: schedule: 'soon' is not a cron expression"),
        (
            "cron apply",
            'schedule = "@daily"\n' + RUNS + 'stdout = "x"',
            "12: task 'sum': stdout: not for a cron job: it saves no files",
        ),
    ],
)
def test_each_command_names_the_errors_location(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str, text: str, said: str
) -> None:
    (tmp_path / "a.toml").write_text(text)

    with pytest.raises(SystemExit, match="2"):
        app.run([*command.split(), str(tmp_path / "a.toml")])

    assert f"a.toml:{said}" in capsys.readouterr().err


@pytest.mark.parametrize("entry", ['"name": "\\ud800"', '"\\uDC80": 1', '"command": ["a\\udfff"]'])
def test_half_a_character_is_refused_with_its_line(entry: str) -> None:
    with pytest.raises(InvalidInput, match=r"job\.json:2: \\ud... is only half of a character"):
        JobFile(Path("job.json"), f'{{"shell": "\\ud83d\\ude00",\n{entry}}}')
