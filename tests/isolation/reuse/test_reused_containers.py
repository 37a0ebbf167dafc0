"""Tasks in reused containers, by a real launcher."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from mesos_actor.isolation.confinement.syscalls import SYS_KEYCTL
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.pipeline.fetch import Sources
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.isolation.privacy import plan
from mesos_actor.isolation.reuse.pool import PRICE
from mesos_actor.isolation.reuse.terms import RUNNER_NAME
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    KillContainer,
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.benches import orphans_end_is_told, wait_for_end
from tests.isolation.privacy.privacy_bench import Bench

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not can_hide(), reason="needs root and mount namespaces")
of_a_team = pytest.mark.parametrize("job", ["nobody"], indirect=True)
of_a_client = pytest.mark.parametrize("job", [""], indirect=True)


class Job(Bench):
    """Launches the tasks of a team with the Unix user `user`, or without one those of a client."""

    settings = ContainerSettings()
    isolators: tuple[BaseIsolator, ...] = ()
    user = ""
    framework = "f"

    def containerizer(self, path: Path, sources: Sources) -> ProcessContainerizer:
        return ProcessContainerizer(
            path, launcher_idle_s=5, isolators=self.isolators, sources=sources, settings=self.settings
        )

    def next_launch(self, *argv: str) -> LaunchContainer:
        self.serial += 1
        self.last = LaunchContainer(
            ContainerId(f"task{self.serial}"),
            FrameworkId(self.framework),
            Command(argv, user=self.user),
            Resources(),
            private=True,
            prefers_private=not self.user,
            team_name=self.user,
            secrets=(SecretValue("db", b"secret of task%d" % self.serial),),
        )
        return self.last

    def begin(self, script: str) -> ContainerId:
        self.send(self.next_launch("sh", "-c", script))
        return self.last.container_id

    def sandbox(self, container_id: str) -> Path:
        return self.work_dir / "sandboxes" / self.framework / container_id

    def run(self, script: str) -> str:
        name = self.begin(script)
        assert self.expect(ContainerExited, name).exit_status == 0, (self.sandbox(name) / "stderr").read_text()
        return (self.sandbox(name) / "stdout").read_text().replace(name, "NAME").strip()

    def parent(self) -> int:
        return int(self.run("echo $PPID"))

    def warm_up(self) -> int:
        """Return the runner that takes the next task."""
        for _ in range(3 * PRICE):
            if (parent := self.parent()) != self.launcher_pid():
                assert Path(f"/proc/{parent}/comm").read_text().strip() == RUNNER_NAME
                return parent
        raise AssertionError((self.work_dir / "launcher" / "launcher.log").read_text())

    def begin_waiting(self, script: str = "echo ready") -> tuple[ContainerId, int]:
        """Start a task that exits with 7 at SIGTERM, and return it with its pid."""
        name = self.begin(f"trap 'exit 7' TERM; {script}; while :; do sleep 0.01; done")
        self.wait_for_file(self.sandbox(name) / "stdout", "ready")
        return name, self.expect(ContainerStarted, name).pid


@pytest.fixture(params=["", "nobody"])
def job(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    monkeypatch.setattr("mesos_actor.isolation.privacy.secret_files.hiding_error", lambda _: "")
    with tempfile.TemporaryDirectory(dir="/tmp") as top:  # other users cannot enter pytest's directories
        Path(top).chmod(0o711)
        monkeypatch.setattr(plan, "_program", lambda: ())
        made = Job(Path(top))
        made.user = request.param
        yield made

        launcher = made.launcher_pid()
        made.do(made.port.close)
        made.loop.close()
        tree.kill_descendants(launcher)
        with contextlib.suppress(ProcessLookupError):
            os.kill(launcher, signal.SIGKILL)
        wait_for_end(launcher)
        shutil.rmtree((made.work_dir / "secrets").resolve())


def test_a_task_sees_and_may_do_the_same_as_in_a_new_container(job: Job) -> None:
    script = f"""exec 2>&1; pwd; umask; id; env | sort; ulimit -a; ls /proc/self/fd; stat -c '%U %a' . .. stdout
        grep -E '^(Uid|Gid|Cap|NoNew|Seccomp|SigBlk)' /proc/self/status
        grep {job.work_dir} /proc/self/mountinfo | cut -d' ' -f4-6 | sort
        ls -A .. $MESOS_ACTOR_SECRETS/..; cat $MESOS_ACTOR_SECRETS/db {job.keys}/key
        touch ../planted $MESOS_ACTOR_SECRETS/more
        for file in environ mem fd/0; do head -c0 /proc/$PPID/$file 2>/dev/null && echo opened; done; :"""
    if job.user:
        script += "; ls -A /tmp /var/tmp /dev/shm; touch /tmp/left /var/tmp/left; ls .tmp .var-tmp"
    in_new = job.run(script)
    assert "secret of NAME" in in_new and "the key" not in in_new and "opened" not in in_new

    runner = job.warm_up()
    for _ in range(2):
        shutil.rmtree(job.sandbox(job.last.container_id))
        assert job.run(script) == in_new
    assert job.parent() == runner


@of_a_team
def test_no_task_follows_one_that_has_left_a_trace(job: Job) -> None:
    mq_open = 240 if os.uname().machine == "x86_64" else 180
    for script in (
        "touch /dev/shm/left",
        "ipcmk -M 1",
        "ipcmk -Q",
        "ipcmk -S 1",
        f"perl -e 'exit(syscall({mq_open}, $name = q(left), 64, 0600, 0) < 0)'",
        f"perl -e 'exit(syscall({SYS_KEYCTL}, 8, -4, -3) < 0)'",  # links the user's keyring into the session's
        "prlimit --pid $PPID --nofile=99",
        "renice -n 19 $PPID",
        "ionice -c 3 -p $PPID",
        "chrt --idle -p 0 $PPID",
        "kill $PPID",
    ):
        runner = job.warm_up()
        job.run(script)
        assert tree.stat_of(runner) is None, script


def test_tasks_end_as_in_a_new_container(job: Job) -> None:
    runner = job.warm_up()
    assert job.expect(ContainerExited, job.begin("exit 3")).exit_status == 3
    assert job.expect(ContainerExited, job.begin("kill -PIPE $$")).signal == signal.SIGPIPE
    assert job.parent() == runner

    assert tree.stat_of(int(job.run("setsid sleep 100 & echo $!"))) is None

    job.warm_up()
    name, _ = job.begin_waiting("(setsid sh -c 'echo ready; exec sleep 100' &)")
    job.send(KillContainer(name, 100_000))
    exited = job.expect(ContainerExited, name)
    assert exited.killed and exited.exit_status == 7

    job.warm_up()
    job.send(job.next_launch("missing"))
    assert "no such program" in job.expect(ContainerFailed).text


@of_a_client
def test_a_task_is_killed_while_its_runner_is_stopped(job: Job) -> None:
    os.kill(job.warm_up(), signal.SIGSTOP)
    name = job.begin("sleep 100")
    job.until((job.sandbox(name) / "stdout").exists)
    job.send(KillContainer(name, 100_000))

    assert job.expect(ContainerExited, name).killed


@of_a_client
def test_a_new_agent_finds_a_task_that_is_still_starting(job: Job) -> None:
    os.kill(job.warm_up(), signal.SIGSTOP)
    name = job.begin("sleep 100")
    job.until((job.sandbox(name) / "stdout").exists)
    job.port = job.inner
    job.restart_agent()
    job.send(RecoverContainers((name,)))

    assert [found.container_id for found in job.expect(ContainersRecovered).containers] == [name]


@of_a_client
def test_a_task_outlives_its_runner_and_its_launcher(job: Job) -> None:
    for number in (signal.SIGKILL, signal.SIGSTOP):
        runner = job.warm_up()
        name, pid = job.begin_waiting()
        os.kill(runner, number)
        os.kill(pid, signal.SIGTERM)
        assert job.expect(ContainerExited, name).exit_status == 7

    runner = job.warm_up()
    name, pid = job.begin_waiting()
    os.kill(job.launcher_pid(), signal.SIGKILL)
    wait_for_end(runner)
    job.run("true")
    os.kill(pid, signal.SIGTERM)
    assert job.expect(ContainerExited, name).exit_status == (7 if orphans_end_is_told() else None)


@of_a_team
def test_no_task_follows_one_that_a_session_has_joined(job: Job) -> None:
    runner = job.warm_up()
    name, pid = job.begin_waiting()
    with Targets(job.work_dir, has_cgroups=False).open(job.last, pid) as target:
        os.kill(target.pid, signal.SIGTERM)

    job.expect(ContainerExited, name)
    assert tree.stat_of(runner) is None


@of_a_team
def test_other_jobs_and_users_get_other_containers(job: Job) -> None:
    job.warm_up()
    job.framework = "other"
    assert job.parent() == job.launcher_pid()

    job.framework = "f"
    job.user = "daemon"
    assert job.parent() == job.launcher_pid()


@of_a_client
def test_a_moved_key_directory_is_noticed(job: Job) -> None:
    job.warm_up()
    job.keys.parent.rename(job.keys.parent.with_name("moved"))
    job.keys.mkdir(parents=True)

    assert "restart the agent" in job.expect(ContainerFailed, job.begin("true")).text


@pytest.fixture
def switched_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Job, "settings", ContainerSettings(max_reused_containers=0))


@of_a_client
def test_reuse_can_be_switched_off(switched_off: None, job: Job) -> None:
    assert {job.parent() for _ in range(2 * PRICE)} == {job.launcher_pid()}


class BareCgroups(BaseIsolator):
    """Cgroups without controllers, which a host with cgroup v1 has too."""

    def __init__(self, top: Path) -> None:
        self._top = top

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        (self._top / launch.container_id).mkdir()
        return Contribution(fields={"cgroup": f"{self._top}/{launch.container_id}/cgroup.procs"})


@pytest.fixture
def cgroups(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    mounts = [mount.mountpoint for mount in psutil.disk_partitions(all=True) if mount.fstype == "cgroup2"]
    if not mounts or not os.access(mounts[0], os.W_OK):
        pytest.skip("needs a writable cgroup v2")
    top = Path(tempfile.mkdtemp(dir=mounts[0]))
    top.chmod(0o755)
    monkeypatch.setattr(Job, "isolators", (BareCgroups(top),))
    yield top

    for directory in (*top.glob("task*"), top):
        directory.rmdir()


def test_each_task_has_a_cgroup_of_its_own(cgroups: Path, job: Job) -> None:
    runner = job.warm_up()
    assert job.run("grep ^0:: /proc/self/cgroup").endswith(f"/{cgroups.name}/NAME")
    if job.user:
        assert job.run(f"ls {cgroups}") == "NAME"

    name, _ = job.begin_waiting()
    job.until(lambda: str(runner) not in (cgroups / name / "cgroup.procs").read_text().split())
    job.send(KillContainer(name, 0))
    assert job.expect(ContainerExited, name).signal == signal.SIGKILL

    job.warm_up()
    left = tree.stat_of(int(job.run("setsid sleep 100 & echo $!")))
    assert left is None or not left.alive
