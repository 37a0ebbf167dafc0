"""A directory names the oldest release that may use it."""

import contextlib
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.release_file import (
    RELEASE_FILE,
    ReleasePort,
    check_directory,
    check_release,
    open_directory,
)
from mesos_actor.apps.daemon.stopping import end_tasks
from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.releases import Release


@pytest.fixture(autouse=True)
def release_0_10(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(releases, "THIS", Release(0, 10))


def test_the_release_follows_the_clusters_but_never_falls_or_passes_the_daemons(tmp_path: Path) -> None:
    noted = []
    for cluster_release in ("0.9", "0.11", "0.9"):
        ReleasePort(tmp_path).note(cluster_release)
        noted.append(str(check_release(tmp_path)))

    assert noted == ["0.9", "0.10", "0.10"]


def test_an_older_stop_leaves_the_directory_alone(tmp_path: Path) -> None:
    (tmp_path / RELEASE_FILE).write_text("0.11\n")

    with pytest.raises(ConfigError, match=r"install mesos-actor 0\.11"):
        end_tasks(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == [RELEASE_FILE]


@pytest.mark.parametrize(("before", "after"), [("0.6", "0.9"), ("0.7", "0.9"), ("0.9", "0.9"), ("0.10", "0.10")])
def test_any_older_directory_opens_and_keeps_only_the_way_back_of_one_release(tmp_path, before, after):
    (tmp_path / RELEASE_FILE).write_text(f"{before}\n")

    check_directory(tmp_path)
    open_directory(tmp_path)

    assert str(check_release(tmp_path)) == after


@pytest.mark.parametrize(("text", "remedy"), [("0.11\n", "install mesos-actor 0.11"), ("", "damaged")])
def test_a_directory_of_a_newer_release_is_refused(tmp_path: Path, text: str, remedy: str) -> None:
    (tmp_path / RELEASE_FILE).write_text(text)

    with pytest.raises(ConfigError, match=remedy) as refusal:
        ReleasePort(tmp_path)
    assert str(tmp_path / RELEASE_FILE) in str(refusal.value)  # a flipped bit can make any of these


@pytest.mark.parametrize(("release", "is_refused"), [(None, True), ("0.8", True), ("0.9", False)])
def test_an_agent_skips_no_release_while_its_tasks_run(tmp_path, monkeypatch, release, is_refused):
    monkeypatch.setattr("mesos_actor.apps.daemon.release_file.running_in", lambda _directory: ["training.0"])
    (tmp_path / "launcher").mkdir()
    if release:
        (tmp_path / RELEASE_FILE).write_text(release)

    with pytest.raises(ConfigError, match="only a stopped cluster") if is_refused else contextlib.nullcontext():
        check_directory(tmp_path)
    assert str(check_release(tmp_path)) == str(release)
