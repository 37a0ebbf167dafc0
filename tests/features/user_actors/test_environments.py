"""What the supervisor keeps of actors' environments."""

from mesos_actor.features.user_actors.directory import Directory
from mesos_actor.features.user_actors.frames import Spawn, Spec, Stop
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState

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
        directory.on_ended(entry.task_id, TaskState.FAILED, "no such package", True, start_s + 100)
    assert entry.fate == "failed"
