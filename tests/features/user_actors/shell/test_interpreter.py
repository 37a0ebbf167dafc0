"""Which environment a worker enters for an actor that an earlier Python has stored."""

import json
import sys
from typing import Any

import pytest

from mesos_actor.features.user_actors.shell import interpreter
from mesos_actor.features.workers.shell import bootstrap
from mesos_actor.features.workers.shell.caches import VERSION

AGENTS_OWN = None
OF_PROGRAM = {"python": "/home/ann/venv/bin/python", "version": "3.14", "files": {}}
PACKAGES = {"python": "3.14", "digest": "abc"}


@pytest.mark.parametrize(
    ("wanted", "oldest", "host_has_it", "entered", "is_refused"),
    [
        (OF_PROGRAM, (3, 14), True, [OF_PROGRAM], False),
        (OF_PROGRAM, (3, 14), False, [OF_PROGRAM, AGENTS_OWN], False),
        (OF_PROGRAM, (3, 15), True, [AGENTS_OWN], False),
        (PACKAGES, (3, 14), False, [PACKAGES, PACKAGES | {"python": VERSION}], False),
        (PACKAGES, (3, 15), True, [PACKAGES | {"python": VERSION}], False),
        ({"python": "/opt/python3.14"}, (3, 15), False, [{"python": "/opt/python3.14"}], True),
        ({"python": "python3.14"}, (3, 15), False, [{"python": "python3.14"}], True),
        ({"python": "3.14"}, (3, 14), False, [{"python": "3.14"}, AGENTS_OWN], False),
        (PACKAGES | {"python": "3.99"}, (3, 15), False, [PACKAGES | {"python": "3.99"}], True),
    ],
)
def test_the_agents_python_stands_in_only_for_an_earlier_version(
    monkeypatch: pytest.MonkeyPatch,
    wanted: dict[str, Any],
    oldest: tuple[int, int],
    host_has_it: bool,
    entered: list[Any],
    is_refused: bool,
) -> None:
    attempts = []

    def enter(_module: str) -> None:
        attempts.append(json.loads(sys.argv.pop()) if sys.argv[1:] else AGENTS_OWN)
        if attempts[-1] == wanted and not host_has_it:
            bootstrap.problems.append("no such Python")

    monkeypatch.setattr(bootstrap, "enter", enter)
    monkeypatch.setattr(bootstrap, "problems", [])
    monkeypatch.setattr(interpreter, "OLDEST_PYTHON", oldest)
    monkeypatch.setattr(sys, "argv", ["worker", json.dumps(wanted)])

    interpreter.enter_environment("worker")

    assert attempts == entered
    assert bool(bootstrap.problems) == is_refused
