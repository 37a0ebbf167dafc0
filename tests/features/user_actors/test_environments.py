"""What the supervisor keeps of actors' environments."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor import Command
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.user_actors.directory import Directory
from mesos_actor.features.user_actors.frames import Delegate, Done, Spawn, Spec, Stop
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIRS_PER_JOB

SPEC = Spec(class_name="A", arguments=b"", resources=Resources.of(cpus=1))


def test_requirements_are_stored_once_and_until_their_actors_end() -> None:
    kept: dict[str, bytes | None] = {}
    directory = Directory({}, kept.__setitem__, 0)
    directory.execute(Spawn("1", ("a", "b"), SPEC, b"code", requirements=b"numpy"), 0)
    assert repr(kept).count("numpy") == 1
    directory.execute(Stop("2", ("a",)), 0)
    assert directory.environment_of(directory.entries["b"]).requirements == b"numpy"
    directory.execute(Stop("3", ("b",)), 0)
    assert "numpy" not in repr(kept)


def test_a_slow_build_that_fails_is_not_repeated_forever() -> None:
    directory = Directory({}, lambda *_: None, 0)
    directory.execute(Spawn("1", ("a",), SPEC, b"code"), 0)
    entry = directory.entries["a"]
    for start_s in range(0, 100 * (SPEC.max_restarts + 1), 100):
        directory.launch(entry, "agent", "host", "worker", Resources())
        for now_s in range(start_s, start_s + 100, 5):
            directory.on_building("worker", "downloading", now_s)
        assert directory.locate("a")[0].info.reason == "downloading"
        directory.on_ended(entry.task_id, AttemptEnd.FAILED, "no such package", True, start_s + 100)
    assert entry.fate == "failed"


def test_a_namespace_has_no_more_archives_than_the_masters_keep_for_it() -> None:
    directory = Directory({}, lambda *_: None, 0)
    for name in map(str, range(MAX_WORKDIRS_PER_JOB)):
        directory.execute(Spawn(name, (name,), replace(SPEC, workdir=name), b"code"), 0)
    another = Spawn("another", ("a",), replace(SPEC, workdir="another"), b"code")
    with pytest.raises(InvalidInput, match="stop older actors"):
        directory.execute(another, 0)

    directory.execute(Stop("stop", ("0",)), 0)
    directory.execute(another, 0)
    assert "0" not in directory.workdirs()


@pytest.mark.parametrize("rights", [{"credential": True}, {"secrets": ("token",)}])
@pytest.mark.parametrize("parent_has_them", [True, False])
def test_a_child_gets_no_more_rights_than_its_parent(rights: dict[str, Any], parent_has_them: bool) -> None:
    directory = Directory({}, lambda *_: None, 0)
    entitled = replace(SPEC, **rights)
    directory.execute(Spawn("1", ("parent",), entitled if parent_has_them else SPEC, b"code"), 0)
    parent = directory.entries["parent"]
    directory.launch(parent, "agent", "host", "worker", Resources())

    done = directory.on_worker("worker", Delegate(parent.task_id, Spawn("2", ("child",), entitled, b"code")), 0)

    assert isinstance(done, Done)
    assert ("child" in directory.entries) == parent_has_them == (not done.refusal)


def test_a_child_has_its_parents_surroundings_whatever_it_asks_for() -> None:
    directory = Directory({}, lambda *_: None, 0)
    confined = Command((), user="guest")
    directory.execute(Spawn("1", ("parent",), replace(SPEC, surroundings=confined), b"code"), 0)
    parent = directory.entries["parent"]
    directory.launch(parent, "agent", "host", "worker", Resources())
    greedy = replace(SPEC, surroundings=Command((), user="root", secrets=("token",)))

    directory.on_worker("worker", Delegate(parent.task_id, Spawn("2", ("child",), greedy, b"code")), 0)

    assert directory.entries["child"].spec.surroundings == confined
