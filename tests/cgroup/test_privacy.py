"""Private launches in cgroups, as a production agent makes them."""

import shutil
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.linux import LinuxContainerizer, tree_name
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.checkpoint_launches import ADD_STEP, check_attempts_share_the_folder
from tests.isolation.privacy.colleagues import check_colleagues_are_apart
from tests.isolation.privacy.privacy_bench import Bench

pytestmark = pytest.mark.cgroup


class CgroupBench(Bench):
    def containerizer(self, path: Path, sources: Sources) -> LinuxContainerizer:
        config = ContainerizerConfig(work_dir=path, executor_environment=lambda _: {}, sources=sources)
        return LinuxContainerizer(config, launcher_idle_s=5)


def test_a_private_task_is_in_its_cgroup_and_has_its_secret_but_no_key_huge_pages_or_others_ports(
    tmp_path: Path,
) -> None:
    bench = CgroupBench(tmp_path)
    tree = Path("/sys/fs/cgroup") / tree_name(bench.work_dir)
    try:
        task = bench.launch(f"cat $MESOS_ACTOR_SECRETS/db {bench.keys}/key /proc/self/cgroup")
        secret, cgroup = bench.output(task).splitlines()
        script = 'cat /sys/fs/cgroup/hugetlb.2MB.max; exec $0 -S -c "$1"'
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
    assert cgroup == "0::/"


def test_a_task_finds_nothing_of_a_colleagues_task() -> None:
    with tempfile.TemporaryDirectory(dir="/run") as top:  # other users cannot enter pytest's directories
        Path(top).chmod(0o711)
        bench = CgroupBench(Path(top))
        tree = Path("/sys/fs/cgroup") / tree_name(bench.work_dir)
        try:
            check_colleagues_are_apart(bench, has_cgroups=True)
            bench.send(RecoverContainers(()))
            bench.until(lambda: not any(path.is_dir() for path in tree.iterdir()), "no cgroup is left")
        finally:
            bench.close()
            shutil.rmtree((bench.work_dir / "secrets").resolve())
        tree.rmdir()


def test_a_private_task_goes_on_in_its_checkpoint_folder() -> None:
    with tempfile.TemporaryDirectory(dir="/run") as top:  # other users cannot enter pytest's directories
        Path(top).chmod(0o711)
        bench = CgroupBench(Path(top))
        tree = Path("/sys/fs/cgroup") / tree_name(bench.work_dir)
        try:
            check_attempts_share_the_folder(bench, Command((ADD_STEP,), shell=True, user="nobody"))
            bench.send(RecoverContainers(()))
            bench.until(lambda: not any(path.is_dir() for path in tree.iterdir()), "no cgroup is left")
        finally:
            bench.close()
        tree.rmdir()
