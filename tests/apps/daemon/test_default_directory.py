"""Each host that mounts a home has one work directory there, and keeps it."""

import os
from pathlib import Path
from unittest import mock

import pytest

from mesos_actor.apps.daemon import default_directory
from mesos_actor.apps.daemon.default_directory import HOST_FILE, default_work_dir, record_host
from mesos_actor.protocol.messages.records import Location
from mesos_actor.runtime.storage.reserve import Reserve

LAPTOP = Location(system="a", network=("wifi",))
SERVER = Location(system="b", network=("card",))


@pytest.fixture(autouse=True)
def base(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "mesos-actor"


def start_on(name: str, machine: Location, role: str = "") -> Path:
    with (
        mock.patch("socket.gethostname", return_value=name),
        mock.patch.object(default_directory, "location_of", return_value=machine),
    ):
        work_dir = default_work_dir(os.environ, is_root=False)
        (work_dir / role).mkdir(parents=True, exist_ok=True)
        record_host(work_dir, work_dir / role, Reserve(work_dir / "reserve"))
    return work_dir


def test_state_is_kept_where_the_system_keeps_it() -> None:
    assert default_work_dir({}, is_root=True) == Path("/var/lib/mesos-actor")
    for variable, expected in (("/s", Path("/s")), ("s", Path.home() / ".local/state")):
        assert default_work_dir({"XDG_STATE_HOME": variable}, is_root=False).is_relative_to(expected / "mesos-actor")


@pytest.mark.parametrize(
    "other",
    [SERVER, Location(system="a", network=("card",)), Location(system="b", network=("wifi",))],
    ids=["another machine", "a clone of its disk", "a container on it"],
)
def test_hosts_get_their_own_directories_and_keep_them_under_new_names(base: Path, other: Location) -> None:
    assert start_on("first", LAPTOP) == base / "by-host/first"
    assert start_on("second", other) == base / "by-host/second"

    assert start_on("third", other) == base / "by-host/second"
    assert start_on("fourth", LAPTOP) == base / "by-host/first"


def test_a_host_that_is_installed_anew_keeps_its_directory() -> None:
    assert start_on("node", SERVER) == start_on("node", Location(system="c"))


def test_the_former_name_of_another_host_does_not_lead_to_its_directory(base: Path) -> None:
    start_on("old", LAPTOP)
    start_on("new", LAPTOP)

    assert start_on("old", SERVER) == base / "by-host/old.2"


def test_the_directory_of_an_old_release_stays_with_its_host(base: Path) -> None:
    (base / "registry").mkdir(parents=True)

    assert start_on("first", LAPTOP) == base
    assert start_on("second", SERVER) == base / "by-host/second"
    assert start_on("renamed", LAPTOP) == base


@pytest.mark.parametrize("roles", [("master", "agent"), ("agent", "master")])
def test_two_hosts_that_shared_the_directory_of_an_old_release_keep_it(base: Path, roles: tuple[str, str]) -> None:
    for role in roles:
        (base / role).mkdir(parents=True)

    for _ in range(2):
        assert start_on("first", LAPTOP, roles[0]) == base
        assert start_on("second", SERVER, roles[1]) == base
    for name in ("third", "renamed"):
        assert start_on(name, Location(system="c"), "agent") == base / "by-host/third"


def test_a_damaged_record_is_written_anew() -> None:
    work_dir = start_on("first", LAPTOP)
    (work_dir / HOST_FILE).write_text("")

    assert start_on("first", LAPTOP) == start_on("renamed", LAPTOP) == work_dir
