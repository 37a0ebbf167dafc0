"""A task whose output is incomplete never succeeds, whichever process copies that output, and under any launcher."""

import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from mesos_actor.protocol.messages.containers import ContainerExited
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.benches import orphans_end_is_told, wait_for_end
from tests.isolation.reuse.reuse_bench import BUSYBOX, Job, control_launcher

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not BUSYBOX.exists() or not can_hide(), reason="needs root, namespaces and a busybox"
    ),
]

DISK_BYTES = 1 << 20
STEP = "step() { touch $1.reached; until [ -e $1 ]; do sleep 0.01; done; }"


@pytest.fixture
def job(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    """A job whose sandboxes are on a small disk of their own."""
    control_launcher(monkeypatch, price=0)
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as top:
        Path(top).chmod(0o711)
        made = Job(Path(top))
        made.become(request.param)
        disk = made.work_dir / "sandboxes"
        disk.mkdir(exist_ok=True)
        options = f"size={DISK_BYTES},mode={disk.stat().st_mode & 0o777:o}"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", disk], check=True)
        try:
            yield made
            made.end()
        finally:
            subprocess.run(["umount", "--lazy", disk], check=True)


class Task:
    """A task whose script waits at each `step NAME` until the test lets it pass."""

    def __init__(self, job: Job, script: str, is_reused: bool = False) -> None:
        if is_reused:
            job.warm_up()
        self.job = job
        self.name = job.begin(f"{STEP}; {script}", fresh_container=not is_reused)
        self.sandbox = job.sandbox(self.name)

    def reach(self, step: str) -> None:
        self.job.until((self.sandbox / f"{step}.reached").exists)

    def go_on(self, step: str) -> None:
        (self.sandbox / step).touch()

    def copier(self) -> psutil.Process:
        """The process that has the file of the task's standard output."""
        stdout = str(self.sandbox / "stdout")
        children = psutil.Process(self.job.launcher_pid()).children()
        holders = [child for child in children if stdout in (file.path for file in child.open_files())]
        (found,) = [holder for holder in holders if holder.name() != "mesos-keeper"]
        return found

    def exit(self) -> ContainerExited:
        return self.job.expect(ContainerExited, self.name)


def kill_launcher(job: Job) -> None:
    launcher = job.launcher_pid()
    os.kill(launcher, signal.SIGKILL)
    wait_for_end(launcher)


def replace_launcher(job: Job) -> None:
    kill_launcher(job)
    job.run("true", fresh_container=True)


@pytest.mark.parametrize("job", ["client", "team-image"], indirect=True)
@pytest.mark.parametrize("is_reused", [False, True], ids=["new", "reused"])
@pytest.mark.parametrize("event", ["", "the launcher is replaced", "a process is left"])
def test_a_task_that_meets_a_full_disk_for_a_moment_does_not_succeed(job: Job, is_reused: bool, event: str) -> None:
    last = "sleep 100 &" if event == "a process is left" else "true"
    task = Task(job, f"step first; head -c {2 * DISK_BYTES} /dev/zero; step last; echo end; {last}", is_reused)
    task.reach("first")
    if event == "the launcher is replaced":
        replace_launcher(job)

    task.go_on("first")
    task.reach("last")
    os.truncate(task.sandbox / "stdout", 0)
    task.go_on("last")

    exited = task.exit()
    assert exited.exit_status is None
    assert "some of its output is lost: No space left on device" in exited.text


@pytest.mark.parametrize("job", ["client"], indirect=True)
@pytest.mark.parametrize(
    ("is_reused", "when"),
    [(False, "first launcher"), (False, "no launcher"), (False, "later launcher"), (True, "later launcher")],
)
def test_a_service_does_not_run_on_without_its_log(job: Job, is_reused: bool, when: str) -> None:
    task = Task(job, "trap '' PIPE; touch first.reached; while :; do echo line; sleep 0.05; done", is_reused)
    task.reach("first")
    copier = task.copier()

    if when == "no launcher":  # the agent starts the next one only while the test waits for it
        kill_launcher(job)
    elif when == "later launcher":
        replace_launcher(job)
    copier.kill()
    wait_for_end(copier.pid)

    exited = task.exit()
    assert exited.exit_status is None
    assert exited.signal is None
    assert "some of its output is lost" in exited.text


@pytest.mark.parametrize("job", ["client"], indirect=True)
def test_a_task_that_ends_just_after_its_copier_does_not_succeed_under_a_later_launcher(job: Job) -> None:
    task = Task(job, "trap '' PIPE; step first; echo lost; true")
    task.reach("first")
    copier = task.copier()
    replace_launcher(job)

    copier.kill()
    wait_for_end(copier.pid)
    task.go_on("first")

    assert task.exit().exit_status is None


@pytest.mark.parametrize("job", ["client"], indirect=True)
@pytest.mark.parametrize("closes_under", ["first launcher", "later launcher", "no launcher"])
def test_a_task_may_close_its_streams(job: Job, closes_under: str) -> None:
    if not orphans_end_is_told():
        pytest.skip("a later launcher learns no exit status on this host")
    task = Task(job, "echo all; step first; exec >/dev/null 2>&1; step last; sleep 1.5")
    task.reach("first")
    copier = task.copier()

    if closes_under == "later launcher":
        replace_launcher(job)
    elif closes_under == "no launcher":  # then nobody gets the relay's exit status, as on an older kernel
        kill_launcher(job)
    task.go_on("first")
    wait_for_end(copier.pid)
    if closes_under == "no launcher":
        job.run("true", fresh_container=True)
    elif closes_under == "first launcher":
        job.run("true", fresh_container=True)  # the launcher has seen that end by then
        replace_launcher(job)
    task.go_on("last")

    assert task.exit().exit_status == 0
    assert (task.sandbox / "stdout").read_text() == "all\n"
