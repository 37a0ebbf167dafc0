"""`apply` tells a file's kind from its keys, and refuses what does not fit before it asks the cluster."""

from __future__ import annotations

import io
import tomllib
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.features.job_client.file_kinds import FileKind, kind_of_file
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting import applying, batches, cron_jobs, services

BATCH = 'name = "b"\n[[task]]\nname = "t"\nshell = "true"\n'
FILES = {
    FileKind.SERVICE: 'name = "web"\nshell = "true"\n',
    FileKind.BATCH: BATCH,
    FileKind.CRON_JOB: 'schedule = "@daily"\n' + BATCH,
    FileKind.POOL: 'name = "p"\nresources = "cpus:1;mem:9"\nmax = 1\n[commands]\nlaunch = ":"\nterminate = ":"\n',
    FileKind.TEAMS: "[teams.lab]\n",
}
FITTING = {
    FileKind.SERVICE: ("--wait", "--dry-run", "--role=eng"),
    FileKind.BATCH: ("--dry-run", "--role=eng"),
    FileKind.CRON_JOB: ("--role=eng",),
    FileKind.POOL: (),
    FileKind.TEAMS: ("--dry-run", "--force"),
}


@pytest.fixture
def applied(monkeypatch: pytest.MonkeyPatch) -> list[tuple[FileKind, list[Any]]]:
    """Each kind whose code was called, with the values that followed the cluster and the file. None of them runs."""
    calls: list[tuple[FileKind, list[Any]]] = []

    def recorder(kind: FileKind) -> Any:
        def record(_cluster: object, _source: object, *values: object, **flags: object) -> object:
            calls.append((kind, [*values, *flags.values()]))
            return [] if kind in (FileKind.SERVICE, FileKind.TEAMS) else {"lines": []}

        return record

    monkeypatch.setattr(services, "apply_services", recorder(FileKind.SERVICE))
    monkeypatch.setattr(batches, "apply_batch", recorder(FileKind.BATCH))
    monkeypatch.setattr(cron_jobs, "apply_cron_job", recorder(FileKind.CRON_JOB))
    monkeypatch.setattr(applying, "apply_pool", recorder(FileKind.POOL))
    monkeypatch.setattr(applying, "apply_team_file", recorder(FileKind.TEAMS))
    return calls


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


@pytest.mark.parametrize("kind", FileKind)
@pytest.mark.parametrize("option", ["--wait", "--dry-run", "--role=eng", "--force"])
def test_an_option_is_passed_on_or_refused(
    applied: list[tuple[FileKind, list[Any]]],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    kind: FileKind,
    option: str,
) -> None:
    status = _apply(monkeypatch, FILES[kind], option)

    if option in FITTING[kind]:
        ((called, values),) = applied
        assert status == 0
        assert called == kind
        assert ("eng" if option == "--role=eng" else True) in values
    else:
        assert status == 2
        assert applied == []
        assert f"{option.partition('=')[0]} is not for a {kind.value}" in capsys.readouterr().err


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
    running = {"name": "b", "framework_id": "c-0007", "labels": {"mesos-actor/kind": running_kind}}
    monkeypatch.setattr(jobs, "named", lambda *_: [running | {"job": {"kind": running_kind}}])
    monkeypatch.setattr(batches, "start_batch", lambda _cluster, draft, **_: {"lines": [draft.data["name"]]})

    assert _apply(monkeypatch, BATCH) == 0
    said = capsys.readouterr()
    assert said.out == "b\n"
    assert ("mesos-actor cancel 7" in said.err) == is_told
