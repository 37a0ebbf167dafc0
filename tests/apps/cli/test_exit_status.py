"""Every command follows the one table of exit statuses."""

import io
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli.app import command_tree, run
from mesos_actor.apps.cli.exit_status import MEANINGS, Exit, exit_of_error, exit_of_task
from mesos_actor.protocol.errors import InvalidInput, NotFound, SecurityError, Unavailable
from mesos_actor.transport.invitations import Token
from mesos_actor.transport.security import stand_in_keys

ARGUMENTS: dict[str, tuple[str, ...]] = {
    "access set": ("ann", "--roles", "eng"),
    "team add": ("eng", "ann"),
    "team remove": ("ann",),
    "access check": ("ann", "role", "eng"),
    **dict.fromkeys(("secret set", "secret remove"), ("name",)),
    "quota set": ("role", "--limit", "cpus:1"),
    "quota remove": ("role",),
    "reservation add": ("host", "cpus:1", "--role", "eng"),
    "reservation remove": ("host", "--role", "eng"),
    "volume create": ("name", "--host", "host", "--role", "eng", "--size", "1"),
    "volume resize": ("name", "--size", "1"),
    "volume destroy": ("name",),
    "volume move": ("name", "--to", "host"),
    **dict.fromkeys(("attach", "forward", "cancel", "show", "hold", "release", "requeue"), ("task",)),
    "update": ("job", "--priority", "1"),
    "signal": ("task", "HUP"),
    "actors stop": ("name",),
    "apply": ("@batch",),
    "cron apply": ("@cron",),
    **dict.fromkeys(("cron backfill", "cron give-up"), ("name", "--since", "1d")),
    **{f"cron {verb}": ("name",) for verb in ("history", "trigger", "suspend", "resume", "remove")},
    **dict.fromkeys(("cordon", "drain", "uncordon"), ("host",)),
    **{f"maintenance {verb}": ("host",) for verb in ("schedule", "cancel", "down", "up")},
    **{f"files {verb}": ("task", "path") for verb in ("ls", "cat", "tail")},
    "files cp": ("task", "path", "target"),
    "endpoints": ("name",),
    "exec": ("task", "true"),
    "gone": ("agent",),
    "invite user": ("name",),
    "join": (str(Token.new("ann", stand_in_keys(Path()), ["h"])),),
    "keys revoke": ("name",),
    "kill": ("task",),
    "logs": ("task",),
    **{f"masters {verb}": ("127.0.0.1:2",) for verb in ("add", "remove")},
    "masters transfer": (),
    "run": ("true",),
    "service apply": ("@service",),
    "service history": ("name",),
    "service pause": ("name",),
    "service promote": ("name",),
    "service resume": ("name",),
    "service remove": ("name",),
    "service restart": ("name",),
    "service retry": ("name",),
    "service rollback": ("name",),
    "service scale": ("name", "2"),
    "service retire": ("name.0",),
    "files delete": ("job",),
    "ssh-proxy": ("job.mesos",),
    "submit": ("@batch",),
    "trace": ("task",),
    "wait": ("framework",),
    "weight": ("role", "2"),
    "why": ("task",),
    "what-if": ("--history",),
    "pool apply": ("@pool",),
    "pool show": ("spot",),
    "pool remove": ("spot",),
    "time-limit set": ("--role", "a", "--max", "1h"),
    "time-limit remove": ("--role", "a"),
}
"""What a command must be given beside its options; `@` is a file."""
FILES = {
    "@pool": '{"name": "p", "resources": "cpus:1;mem:9", "max": 1, "commands": {"launch": ":", "terminate": ":"}}',
    "@service": '{"name": "s", "command": ["true"]}',
    "@cron": '{"name": "c", "schedule": "@daily", "task": [{"name": "t", "command": ["true"]}]}',
    "@batch": '{"name": "b", "task": [{"name": "t", "command": ["true"]}]}',
}


def commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[str]:
    """The commands that ask masters, except `dns`: a server stays up while the cluster is away. `ssh-config` only
    passes its options on."""
    for name, inner in getattr(command, "commands", {}).items():
        yield from commands(inner, (*path, name))
    if path not in ((), ("dns",), ("ssh-config",)) and any(
        parameter.name == "timeout_s" for parameter in command.params
    ):
        yield " ".join(path)


ASKING = list(commands(command_tree()))
assert ARGUMENTS.keys() <= {*ASKING}


@pytest.mark.slow
@pytest.mark.parametrize("command", ASKING)
def test_a_cluster_that_is_away_is_told_apart_from_a_failure(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"value")) if command == "secret set" else sys.stdin)
    for preparation in (*[["init"]] * (command != "join"), *[["keys", "rotate"]] * (command == "keys retire")):
        with pytest.raises(SystemExit):
            run([*preparation, "--key-dir", str(tmp_path / "keys")])
    capfd.readouterr()
    arguments = []
    for word in ARGUMENTS.get(command, ()):
        if word in FILES:
            (tmp_path / "file.json").write_text(FILES[word])
            word = str(tmp_path / "file.json")
        arguments.append(word)
    where = ("--masters", "127.0.0.1:1", "--timeout", "0.1", "--key-dir", str(tmp_path / "keys"))

    with pytest.raises(SystemExit) as ended:
        run([*command.split(), *where, *arguments])

    written = capfd.readouterr()
    assert ended.value.code == Exit.AWAY, written
    assert len(written.err.splitlines()) == 1, written


def test_every_status_has_its_line_in_the_table() -> None:
    assert set(MEANINGS) == set(Exit)


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (Unavailable("x"), Exit.AWAY),
        (InvalidInput("x"), Exit.WRONG_USE),
        (NotFound("x"), Exit.FAILED),
        (SecurityError("x"), Exit.FAILED),
    ],
    ids=lambda value: type(value).__name__,
)
def test_an_error_has_its_status(error: Any, status: Exit) -> None:
    assert exit_of_error(error) is status


@pytest.mark.parametrize(
    ("code", "signal", "status"), [(7, None, 7), (None, 15, 143), (0, None, 125), (None, None, 125)]
)
def test_a_failed_task_never_ends_run_with_0(code: int | None, signal: int | None, status: int) -> None:
    assert exit_of_task(code, signal) == status
