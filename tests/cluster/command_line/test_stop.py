"""`mesos-actor stop` ends all that `start` has begun, however that has ended, and nothing else."""

import os
import shutil
import signal
import subprocess
import sys

from mesos_actor.runtime.local_processes import LocalProcess
from tests.cluster.real_cluster import Cluster, until


def test_stop_ends_the_tasks_after_any_end_of_start_and_the_next_start_runs_them_again(bare: Cluster) -> None:
    work = str(bare.directory / "work")

    def start() -> LocalProcess:
        bare.masters = ""
        process = bare.start("both", "--port", "0", "--work-dir", work, "--resources", "cpus:2;mem:512")
        bare.masters = bare.ready("both")["address"]
        return process

    def until_running(task_id: str) -> None:
        until(lambda: bare.rows("tasks", task_id=task_id, state="RUNNING"), f"{task_id} runs")

    def stop() -> str:
        said = bare.ok("stop", "--work-dir", work)
        until(lambda: not bare.all_processes.living(), "no process is left, not even the launcher")
        return said

    both = start()
    bare.batch("long", shell="exec sleep 86411", max_agent_losses=1)  # without retries
    until_running("t.0")
    both.signal(signal.SIGINT)
    assert "1 task keeps running" in both.ended().out and both.out().endswith(f"mesos-actor stop --work-dir {work}\n")
    shutil.copytree(work, copy := bare.directory / "copy", ignore=shutil.ignore_patterns("*.sock"))
    assert "is a copy" in bare.cli("stop", "--work-dir", str(copy)).err and bare.pids_with("sleep 86411")
    assert stop().startswith("ended 1 task: t.0\n")

    both = start()
    until_running("t.0.1")
    both.kill()
    assert stop().startswith("ended 1 task: t.0.1\n")

    both = start()
    until_running("t.0.2")
    assert stop().startswith(f"stopped a one-host cluster (process {both.pid})\nended 1 task: t.0.2\n")
    assert both.ended().status == 0
    assert stop().startswith("nothing runs in ")


def test_a_task_gets_its_own_signal_and_grace_and_the_leader_is_told(cluster: Cluster) -> None:
    notes = cluster.directory / "notes"
    script = f"trap 'sleep 0.5; echo saved >>{notes}; exit 1' USR2; echo started >>{notes}; sleep 86412 & wait"
    program = f"exec sh {cluster.write_file('train.sh', script)}"
    job = cluster.batch("train", shell=program, stop_signal="USR2", kill_grace="1m", max_agent_losses=1)
    until(notes.exists, "the task runs")

    assert "ended 1 task: t.0\n" in cluster.ok("stop", "--work-dir", str(cluster.directory / "h1"), "--as", "agent")

    assert notes.read_text().split() == ["started", "saved"]
    until(lambda: cluster.rows("tasks", task_id="t.0", state="KILLED"), "the leader knows of the end")
    assert "its host was stopped" in cluster.ok("events")
    assert not cluster.framework(job).get("outcome")


def test_a_task_gets_its_signal_although_the_agent_is_killed_during_the_stop(bare: Cluster) -> None:
    work = str(bare.directory / "work")
    both = bare.start("both", "--port", "0", "--work-dir", work, "--resources", "cpus:2;mem:512")
    bare.masters = bare.ready("both")["address"]
    notes = bare.directory / "notes"
    script = f"trap 'echo saved >>{notes}; exit 0' TERM; echo started >>{notes}; sleep 86413 & wait"
    program = f"exec sh {bare.write_file('serve.sh', script)}"
    bare.ok("apply", str(bare.write_file("web.toml", f'name = "web"\nshell = "{program}"\nshutdown_delay = "60s"\n')))
    until(lambda: notes.exists() and bare.rows("tasks", state="RUNNING"), "the instance runs")

    stop = bare.spawn_cli("stop", "--work-dir", work)
    until(lambda: bare.rows("tasks", state="KILLING"), "the instance waits for its shutdown delay")
    both.kill()

    assert stop.ended().status == 0
    assert notes.read_text().split() == ["started", "saved"]


def test_stop_on_one_host_leaves_the_others(cluster: Cluster) -> None:
    said = cluster.ok("stop", "--work-dir", str(cluster.directory / "h1"))
    assert said.startswith(f"stopped an agent (process {cluster.agent.pid})\nother hosts keep running")
    assert cluster.master.is_alive()

    config = cluster.write_file("master.toml", f'work_dir = "{cluster.directory / "master"}"')
    assert cluster.ok("stop", "--config", config, "--as", "agent").startswith("nothing runs in ")
    assert cluster.ok("stop", "--config", config).startswith(f"stopped a master (process {cluster.master.pid})")


def test_a_pid_in_a_stale_lock_file_gets_no_signal(bare: Cluster) -> None:
    lock = bare.directory / "work" / "master" / "registry" / "lock"
    lock.parent.mkdir(parents=True, mode=0o700)
    lock.touch()
    looks_like_one = [sys.executable, "-S", "-c", "import os; os.read(0, 1)", "mesos_actor.apps.daemon"]
    with (
        lock.open() as opened,
        subprocess.Popen(looks_like_one, stdin=subprocess.PIPE, pass_fds=[opened.fileno()]) as other,
    ):
        for pid in (other.pid, os.getpid(), 0, -1):
            lock.write_text(f"{pid}\n")
            assert bare.ok("stop", "--work-dir", str(bare.directory / "work")).startswith("nothing runs in ")
        assert other.poll() is None
