"""An author's own attribute is kept or refused, and never replaced or misread by the library."""

from typing import Any

import pytest

from mesos_actor import Executor, Framework, InvalidInput, LocalError, Resources, command_task
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.callbacks import CallbackActor
from mesos_actor.testing import cluster

FILLED_IN = [(base, name) for base in (Framework, Executor) for name in vars(base()) if not name.startswith("_")]


@pytest.mark.parametrize(("base", "name"), [*FILLED_IN, (Framework, "stop"), (Executor, "message")])
@pytest.mark.parametrize("place", ["class", "instance"])
def test_a_name_that_the_library_needs_is_refused(base: type, name: str, place: str) -> None:
    body: dict[str, object] = {name: []} if place == "class" else {"__init__": lambda self: setattr(self, name, [])}

    kind: Any = type("Mine", (base,), body)

    with pytest.raises(LocalError, match=f"Mine.{name}: the library uses this name"):
        CallbackActor(kind())


def test_the_names_of_the_built_in_schedulers_are_free() -> None:
    names = ["_host", "_driver", *(set(dir(BuiltInFramework)) - set(dir(Framework)))]
    mine = Framework()
    mine.failover_timeout_s = 60
    vars(mine).update(dict.fromkeys(names, "mine"))
    sim = cluster()
    sim.spawn(mine)
    sim.faults.crash("master", at_s=5, restart_after_s=120)

    sim.run(150)

    assert mine.connected
    assert {getattr(mine, name) for name in names} == {"mine"}


def test_a_task_takes_its_times_as_a_job_file_does() -> None:
    task = command_task("t", "true", Resources(), time_limit="2m", kill_grace=0.5)

    assert task.max_completion_ms == 120_000
    assert task.kill_grace_ms == 500
    with pytest.raises(InvalidInput, match="time_limit"):
        command_task("t", "true", Resources(), time_limit=-1)
