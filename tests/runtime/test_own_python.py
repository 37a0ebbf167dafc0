"""A helper's interpreter gets the daemon's library path, and nothing that a task can choose."""

import pytest

from mesos_actor.runtime.own_python import add_library_path, own_python
from tests.structure.sources import modules


@pytest.mark.parametrize(
    ("of_daemon", "expected"), [(":/a:.:lib:/b;lib:", {"LD_LIBRARY_PATH": "/a:/b"}), (".", {}), ("", {})]
)
def test_a_helper_loads_no_library_from_its_working_directory(
    monkeypatch: pytest.MonkeyPatch, of_daemon: str, expected: dict[str, str]
) -> None:
    monkeypatch.setenv("LD_LIBRARY_PATH", of_daemon)

    assert own_python(env={"LD_LIBRARY_PATH": "/sandbox"}).env == expected


def test_a_task_finds_its_own_libraries_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LD_LIBRARY_PATH", "/module:/both")
    env = {"LD_LIBRARY_PATH": "lib:/both"}

    add_library_path(env)

    assert env == {"LD_LIBRARY_PATH": "lib:/both:/module"}


def test_no_other_module_starts_an_isolated_helper_by_itself() -> None:
    sources = modules("apps", "features", "isolation", "runtime")

    assert [path.name for path in sources if '"-I", "-S"' in path.read_text()] == ["own_python.py"]
