"""An absolute path of a file in the workdir would miss the task's copy."""

from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.admitting.absolute_paths import refuse_paths_into_workdirs
from mesos_actor.features.results.shell.packing import Folder
from mesos_actor.protocol.errors import InvalidInput

pytestmark = pytest.mark.slow  # they need git


@pytest.fixture
def check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    top = tmp_path / "my project"
    for name in ("data/a 1.csv", "src/a.py", "ignored/set"):
        (top / name).parent.mkdir(parents=True)
        (top / name).touch()
    (top / ".gitignore").write_text("ignored/")
    (tmp_path / "alias").symlink_to(top)
    monkeypatch.chdir(top)
    monkeypatch.setenv("PWD", f"{tmp_path}/alias")

    def check(keys):
        task = {"workdir": ".", **keys(top)}
        refuse_paths_into_workdirs({"task": [task]}, {".": Folder(".")})
        return task

    return check


@pytest.mark.parametrize(
    ("keys", "relative"),
    [
        (lambda top: {"command": ["ls", f"{top}/data"]}, "data"),
        (lambda top: {"command": ["ls", f"{top}"]}, "."),
        (lambda top: {"command": ["ls", f"--in={top}/data/a 1.csv"]}, "data/a 1.csv"),
        (lambda top: {"command": ["cc", f"-I{top}/src"]}, "src"),
        (lambda top: {"command": ["ls", f"{top.parent}/alias/data/"], "cwd": "src"}, "../data"),
        (lambda top: {"shell": f"cat '{top}/data/'*.csv | wc"}, "data"),
        (lambda top: {"command": ["ls", f"{top}/data/{{}}.csv"]}, "data"),
        (lambda top: {"command": ["ls"], "each": [f"{top}/src/a.py"]}, "src/a.py"),
        (lambda top: {"env": {"PYTHONPATH": f"/opt:{top}/src:/srv"}}, "src"),
    ],
)
def test_it_is_refused_with_its_relative_form(check, keys, relative: str) -> None:
    with pytest.raises(InvalidInput, match=f"is in the workdir.*; write '{relative}'"):
        check(keys)


@pytest.mark.parametrize(
    "keys",
    [
        lambda top: {"command": ["ls", f"{top}/ignored/set", f"{top}/ignored/*", f"{top}/new.txt"]},
        lambda top: {"command": ["ls", f"{top}-2/data", f"/backup{top}/data", f"{top}/../other", "data"]},
        lambda top: {"command": ["ls", f"{top}/data"], "container": {"image": "app"}},
    ],
)
def test_a_path_that_means_something_else_is_left_alone(check, keys) -> None:
    assert check(keys)["workdir"] == "."
