"""The directories that a task group shares."""

from __future__ import annotations

from pathlib import Path

from mesos_actor.isolation.pipeline.volumes import make_group_volumes
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, GroupVolume
from mesos_actor.protocol.resources.bundle import Resources


def test_neither_a_name_nor_a_link_of_the_first_task_leads_the_agent_outside(tmp_path: Path) -> None:
    for name in ("first", "second", "outside"):
        (tmp_path / name).mkdir(0o700)
    (tmp_path / "first/volume-v").symlink_to("../outside")
    command = Command(("x",), group_volumes=(GroupVolume("v", "a"), GroupVolume("v/../../up", "b")))
    first = ContainerId("first")
    launch = LaunchContainer(ContainerId("second"), FrameworkId("f"), command, Resources(), group_container=first)

    make_group_volumes(launch, str(tmp_path / "second"))

    assert (tmp_path / "outside").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "second/b").resolve(strict=True).parent == tmp_path / "first"
