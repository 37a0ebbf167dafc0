"""Who gets a home, and what happens when it is too large."""

import os
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.disk.homes import Homes
from mesos_actor.isolation.disk.own_files import find_used_homes
from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.pipeline.isolator import IsolatorError, Limitation
from mesos_actor.isolation.pipeline.records import ExecContext, ExecContexts
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.disk.pretended_schedule import PretendedSchedule

LIMIT_BYTES = 100_000


class Host:
    """The containerizer around `Homes`. A container is named after its principal."""

    def __init__(self, work_dir: Path) -> None:
        self.work_dir = work_dir
        self.running: set[ContainerId] = set()
        self.restart()

    def restart(self) -> None:
        self.schedule = PretendedSchedule()
        self.homes = Homes(self.work_dir, ContainerSettings(home_max_bytes=LIMIT_BYTES), lambda: self.running)
        self.homes.start(self, self.schedule)

    def launch(self, principal: str) -> str:
        name = ContainerId(principal)
        owner = Owner("ads", os.getuid(), os.getgid(), (), "/nonexistent")
        launch = LaunchContainer(name, FrameworkId("f"), Command(("true",)), Resources(), principal=name, private=True)
        home = self.homes.provide(launch, owner)
        ExecContexts(self.work_dir).write(name, ExecContext({"HOME": home}))
        self.running.add(name)
        return home

    def survivors(self) -> list[str]:
        self.schedule.advance(15)
        return sorted(self.running)

    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        assert "home directory" in limitation.text
        self.running.remove(container_id)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        assert event == "home_full"


@pytest.mark.parametrize(
    ("path", "is_own"),
    [
        (".cache/mesos-actor/values/v", False),
        (".local/share/uv/python/bin", False),
        ("model.pt", True),
        (".ssh/key", True),
        (".local/share/notes", True),
        ("project/.cache/data", True),
    ],
)
def test_a_home_is_in_use_if_it_holds_more_than_caches(tmp_path: Path, path: str, is_own: bool) -> None:
    assert find_used_homes(tmp_path) == ()
    home = Path(Host(tmp_path).launch("ann"))
    (home / path).parent.mkdir(parents=True, exist_ok=True)
    assert find_used_homes(tmp_path) == ()

    (home / path).write_text("x")

    assert find_used_homes(tmp_path) == ((home.name,) if is_own else ())


def test_growth_beyond_the_limit_ends_the_users_tasks_also_after_a_restart(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.launch("bob")
    Path(host.launch("alice"), "large").write_bytes(os.urandom(LIMIT_BYTES + 1))
    host.restart()
    assert host.survivors() == ["bob"]

    home = host.launch("alice")
    assert host.survivors() == ["alice", "bob"]  # she may be making space
    Path(home, "more").write_bytes(os.urandom(10_000))
    assert host.survivors() == ["bob"]


def test_tasks_that_end_before_they_are_measured_cannot_go_on_filling_it(tmp_path: Path) -> None:
    host = Host(tmp_path)
    large = Path(host.launch("alice"), "large")
    large.write_bytes(os.urandom(3 * LIMIT_BYTES))
    host.running.clear()
    host.survivors()
    with pytest.raises(IsolatorError, match="ask an operator"):
        host.launch("alice")

    large.unlink()
    host.survivors()
    assert host.launch("alice") == str(large.parent)
