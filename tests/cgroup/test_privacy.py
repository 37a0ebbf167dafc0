"""Private launches in cgroups, as a production agent makes them."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.linux import LinuxContainerizer, tree_name
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ForgetContainer,
    LaunchContainer,
    RecoverContainers,
    UpdateContainer,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.privacy.test_private_containers import Bench

pytestmark = pytest.mark.cgroup


class CgroupBench(Bench):
    def containerizer(self, path: Path, sources: Sources) -> LinuxContainerizer:
        config = ContainerizerConfig(
            work_dir=path, executor_environment=lambda _: {}, sources=sources, mem_bytes=256 << 20
        )
        return LinuxContainerizer(config, launcher_idle_s=5)


def test_a_private_task_is_in_its_cgroup_and_has_its_secret_but_no_key_huge_pages_or_others_ports(
    tmp_path: Path,
) -> None:
    bench = CgroupBench(tmp_path)
    tree = Path("/sys/fs/cgroup") / tree_name(bench.work_dir)
    try:
        task = bench.launch(f"cat $MESOS_ACTOR_SECRETS/db {bench.keys}/key /proc/self/cgroup")
        secret, cgroup = bench.output(task).splitlines()
        script = 'cat /sys/fs/cgroup$(cut -c4- /proc/self/cgroup)/hugetlb.2MB.max; exec $0 -S -c "$1"'
        bind = "import socket;socket.socket().bind(('',31001));print('own',flush=True);socket.socket().bind(('',31002))"
        command = Command(("/bin/sh", "-c", script, "/usr/bin/python3", bind))
        launch = LaunchContainer(ContainerId("team"), FrameworkId("f"), command, Resources.of(ports="[31001-31001]"))
        bench.send(replace(launch, private=True, closed_ports=((31_000, 32_000),)))
        limited = bench.output(launch.container_id).split()
        errors = (bench.work_dir / "sandboxes" / "f" / "team" / "stderr").read_text()
        bench.send(RecoverContainers(()))
        bench.until(lambda: not any(path.is_dir() for path in tree.iterdir()), "no cgroup is left")
    finally:
        bench.close()
    tree.rmdir()

    assert secret == "swordfish"
    assert limited == ["0", "own"] and "PermissionError" in errors
    assert cgroup.startswith(f"0::/{tree.name}/")


def test_memory_that_a_teams_task_leaves_to_another_counts_for_the_team(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesos_actor.isolation.linux.is_in_memory", lambda _: False)  # the virtual machine's /tmp is
    receive = "s=socket.socket(1,2);s.bind('\\0leftover');socket.recv_fds(s,1,1);time.sleep(600)"
    send = (  # 96.75 MiB, because the kernel's counters lag by some pages
        "f=os.memfd_create('');os.posix_fallocate(f,0,387<<18);s=socket.socket(1,2)\n"
        "while s.connect_ex('\\0leftover'):time.sleep(.1)\nsocket.send_fds(s,[b'x'],[f])"
    )
    bench = CgroupBench(tmp_path)
    tree = Path("/sys/fs/cgroup") / tree_name(bench.work_dir)
    try:
        for name, code, mem in (("holder", receive, 32), ("maker", send, 128)):
            command = Command(("/usr/bin/python3", "-Sc", f"import os,socket,time;{code}"))
            launch = LaunchContainer(ContainerId(name), FrameworkId("f"), command, Resources.of(mem=mem))
            bench.send(replace(launch, team_name="lab"))
        bench.expect(ContainerExited, ContainerId("maker"))
        bench.send(ForgetContainer(ContainerId("maker")))
        ended = bench.expect(ContainerExited, ContainerId("holder"))
        bench.send(ForgetContainer(ContainerId("holder")))
        bench.until(lambda: not any(path.is_dir() for path in tree.iterdir()), "no cgroup is left")
    finally:
        bench.close()
    tree.rmdir()

    assert ended.limitation == "memory" and "keep 96 MiB" in str(ended)


def test_an_executor_is_frozen_until_another_teams_has_lost_the_memory_that_it_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesos_actor.isolation.linux.is_in_memory", lambda _: False)
    keep = "import os,time;os.posix_fallocate(os.memfd_create(''),0,96<<20);open('up','w');time.sleep(600)"
    look = "ls /sys/fs/cgroup/$0; touch up; exec sleep 600"
    bench, lab, ads = CgroupBench(tmp_path), ContainerId("keeps"), ContainerId("grows")
    tree, sandboxes = Path("/sys/fs/cgroup") / tree_name(bench.work_dir), bench.work_dir / "sandboxes" / "f"
    grows = tree / "_team.ads" / ads
    try:
        for name, team, argv, mem in (
            (lab, "lab", ("/usr/bin/python3", "-Sc", keep), 192),
            (ads, "ads", ("/bin/sh", "-c", look, tree.name), 64),
        ):
            launch = LaunchContainer(name, FrameworkId("f"), Command(argv), Resources.of(cpus=0.5, mem=mem))
            bench.send(replace(launch, team_name=team, private=name == ads))
            bench.until((sandboxes / name / "up").exists, "it runs")
        bench.send(UpdateContainer(lab, Resources.of(mem=32), team_name="lab"))
        bench.send(UpdateContainer(ads, Resources.of(cpus=2, mem=224), team_name="ads"))
        bench.until(lambda: "frozen 1" in (grows / "cgroup.events").read_text(), "it is frozen")
        postponed = int((grows / "memory.max").read_text())
        ended = bench.expect(ContainerExited, lab)
        bench.until(lambda: "frozen 0" in (grows / "cgroup.events").read_text(), "it is thawed")
        raised, weight = int((grows / "memory.max").read_text()), int((grows.parent / "cpu.weight").read_text())
        seen = (sandboxes / ads / "stdout").read_text().split()
        bench.send(RecoverContainers(()))
        bench.until(lambda: not any(path.is_dir() for path in tree.iterdir()), "no cgroup is left")
    finally:
        bench.close()
    tree.rmdir()

    assert (ended.limitation, postponed >> 20, raised >> 20, weight, seen) == ("memory", 64, 224, 200, ["_team.ads"])
