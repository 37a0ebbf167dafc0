"""`apply` tells a file's kind from its keys, and refuses what does not fit before it asks the cluster."""

import io
import json
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.features.job_client.file_kinds import FileKind, kind_of_file
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting import batch_step
from mesos_actor.features.job_client.shell.submitting.applying import read_deployment
from mesos_actor.protocol.errors import InvalidInput

BATCH = 'name = "b"\n[[task]]\nname = "t"\nshell = "true"\n'
FILES = {
    FileKind.SERVICE: 'name = "web"\nshell = "true"\n',
    FileKind.BATCH: BATCH,
    FileKind.CRON_JOB: 'schedule = "@daily"\n' + BATCH,
    FileKind.POOL: 'name = "p"\nresources = "cpus:1;mem:9"\nmax = 1\n[commands]\nlaunch = ":"\nterminate = ":"\n',
    FileKind.TEAMS: "[teams.lab]\n",
}


def _apply(monkeypatch: pytest.MonkeyPatch, text: str, *options: str) -> object:
    """Apply a text from standard input, and return the exit status."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    with pytest.raises(SystemExit) as ended:
        app.run(["apply", "-", *options])
    return ended.value.code


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        *((text, kind) for kind, text in FILES.items()),
        ('[[service]]\nname = "a"\n[[service]]\nname = "b"', FileKind.SERVICE),
        ('name = "web"\ncontainer.image = "nginx"', FileKind.SERVICE),
        (BATCH + '[[service]]\nname = "workers"', FileKind.BATCH),
    ],
)
def test_the_keys_tell_the_kind(text: str, kind: FileKind) -> None:
    assert kind_of_file(tomllib.loads(text)) is kind


@pytest.mark.parametrize(
    ("kind", "options", "said"),
    [
        *((kind, "--force", "--force is only for teams") for kind in FileKind if kind is not FileKind.TEAMS),
        *((kind, "--role=eng", "--role is only for jobs") for kind in (FileKind.POOL, FileKind.TEAMS)),
        *((kind, "--wait --dry-run", "nothing to wait for") for kind in FileKind),
        (FileKind.SERVICE, "--prune --role=eng", "--prune is only for a folder"),
        (FileKind.SERVICE, "--var tag", "write NAME=VALUE"),
        (FileKind.SERVICE, "--var tag=1 --var tag=2", "--var tag: is given twice"),
        (FileKind.SERVICE, "--var tga=1", "standard input has no {{ var.tga }}"),
    ],
)
def test_an_option_without_effect_is_refused(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], kind: FileKind, options: str, said: str
) -> None:
    assert _apply(monkeypatch, FILES[kind], *options.split()) == 2
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    ("files", "options", "said"),
    [
        ({"web.yaml": "", ".web.toml": ""}, "--prune --role=eng", "has no job file"),
        ({"a.toml": FILES[FileKind.SERVICE]}, "--prune", "--prune needs --role"),
        (dict.fromkeys(("a.toml", "b.toml"), FILES[FileKind.SERVICE]), "", "b.toml: web is also in"),
        ({"a.toml": FILES[FileKind.SERVICE], "b.toml": BATCH + "shel = 1"}, "", "b.toml:5:"),
    ],
)
def test_a_doubtful_folder_is_refused_before_the_cluster_is_asked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], files: dict[str, str], options: str, said: str
) -> None:
    for name, text in files.items():
        (tmp_path / name).write_text(text)

    with pytest.raises(SystemExit, match="2"):
        app.run(["apply", str(tmp_path), *options.split()])
    assert said in capsys.readouterr().err


def _filled(path: Path, line: str, value: str) -> dict[str, Any]:
    path.write_text(f"name = 'web'\n{line}\n")
    return read_deployment(path, {"x": value}).files[0].written


@pytest.mark.parametrize(
    ("line", "value", "filled"),
    [
        ("role = 'a-{{ var.x }}'", "b'\nuser = 'root", {"role": "a-b'\nuser = 'root"}),
        ("env.N = '{{var.x}}'", "007", {"env": {"N": "007"}}),
        ("env.shell = '{{ var.x }}'", "a; b", {"env": {"shell": "a; b"}}),
        ("env.N = '{{ var.x }}'", "{{ host.ip }}", {"env": {"N": '{{ "{{" }} host.ip }}'}}),
        ("command = ['echo', '{{ var.x }}']", "a; b", {"command": ["echo", "a; b"]}),
        ("shell = 'run {{ var.x }} {{ port.0 }}'", "app:1.4", {"shell": "run app:1.4 {{ port.0 }}"}),
        ("template = [{text = '{{ var.x }}'}]", "{% x", {"template": [{"text": '{{ "{" }}% x'}]}),
        ("stdout = '%a-{{ var.x }}'", "top5%acc=1", {"stdout": "%a-top5%%acc=1"}),
        ("stderr = '{{ var.x }}'", "%j", {"stderr": "%%j"}),
        ("output_files = ['a={{ var.x }}']", "lr=5%", {"output_files": ["a=lr=5%%"]}),
        ("output_files = ['{{ var.x }}.pt']", "top5%acc", {"output_files": ["top5%%acc.pt"]}),
        ("labels.stdout = '{{ var.x }}'", "5%", {"labels": {"stdout": "5%"}}),
        ("mounts = ['{{ var.x }}']", "a:b", {"mounts": ["a:b"]}),
        ("instances = '{{ var.x | int }}'", "3", {"instances": 3}),
        ("cpus = '{{ var.x | float }}'", "0.5", {"cpus": 0.5}),
    ],
)
def test_a_variable_stays_one_value(tmp_path: Path, line: str, value: str, filled: dict[str, Any]) -> None:
    assert _filled(tmp_path / "web.toml", line, value) == {"name": "web"} | filled


@pytest.mark.parametrize(
    ("line", "value", "said"),
    [
        ("role = '{{ var.y }}'", "", "web.toml:2: role: var.y has no value"),
        ("shell = 'run {{ var.x }}'", "a; b", "one plain word"),
        ("command = ['sh', '-c', 'run {{ var.x }}']", "$(b)", "one plain word"),
        ("output_files = ['{{ var.x }}.pt']", "lr=0.1", "would divide PATH=TARGET"),
        ("stdout = '{{ var.x }}'", "a{}", "{} stands for an item"),
        ("uris = ['/data/{{ var.x }}']", "a#extract", "would divide the entry"),
        ("container.volumes = ['{{ var.x }}:/data']", "/a:/b", "would divide the entry"),
        ("task = [{table = 'a.csv', env.A = '{{ var.x }}'}]", "{rate}", "would take '{rate}' for a column"),
        ("instances = '{{ var.x | int }}'", "many", "'many' is no int"),
        ("cpus = '{{ var.x | float }}'", "nan", "'nan' is no float"),
        ("role = 'a{{ var.x | int }}'", "1", "only for a key's whole value"),
    ],
)
def test_a_variable_that_does_not_fit_is_refused(tmp_path: Path, line: str, value: str, said: str) -> None:
    with pytest.raises(InvalidInput, match=said):
        _filled(tmp_path / "web.toml", line, value)


@pytest.mark.parametrize(
    ("line", "printed"),
    [
        ("printf '<%s>' @ b", "<><b>"),
        ("""printf '<%s>' "@" '@' "a@" a@ "it's" @""", "<><><a><a><it's><>"),
        ("""printf '<%s>' "$(printf '[%s]' @ b)" """, "<[][b]>"),
        ("cat <<A; cat <<'B'\n<@>\nA\n<@>\nB", "<>\n<>\n"),
    ],
)
def test_an_empty_variable_stays_a_word_of_the_shell(tmp_path: Path, line: str, printed: str) -> None:
    written = json.dumps(line.replace("@", "{{ var.x }}"))
    filled = _filled(tmp_path / "web.toml", f"shell = {written}\ncommand = ['sh', '-c', {written}]", "")

    assert filled["command"][2] == filled["shell"]
    assert subprocess.check_output(filled["command"], text=True) == printed


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["submit job.toml", "submit --again 0 job.toml", "sim job.toml", "what-if log.csv --pool job.toml"]
)
def test_other_commands_fill_a_files_variables_too(tmp_path, monkeypatch, capsys, command: str) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "log.csv").write_text("0,1,1,1,1,64,0,ada\n")
    (tmp_path / "job.toml").write_text(BATCH + "retries = '{{ var.x | int }}'")

    for options, said in (("", "var.x has no value"), ("--var x=many", "'many' is no int")):
        with pytest.raises(SystemExit, match="2"):
            app.run([*command.split(), *options.split()])
        assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "standard input:1: cannot tell what this file describes. Give a service a `command`"),
        ('port = 5050\nresources = "cpus:1"', "mesos-actor start --config FILE"),
        ('{"id": "/web", "container": {}}', "mesos-actor service import FILE"),
        ('schedule = "@daily"\nshell = "x"', ":2: shell: at the top of a file it means a service, but `schedule`"),
        ('command = ["x"]\n' + BATCH, "move `command` below a [[task]]"),
        ('shell = "x"\nmax = 3', "`max` means a pool; remove one of the two keys"),
        ("#!/bin/sh\n#SBATCH -n 1\nhostname", "submit it with sbatch"),
    ],
)
def test_an_unknown_or_ambiguous_file_is_refused(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], text: str, said: str
) -> None:
    assert _apply(monkeypatch, text) == 2
    assert said in capsys.readouterr().err


def test_the_examples_are_told_apart() -> None:
    examples = Path(__file__).resolve().parents[3] / "examples"
    kinds = {
        "containers.toml": FileKind.BATCH,
        "ingress.toml": FileKind.SERVICE,
        "shop/shop.toml": FileKind.SERVICE,
        "pools/local.toml": FileKind.POOL,
    }

    assert {name: kind_of_file(tomllib.loads((examples / name).read_text())) for name in kinds} == kinds


@pytest.mark.parametrize(("running_kind", "is_told"), [("batch", True), ("service", False)])
def test_a_batch_starts_anew_and_names_the_one_that_still_runs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], running_kind: str, is_told: bool
) -> None:
    running = {"name": "b", "number": 7, "roles": ["*"], "labels": {"mesos-actor/kind": running_kind}}
    monkeypatch.setattr(jobs, "named", lambda *_: [running | {"job": {"kind": running_kind}}])
    monkeypatch.setattr(jobs, "with_role", lambda *_: {"role": "*"})
    started = {"lines": ["b"], "framework_id": "c-0008"}
    monkeypatch.setattr(batch_step, "start_batch", lambda *_: started)

    assert _apply(monkeypatch, BATCH) == 0
    said = capsys.readouterr()
    assert said.out == "b\n"
    assert ("mesos-actor cancel 7" in said.err) == is_told
