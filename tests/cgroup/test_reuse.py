"""Tasks in reused containers, with real limits."""

import os
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.cgroups.cgroup import Cgroup
from mesos_actor.isolation.cgroups.tree import make_tree
from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.linux import LinuxContainerizer, tree_name
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerUsage,
    KillContainer,
    MeasureContainers,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import TaskLimits
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import FRAMEWORK, wait_for_end
from tests.isolation.exec_sessions.port_bench import DESCRIBE, RunningTask
from tests.isolation.reuse.reuse_bench import Job, control_launcher

pytestmark = pytest.mark.cgroup


class LimitedJob(Job):
    resources = Resources.of(cpus=1, mem=32, disk=1)

    def containerizer(self, path: Path, sources: Sources) -> LinuxContainerizer:
        settings = ContainerSettings(disk_watch_interval_ms=200)
        config = ContainerizerConfig(
            work_dir=path, executor_environment=lambda _: {}, sources=sources, settings=settings
        )
        return LinuxContainerizer(config, launcher_idle_s=5)


@pytest.fixture
def job(monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    control_launcher(monkeypatch, price=0)
    with tempfile.TemporaryDirectory(dir="/run", ignore_cleanup_errors=True) as top:
        Path(top).chmod(0o711)
        made = LimitedJob(Path(top))
        yield made
        made.end()
        Cgroup("", make_tree(name=tree_name(made.work_dir)).directory).destroy()


def test_each_task_has_its_own_limits_and_usage(job: Job) -> None:
    for kind, folder in (("team", "/tmp"), ("client-image", ".")):
        job.become(kind)
        job.warm_up()
        assert job.run("cat /sys/fs/cgroup/memory.max") == str(32 << 20)
        hungry = job.begin("dd if=/dev/zero of=/dev/null bs=64M count=1")
        assert job.expect(ContainerExited, hungry).limitation == "memory"

        job.warm_up()
        writer = job.begin(f"dd if=/dev/zero of={folder}/large bs=1M count=2; exec sleep 1000")
        assert job.expect(ContainerExited, writer).limitation == "disk"

        job.warm_up()
        name, _ = job.begin_waiting()
        job.send(MeasureContainers((name,)))
        (usage,) = job.expect(ContainerUsage).usages
        assert 0 < usage.rss_bytes < usage.memory_limit_bytes == 32 << 20
        job.send(KillContainer(name, 100_000))
        exited = job.expect(ContainerExited, name)
        assert exited.killed and exited.exit_status == 7 and not exited.limitation

    job.become("team")
    job.send(replace(job.next_launch("true"), limits=TaskLimits(pids=1)))  # too few for a runner, or any helper
    assert job.expect(ContainerExited, job.last.container_id).exit_status == 0


@pytest.fixture
def _protected_agent() -> Iterator[None]:
    """Give this process the OOMScoreAdjust of the agent's systemd unit."""
    score = Path("/proc/self/oom_score_adj")
    before = score.read_text()
    score.write_text("-500")
    yield
    score.write_text(before)


@pytest.mark.thorough
@pytest.mark.usefixtures("_protected_agent")
def test_no_reused_container_or_session_inherits_the_protection_from_the_oom_killer(job: Job) -> None:
    # Nor may a task without privileges take the protection back.
    script = "echo -500 2>/dev/null >/proc/self/oom_score_adj; cat /proc/self/oom_score_adj"
    job.become("team")
    assert job.run(script) == "0"
    assert Path(f"/proc/{job.launcher_pid()}/oom_score_adj").read_text() == "-500\n"

    job.framework = FRAMEWORK
    job.resources = Resources.of(cpus=1, mem=64)
    runner = job.warm_up()
    command = replace(job.command, argv=(f"echo score $({script}); exec sleep 1000",), shell=True)
    task = RunningTask(job, command, "score", has_cgroups=True, secrets=job.last.secrets, **job.rights)
    assert task.pid in (runner, *tree.children_of(runner))
    assert task.output.strip() == "score 0"
    assert task.run(script) == ("0\n", 0)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["team", "client-image"])
def test_a_task_is_entered_and_stopped_after_its_launcher_and_agent_have_died(job: Job, kind: str) -> None:
    job.become(kind)
    job.framework = FRAMEWORK
    job.resources = Resources.of(cpus=1, mem=64)
    runner = job.warm_up()
    command = replace(job.command, argv=(f"{DESCRIBE}; exec sleep 1000",), shell=True)
    task = RunningTask(job, command, "described", has_cgroups=True, secrets=job.last.secrets, **job.rights)
    assert task.pid in (runner, *tree.children_of(runner))

    launcher = job.launcher_pid()
    os.kill(launcher, signal.SIGKILL)
    wait_for_end(launcher)
    assert task.run(DESCRIBE) == (task.output, 0)

    job.port = job.inner
    job.restart_agent()
    job.send(RecoverContainers((task.name,)))
    assert [found.running for found in job.expect(ContainersRecovered).containers] == [True]
    job.send(KillContainer(task.name, 100_000))
    assert job.expect(ContainerExited, task.name).killed
