"""A drain saves what a task has made, and neither its inputs nor the agent's own files."""

from pathlib import Path

import pytest

from mesos_actor.isolation.disk.inputs import FetchedInputs, remove_note
from mesos_actor.isolation.disk.results import keep_results
from mesos_actor.isolation.sandbox import list_files
from mesos_actor.protocol.ids import ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import ListFiles


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    top = tmp_path / "sandboxes/job/task"
    for name in ("train.py", "config", "data/a/x", "lib/y", "parts/z"):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text("input")
    FetchedInputs().note(str(top), ())
    return top


def results_in(sandbox: Path, path: str = "") -> list[str]:
    request = ListFiles(OperationId(""), FrameworkId("job"), ContainerId("task"), path)
    return [entry.name for entry in keep_results(str(sandbox), path, list_files(str(sandbox), request)).entries]


def test_new_changed_and_moved_files_are_results(sandbox: Path) -> None:
    assert results_in(sandbox) == []

    (sandbox / "config").write_text("changed")
    (sandbox / "data/a/loss").write_text("new")
    (sandbox / "parts").rename(sandbox / "out")
    (sandbox / "empty").mkdir()

    assert results_in(sandbox) == ["config", "data", "empty", "out"]
    assert results_in(sandbox, "data/a") == ["loss"]
    assert results_in(sandbox, "out") == ["z"]


def test_without_its_note_a_sandbox_is_saved_whole(sandbox: Path) -> None:
    remove_note(str(sandbox))

    assert results_in(sandbox) == ["config", "data", "lib", "parts", "train.py"]


def test_the_agents_files_are_no_results_but_a_tasks_file_of_such_a_name_is(sandbox: Path) -> None:
    for name in ("stdout", "stdout.1", ".stdout.layout", ".stdout.head", "stderr.1", ".warnings"):
        (sandbox / name).write_text("x")
    (sandbox / ".tmp").mkdir()

    assert results_in(sandbox) == ["stderr.1", "stdout"]
