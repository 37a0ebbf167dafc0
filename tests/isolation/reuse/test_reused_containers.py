"""Tasks in reused containers, by a real launcher."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from msgspec.structs import replace

from mesos_actor.isolation.empty_sandboxes import remove_empty
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.cgroup_members import UNSHARE_CAPABILITY
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution
from mesos_actor.isolation.reuse.cache import PRICE
from mesos_actor.isolation.reuse.terms import MAX_REQUEST_BYTES
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    KillContainer,
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import ContainerSpec, Uri
from mesos_actor.runtime.system.syscalls import SYS_KEYCTL
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.benches import orphans_end_is_told, wait_for_end
from tests.isolation.reuse.reuse_bench import BUSYBOX, Job, control_launcher

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not BUSYBOX.exists() or not can_hide(), reason="needs root, namespaces and a static busybox"
)


def thorough(*kinds: str) -> list[object]:
    return [pytest.param(kind, marks=pytest.mark.thorough) for kind in kinds]


def of(*kinds: object) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("job", kinds, indirect=True)


@pytest.fixture
def price() -> int:
    return 0


@pytest.fixture
def folder() -> str:
    return "/tmp"


@pytest.fixture
def job(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, price: int, folder: str) -> Iterator[Job]:
    control_launcher(monkeypatch, price)
    # Other users cannot enter pytest's directories. The containerizer's cleanup may still be removing files.
    with tempfile.TemporaryDirectory(dir=folder, ignore_cleanup_errors=True) as top:
        Path(top).chmod(0o711)
        made = Job(Path(top))
        made.become(request.param)
        yield made
        made.end()


@of("client", "team", "team-image", *thorough("team-confined", "client-image"))
def test_a_task_sees_and_may_do_the_same_as_in_a_new_container(job: Job) -> None:
    script = f"""exec 2>&1; pwd; umask; id; env | sort; ulimit -a; ls /proc/self/fd; stat -c '%U %a' . .. stdout
        grep -E '^(Uid|Gid|Cap|NoNew|Seccomp|SigBlk)' /proc/self/status
        grep -E '/task[0-9]+( |/files|/[.]|/hosts)' /proc/self/mountinfo | cut -d' ' -f4-6 | sort -u
        ls -A .. $MESOS_ACTOR_SECRETS/..; cat $MESOS_ACTOR_SECRETS/db {job.keys}/key
        touch {job.sandbox("planted")} $MESOS_ACTOR_SECRETS/more
        for file in environ mem fd/0; do head -c0 /proc/$PPID/$file 2>/dev/null && echo opened; done; :"""
    if job.place == "image":
        script += "; echo again >/dev/stdout; stat -c '%n %u %a' /* /etc/* /dev/*"
    elif job.who == "team":
        script += "; ls -A /tmp /var/tmp /dev/shm; touch /tmp/left /var/tmp/left; ls .tmp .var-tmp"
    in_new = job.run(script, fresh_container=True)
    assert "secret of NAME" in in_new and "the key" not in in_new and "opened" not in in_new

    runner = job.warm_up()
    for _ in range(2):
        shutil.rmtree(job.sandbox(job.last.container_id))
        assert job.run(script) == in_new
    assert job.parent() == runner


@of("operator", "client", "team", "team-confined", "team-image")
@pytest.mark.parametrize("is_new", [False, True])
def test_processes_that_the_end_of_a_task_kills_are_named(job: Job, is_new: bool) -> None:
    job.warm_up()
    job.run("true & wait", fresh_container=is_new)
    assert not (job.sandbox(job.last.container_id) / ".warnings").exists()

    writer = "printf writer >/proc/self/comm; : >ready; while :; do :; done"
    job.run(f"({writer}) & until [ -e ready ]; do :; done", fresh_container=is_new)
    assert "were killed: writer;" in (job.sandbox(job.last.container_id) / ".warnings").read_text()


@of("operator", "client", "team", "team-confined")
def test_a_command_cannot_erase_its_output(job: Job) -> None:
    script = "echo 1; echo 2 >/dev/stdout; head -c 300000 /dev/zero | tr '\\0' x"
    runner = job.warm_up()

    for is_new in (True, False, False):
        assert job.run(script, fresh_container=is_new) == "1\n2\n" + "x" * 300_000
    assert job.parent() == runner


@of("operator", "team")
def test_a_command_writes_on_after_its_launchers_death(job: Job) -> None:
    job.warm_up()
    name, pid = job.begin_waiting()
    launcher = job.launcher_pid()
    os.kill(launcher, signal.SIGKILL)
    wait_for_end(launcher)
    job.run("true")
    os.kill(pid, signal.SIGTERM)

    job.expect(ContainerExited, name)
    job.wait_for_file(job.sandbox(name) / "stdout", "ready\nbye")


@of("operator", "team")
def test_a_commands_children_write_during_their_grace_period(job: Job) -> None:
    runner = job.warm_up()
    last_words = f"while [ -e /proc/{runner} ]; do sleep 0.01; done; echo late; exit"
    child = f"(trap '{last_words}' TERM; echo ready; while :; do sleep 0.01; done) &  :"
    name, _ = job.begin_waiting(child)
    job.send(KillContainer(name, 100_000))

    job.expect(ContainerExited, name)
    assert sorted((job.sandbox(name) / "stdout").read_text().split()) == ["bye", "late", "ready"]


@of("team", "team-image")
def test_each_task_of_a_container_has_its_own_umask(job: Job) -> None:
    runner = job.warm_up()

    assert job.run("umask", umask=0o027) == "0027"
    assert job.run("umask") == "0022"
    assert job.parent(umask=0o027) == runner


@of("team")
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


@of("team-image")
def test_no_task_finds_what_another_has_left_in_the_image(job: Job) -> None:
    describe = "stat -c '%n %a' / /* /bin/* /etc/* /dev/*; ls /dev/shm; cat /etc/hosts; ps -o comm; :"
    at_first = job.run(describe)
    for script in (
        ">/left",
        ">/etc/left",
        "rm /bin/busybox",
        "chmod 700 /",
        ">/dev/left",
        ">/dev/shm/left",
        "sleep 99 &",
        "echo left >>/etc/hosts",
    ):
        job.run(script)
        assert job.run(describe) == at_first, script

    job.command = replace(job.command, container=ContainerSpec(job.command.image, read_only_root=True))
    waiter = job.warm_up()
    job.run("! touch /left")
    assert job.parent() == waiter

    job.let_time_pass()
    job.until(lambda: not any((job.work_dir / "launcher/parked").iterdir()), "no layer is left")


@of("team")
@pytest.mark.parametrize("folder", ["/run"])  # below /tmp, the way to the sandbox is made in the task's /tmp
def test_a_sandbox_is_empty_unless_its_tmp_holds_files(job: Job) -> None:
    runner = job.warm_up()
    for script, stays in (("true", False), ("touch /var/tmp/left", True)):
        job.run(script)
        sandbox = job.sandbox(job.last.container_id)
        assert remove_empty([str(sandbox)]) == []
        assert sandbox.exists() == stays
    assert job.parent() == runner


@of("team")
def test_the_hosts_tmp_shows_neither_between_tasks_nor_afterwards(job: Job) -> None:
    runner = job.warm_up()
    with closed_after(os.open(f"/proc/{runner}/root", os.O_PATH)) as root:
        job.until(lambda: "/.tmp " not in Path(f"/proc/{runner}/mountinfo").read_text())
        assert not os.access(f".{job.keys}", os.F_OK, dir_fd=root)

        job.let_time_pass()
        launcher = job.launcher_pid()
        job.until(lambda: not tree.children_of(launcher))
        assert not os.access(f".{job.keys}", os.F_OK, dir_fd=root)


@of("team", "team-image", *thorough("operator"))
def test_tasks_end_as_in_a_new_container(job: Job) -> None:
    runner = job.warm_up()
    assert job.expect(ContainerExited, job.begin("exit 3")).exit_status == 3
    assert job.expect(ContainerExited, job.begin("kill -PIPE $$")).signal == signal.SIGPIPE
    assert job.parent() == runner

    name = job.begin("setsid sleep 100 & seq 50000; exit 4")
    assert job.expect(ContainerExited, name).exit_status == 4
    assert (job.sandbox(name) / "stdout").read_text().endswith("\n50000\n")
    assert not tree.marked({name})

    for stop_signal, script in ((None, "(setsid sh -c 'echo ready; exec sleep 100' &)"), ("TERM", "echo ready")):
        job.warm_up()
        name, _ = job.begin_waiting(script, stop_signal=stop_signal)
        job.send(KillContainer(name, 100_000))
        exited = job.expect(ContainerExited, name)
        assert exited.killed and exited.exit_status == 7

    job.warm_up()
    job.send(job.next_launch("missing"))
    assert "no such program" in job.expect(ContainerFailed).text


@of("client")
def test_a_task_is_killed_while_its_runner_is_stopped(job: Job) -> None:
    job.stop_idle_runner()
    name = job.begin("sleep 100")
    job.until((job.sandbox(name) / "stdout").exists)
    job.send(KillContainer(name, 100_000))

    assert job.expect(ContainerExited, name).killed


@of("client")
def test_a_new_agent_finds_a_task_that_is_still_starting(job: Job) -> None:
    job.stop_idle_runner()
    name = job.begin("sleep 100")
    job.until((job.sandbox(name) / "stdout").exists)
    # Once the launcher has run another task, it has set the first task's deadline, which the clock must jump over.
    job.run("true", fresh_container=True)
    launcher = job.launcher_pid()
    job.port = job.inner
    job.restart_agent()
    job.send(RecoverContainers((name,)))
    os.kill(launcher, signal.SIGUSR1)  # see `let_time_pass`

    assert [found.container_id for found in job.expect(ContainersRecovered).containers] == [name]


@of("client")
def test_a_task_outlives_its_runner(job: Job) -> None:
    for number in (signal.SIGKILL, signal.SIGSTOP):
        runner = job.warm_up()
        name, pid = job.begin_waiting()
        os.kill(runner, number)
        job.let_time_pass()
        os.kill(pid, signal.SIGTERM)
        assert job.expect(ContainerExited, name).exit_status == 7
        assert (job.sandbox(name) / "stdout").read_text() == "ready\nbye\n"


@of("client", "team-image")
def test_a_task_outlives_its_launcher(job: Job) -> None:
    job.warm_up()
    name, pid = job.begin_waiting()
    launcher = job.launcher_pid()
    os.kill(launcher, signal.SIGKILL)
    wait_for_end(launcher)
    job.run("true")
    os.kill(pid, signal.SIGTERM)
    assert job.expect(ContainerExited, name).exit_status == (7 if orphans_end_is_told() else None)
    assert (job.sandbox(name) / "stdout").read_text() == "ready\nbye\n"


@of("team", "team-image")
def test_no_task_follows_one_that_a_session_has_joined(job: Job) -> None:
    runner = job.warm_up()
    name, pid = job.begin_waiting()
    with Targets(job.work_dir, has_cgroups=False).open(job.last, pid) as target:
        os.kill(target.pid, signal.SIGTERM)

    job.expect(ContainerExited, name)
    assert tree.stat_of(runner) is None


@of("team")
@pytest.mark.parametrize("price", [PRICE])
def test_only_a_job_with_short_tasks_reuses_and_only_its_own_containers(job: Job) -> None:
    assert {job.parent() for _ in range(PRICE)} == {job.launcher_pid()}
    job.warm_up()
    assert job.parent(fresh_container=True) == job.launcher_pid()

    job.framework = "other"
    assert job.parent() == job.launcher_pid()

    job.framework = "f"
    assert job.parent(user="daemon") == job.launcher_pid()


@of("client")
def test_a_launch_that_is_too_large_for_a_request_gets_a_new_container(job: Job) -> None:
    runner = job.warm_up()

    assert job.parent(env={"LARGE": "x" * MAX_REQUEST_BYTES}) == job.launcher_pid()
    assert job.parent() == runner


@of("client")
def test_a_task_that_makes_the_runner_its_tracer_ends_and_the_runner_goes_on(job: Job) -> None:
    ptrace = 101 if os.uname().machine == "x86_64" else 117
    runner = job.warm_up()
    name = job.begin(f"exec perl -e 'syscall({ptrace}, 0, 0, 0, 0); kill WINCH => $$; kill KILL => $$'")

    assert job.expect(ContainerExited, name).signal == signal.SIGKILL
    assert job.parent() == runner


@of("client")
def test_a_moved_key_directory_is_noticed(job: Job) -> None:
    job.warm_up()
    job.keys.parent.rename(job.keys.parent.with_name("moved"))
    job.keys.mkdir(parents=True)

    assert "restart the agent" in job.expect(ContainerFailed, job.begin("true")).text


@pytest.fixture
def switched_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Job, "settings", ContainerSettings(max_reused_containers=0))


@of("client")
def test_reuse_can_be_switched_off(switched_off: None, job: Job) -> None:
    assert job.parent() == job.launcher_pid()


class BareCgroups(BaseIsolator):
    """Cgroups without controllers, which a host with cgroup v1 has too."""

    def __init__(self, top: Path) -> None:
        self._top = top

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        (self._top / launch.container_id).mkdir()
        return Contribution(cgroup=f"{self._top}/{launch.container_id}/cgroup.procs")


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


@of("operator", "team")
def test_each_task_has_a_cgroup_of_its_own(cgroups: Path, job: Job) -> None:
    runner = job.warm_up()
    if job.who == "operator":
        assert job.run("grep ^0:: /proc/self/cgroup").endswith(f"/{cgroups.name}/NAME")

    name, _ = job.begin_waiting()
    job.until(lambda: str(runner) not in (cgroups / name / "cgroup.procs").read_text().split())
    job.send(KillContainer(name, 0))
    assert job.expect(ContainerExited, name).signal == signal.SIGKILL

    job.warm_up()
    left = tree.stat_of(int(job.run("setsid sleep 100 & echo $!")))
    assert left is None or not left.alive


@of("team", "client", "operator-confined", "team-confined", "team-image")
def test_a_task_sees_only_its_own_cgroup_and_as_the_top(cgroups: Path, job: Job) -> None:
    script = """grep -qx $$ /sys/fs/cgroup/cgroup.procs && grep ^0:: /proc/self/cgroup
        mkdir /sys/fs/cgroup/own; find /sys/fs/cgroup -type d; grep ^Cap /proc/self/status"""
    parent = job.warm_up()
    reused = job.run(script)

    assert job.parent() == parent
    assert reused.startswith("0::/\n/sys/fs/cgroup\nCap")
    assert reused == job.run(script, fresh_container=True)
    assert job.run(script, user="").startswith("0::/\n/sys/fs/cgroup\nCap"), "nor may root change it"
    assert not any(int(line.split()[1], 16) & UNSHARE_CAPABILITY for line in reused.splitlines()[2:])


@of("team", "team-confined")
def test_a_provided_home_is_the_accounts_home(job: Job) -> None:
    parent = job.warm_up()
    for is_fresh in (False, True):
        of_account, home = job.run("getent passwd $(id -u) | cut -d: -f6; echo ~", fresh_container=is_fresh).split()
        assert of_account == home and home.startswith(f"{job.work_dir}/homes/")
    assert job.parent() == parent


@of("client-image")
def test_a_sent_file_is_open_to_the_images_user_and_closed_to_that_id_on_the_host(job: Job) -> None:
    waiters = set()
    for is_fresh in (False, False, True):
        sent = (Uri("app.conf", data=b"sent"),)
        assert job.run("su app -c 'cat $MESOS_SANDBOX/app.conf'", uris=sent, fresh_container=is_fresh) == "sent"
        waiters.add(job.expect(ContainerStarted, job.last.container_id).pid)
        assert subprocess.call(["test", "-e", "app.conf"], cwd=job.sandbox(job.last.container_id), user=472) == 1

    assert len(waiters) == 2
