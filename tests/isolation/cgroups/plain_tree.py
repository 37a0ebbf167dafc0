"""A cgroup tree of plain files."""

import shutil
from pathlib import Path

import pytest

from mesos_actor.isolation.cgroups.cgroup import Cgroup
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources


def plain_tree(top: Path, monkeypatch: pytest.MonkeyPatch) -> CgroupTree:
    monkeypatch.setattr("mesos_actor.isolation.cgroups.tree._enable_controllers", lambda *_: None)
    monkeypatch.setattr(Cgroup, "destroy", lambda cgroup, _timeout_s: shutil.rmtree(cgroup.directory))
    return CgroupTree(str(top), ())


def put(cgroup: Cgroup, files: dict[str, object]) -> None:
    for name, content in files.items():
        Path(cgroup.directory, name).write_text(f"{content}\n")


def launch_of(name: str, team: str, resources: Resources, framework_id: str = "f") -> LaunchContainer:
    return LaunchContainer(ContainerId(name), FrameworkId(framework_id), Command(()), resources, team_name=team)
