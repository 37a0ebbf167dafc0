"""A task with an image can have the host's /sys, and must not see other containers' cgroups there."""

from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.isolator import Contribution
from mesos_actor.isolation.privacy.plan import with_privacy
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from mesos_actor.protocol.resources.bundle import Resources


@pytest.mark.parametrize("own", ["c", "_team.lab/c"])
def test_the_whole_tree_is_masked(tmp_path: Path, own: str) -> None:
    command = Command(("true",), container=ContainerSpec("some"))
    launch = LaunchContainer(ContainerId("c"), FrameworkId("f"), command, Resources(), private=True, team_name="lab")
    added = Contribution(cgroup=f"/sys/fs/cgroup/tree/{own}/cgroup.procs")

    confine = with_privacy(added, launch, str(tmp_path), tmp_path, ()).confine

    assert confine["masked"] == ["/sys/fs/cgroup/tree"]
