"""kill -9 of an agent, of its launcher, of both: tasks run on, and how they ended is told as it was, or as unknown."""

import os
import signal
from functools import partial
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster, gate, is_alive, until
from tests.isolation.benches import orphans_end_is_told


def pid_of(cluster: Cluster, task_id: str) -> int:
    """The process id that a task wrote as its first line."""
    return int(until(lambda: cluster.ok("logs", task_id), f"{task_id} tells its process id").split()[0])


def test_an_agent_that_was_killed_comes_back_with_the_truth_and_the_output(cluster: Cluster, tmp_path: Path) -> None:
    ends = cluster.batch("ends", shell=f"echo $$; {gate(tmp_path / 'end')}; echo last words; exit 3", group="ends")
    goes = cluster.batch("goes", shell=f"echo $$; {gate(tmp_path / 'go')}; echo done", group="goes")
    for task_id in ("ends.0", "goes.0"):
        cluster.until_task(task_id, "RUNNING")
    ending, going = pid_of(cluster, "ends.0"), pid_of(cluster, "goes.0")
    (agent_id,) = [row["agent_id"] for row in cluster.rows("agents")]
    line = f"echo before; {gate(tmp_path / 'on')}; echo after; {gate(tmp_path / 'go')}; echo last; exit 9"
    run = cluster.spawn_cli("run", "--shell", "--", line)
    until(lambda: run.out() == "before\n", "the first line")
    (followed,) = {row["task_id"] for row in cluster.rows("tasks")} - {"ends.0", "goes.0"}

    cluster.agent.kill()
    until(lambda: cluster.rows("agents")[0]["state"] == "disconnected", "the master has noticed")
    (tmp_path / "end").touch()
    until(lambda: not is_alive(ending), "the task ends while no agent is there")
    cluster.start_agent()

    ended = cluster.until_task("ends.0", "FAILED")
    assert ended["message"] == "Command exited with status 3"
    assert cluster.cli("wait", ends).out == f"{ends} failed: ends.0: Command exited with status 3\n"
    assert [row["agent_id"] for row in cluster.rows("agents")] == [agent_id]
    assert is_alive(going)
    assert cluster.task("goes.0")["state"] == "RUNNING"
    assert cluster.ok("logs", "ends.0") == f"{ending}\nlast words\n"
    (tmp_path / "on").touch()
    until(lambda: run.out() == "before\nafter\n", "the output goes on while the task runs, from where the agent is now")
    (tmp_path / "go").touch()
    assert run.ended().status == 9, run.ended()
    assert run.out() == "before\nafter\nlast\n", run.ended()
    assert cluster.cli("wait", goes).status == 0
    assert cluster.ok("logs", "goes.0") == f"{going}\ndone\n"
    assert sorted(row["task_id"] for row in cluster.rows("tasks")) == sorted(["ends.0", "goes.0", followed])


def test_a_launcher_that_was_killed_is_replaced_and_its_task_adopted(cluster: Cluster, tmp_path: Path) -> None:
    framework_id = cluster.batch("kept", shell=f"echo $$; {gate(tmp_path / 'go')}; exit 5", group="kept")
    cluster.until_task("kept.0", "RUNNING")
    pid, before = pid_of(cluster, "kept.0"), cluster.all_processes.launcher_pid("h1")
    os.kill(before, signal.SIGKILL)
    until(lambda: cluster.all_processes.launcher_pid("h1") not in (0, before), "another launcher")

    ended = cluster.cli("run", "--cpus", "0.1", "--", "echo", "the agent launches again")
    assert ended.status == 0, ended
    assert ended.out == "the agent launches again\n", ended
    assert is_alive(pid)
    assert cluster.task("kept.0")["state"] == "RUNNING"
    (tmp_path / "go").touch()
    row = cluster.until_task("kept.0", "FAILED")
    is_unknown = row["reason"] == "EXIT_STATUS_UNKNOWN"
    # A first process that reaps at intervals may be in time for the task, and too late for the probe.
    assert not (is_unknown and orphans_end_is_told()), row
    message = "unknown" if is_unknown else "Command exited with status 5"
    assert message in row["message"]
    assert message in cluster.cli("wait", framework_id).out


@pytest.mark.thorough
def test_agent_and_launcher_killed_at_once(cluster: Cluster, tmp_path: Path) -> None:
    ends = cluster.batch("ends", shell=f"echo $$; {gate(tmp_path / 'end')}; exit 3", group="ends")
    goes = cluster.batch("goes", shell="echo $$; exec sleep 86406", group="goes")
    for task_id in ("ends.0", "goes.0"):
        cluster.until_task(task_id, "RUNNING")
    ending, going = pid_of(cluster, "ends.0"), pid_of(cluster, "goes.0")
    launcher = cluster.all_processes.launcher_pid("h1")
    cluster.agent.kill()  # first, or it could start a new launcher, which would see the exit
    os.kill(launcher, signal.SIGKILL)
    until(lambda: not is_alive(launcher), "the launcher has ended")
    (tmp_path / "end").touch()
    until(lambda: not is_alive(ending), "the task ends while nobody watches")
    cluster.start_agent()

    row = cluster.until_task("ends.0", "FAILED")
    assert row["reason"] == "EXIT_STATUS_UNKNOWN", row
    assert is_alive(going)
    assert cluster.task("goes.0")["state"] == "RUNNING"
    cluster.ok("kill", "--grace", "0.2", "goes.0")
    cluster.until_task("goes.0", "KILLED")
    until(lambda: not is_alive(going), "an adopted task can be killed")
    cluster.ok("cancel", goes)
    assert cluster.cli("wait", ends).status == 1


@pytest.mark.thorough
def test_tasks_outlive_an_agent_that_is_stopped_in_order_and_an_idle_launcher_does_not(
    cluster: Cluster, tmp_path: Path
) -> None:
    framework_id = cluster.batch("stays", shell=f"echo $$; {gate(tmp_path / 'go')}", group="stays")
    cluster.until_task("stays.0", "RUNNING")
    pid = pid_of(cluster, "stays.0")
    cluster.agent.signal(signal.SIGTERM)
    ended = cluster.agent.ended(10)

    assert ended.status == 0, ended
    assert is_alive(pid)
    agent = cluster.start_agent()
    assert cluster.task("stays.0")["state"] == "RUNNING"
    (tmp_path / "go").touch()
    assert cluster.cli("wait", framework_id).status == 0

    launcher = until(lambda: cluster.all_processes.launcher_pid("h1"), "there is a launcher")
    agent.signal(signal.SIGTERM)
    assert agent.ended(10).status == 0
    until(lambda: not is_alive(launcher), "nothing runs, so the launcher ends", 5)


@pytest.mark.thorough
def test_a_kill_that_was_under_way_can_be_shortened_at_the_next_agent(cluster: Cluster) -> None:
    line = "trap '' TERM; echo $$; while :; do sleep 0.1; done"
    framework_id = cluster.batch("stubborn", shell=line, group="stubborn", kill_grace="1s")
    cluster.until_task("stubborn.0", "RUNNING")
    pid = pid_of(cluster, "stubborn.0")
    cluster.ok("kill", "--grace", "600", "stubborn.0")
    cluster.until_task("stubborn.0", "KILLING")
    cluster.agent.kill()
    cluster.start_agent()

    assert is_alive(pid)
    cluster.ok("kill", "--grace", "0", "stubborn.0")
    cluster.until_task("stubborn.0", "KILLED")
    assert not is_alive(pid)
    cluster.ok("cancel", framework_id)


def test_nothing_runs_twice_when_the_agent_is_killed_in_the_middle_of_a_large_run(
    cluster: Cluster, tmp_path: Path
) -> None:
    instances = 400
    line = f"echo $MESOS_ACTOR_INDEX >> {tmp_path}/ran"
    run = cluster.spawn_cli("run", "--cpus", "0.05", "--mem", "1", "--instances", str(instances), "--shell", "--", line)
    until(lambda: (tmp_path / "ran").exists() and (tmp_path / "ran").stat().st_size > 200, "some have run")
    cluster.agent.kill()
    cluster.start_agent()
    ended = run.ended(60)

    assert ended.status == 0, ended
    assert sorted(int(n) for n in (tmp_path / "ran").read_text().split()) == list(range(instances))


def _have_run(path: Path, count: int) -> bool:
    return path.exists() and len(path.read_text().split()) >= count


@pytest.mark.thorough
def test_no_task_is_told_finished_that_never_ran_when_launchers_are_killed_in_the_middle(
    cluster: Cluster, tmp_path: Path
) -> None:
    instances = 200
    line = f"echo $MESOS_ACTOR_INDEX >> {tmp_path}/ran"
    run = cluster.spawn_cli("run", "--cpus", "0.05", "--mem", "1", "--instances", str(instances), "--shell", "--", line)
    for share in (0.1, 0.3, 0.6):
        until(partial(_have_run, tmp_path / "ran", int(share * instances)), "some have run")
        os.kill(until(lambda: cluster.all_processes.launcher_pid("h1"), "there is a launcher"), signal.SIGKILL)
    ended = run.ended(60)

    assert ended.status == 0, ended
    assert {int(n) for n in (tmp_path / "ran").read_text().split()} == set(range(instances))
