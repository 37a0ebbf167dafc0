"""OpenSSH's programs enter a member's job, on an agent that only a master's relay reaches."""

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.actors.agent_parts.exec_sessions import MAX_SESSIONS_PER_PRINCIPAL
from tests.cluster.members import become_member, can_have_members, invite
from tests.cluster.real_cluster import Cluster, until
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.skipif(not all(map(shutil.which, ("ssh", "rsync"))), reason="needs OpenSSH and rsync")
DATA = random.Random(0).randbytes(6 << 20)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Cluster]:
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("ssh"), cluster_keys)) as cluster:
        cluster.start_master()
        cluster.start_agent(env={"MESOS_ACTOR_BIND": "127.0.0.2", "MESOS_ACTOR_ADVERTISE": "127.0.0.3"})
        cluster.write_file("config-of-eve", cluster.cli("ssh-config", env=invite(cluster, "eve")).out)
        become_member(cluster)
        cluster.write_file("config", cluster.ok("ssh-config"))
        submit(cluster, "Dev", "--env", "COLOUR=red")
        run(cluster, "ssh", "Dev.mesos", "true")
        yield cluster


@pytest.fixture(scope="module")
def as_bob(lab: Cluster) -> dict[str, str]:
    """The variables of a colleague in the team."""
    as_alice = lab.user_env
    lab.user_env = {}
    env = invite(lab, "bob")
    lab.ok("access", "set", "@ads", "--members", "alice,bob")
    lab.user_env = as_alice
    return env


def submit(lab: Cluster, name: str, *options: str) -> None:
    lab.ok("submit", "--name", name, "--cpus", "0.1", "--mem", "64", *options, "--", "sleep", "infinity")


def line(lab: Cluster, program: str, *arguments: str) -> list[str]:
    config = str(lab.directory / "config")
    return [program, *(("-e", f"ssh -F {config}") if program == "rsync" else ("-F", config)), *arguments]


def run(lab: Cluster, *command: str, given: bytes = b"", status: int = 0) -> subprocess.CompletedProcess[bytes]:
    ended = subprocess.run(line(lab, *command), input=given, capture_output=True, timeout=PATIENCE_S, check=False)
    assert ended.returncode == status, ended.stderr
    assert b"Traceback" not in ended.stderr, ended.stderr
    return ended


def test_names_are_found_although_ssh_lowers_their_case_and_doubtful_ones_are_refused(lab: Cluster) -> None:
    assert "'%h'" in lab.ok("ssh-config")
    names = ["dev", "Dev.0"]
    if can_have_members():  # only then is there a team
        names.append("Dev.ads")
    for name in names:
        assert run(lab, "ssh", f"{name}.mesos", "echo $COLOUR").stdout == b"red\n"

    lab.batch("grouped", group="Shell", mem=64, shell="exec sleep 600")
    lab.until_task("Shell.0", "RUNNING")
    run(lab, "ssh", "Shell.0.mesos", "true")

    submit(lab, "Grouped")
    assert b"2 jobs are named 'grouped'" in run(lab, "ssh", "Grouped.mesos", "true", status=255).stderr
    lab.ok("cancel", "grouped", "Grouped")


def test_a_command_has_the_tasks_user_and_variables_and_its_own_streams_and_status(lab: Cluster) -> None:
    user = lab.ok("exec", "Dev", "--", "id", "-un")

    ended = run(lab, "ssh", "root@Dev.mesos", "echo $COLOUR $(id -un) >&2; cat; exit 7", given=DATA, status=7)

    assert ended.stderr.decode() == f"red {user}"
    assert ended.stdout == DATA
    if can_have_members():
        until(lambda: "ssh echo $COLOUR" in lab.ok("audit", "--json"), "the command is audited")


def test_a_command_ends_when_nobody_reads_its_output(lab: Cluster) -> None:
    pipeline = ("sh", "-c", '"$@" | head -1', "-", *line(lab, "ssh", "-n", "Dev.mesos", "yes 86403"))

    assert subprocess.check_output(pipeline, timeout=PATIENCE_S) == b"86403\n"
    until(lambda: not lab.pids_with("yes 86403"), "the command has ended")


def test_another_user_does_not_get_in(lab: Cluster) -> None:
    # The job is hidden from eve, so ssh cannot connect.
    ended = run(lab, "ssh", "-F", str(lab.directory / "config-of-eve"), "Dev.mesos", "echo in", status=255)

    assert ended.stdout == b""
    assert ended.stderr[:12] == b"mesos-actor:"


def test_an_instance_that_will_never_run_is_not_waited_for(lab: Cluster) -> None:
    assert b"has started no task" in run(lab, "ssh", "Dev.7.mesos", status=255).stderr


def test_a_terminal_follows_the_window(lab: Cluster) -> None:
    ours, theirs = os.openpty()
    termios.tcsetwinsize(ours, (30, 100))
    script = 'stty size; until [ "$(stty size)" = "40 120" ]; do sleep 0.05; done; read status; exit $status'
    with subprocess.Popen(line(lab, "ssh", "-t", "Dev.mesos", script), stdin=theirs, stdout=subprocess.PIPE) as ssh:
        assert ssh.stdout is not None
        first = ssh.stdout.readline()
        termios.tcsetwinsize(ours, (40, 120))
        ssh.send_signal(signal.SIGWINCH)
        os.write(ours, b"5\r")
        ssh.communicate(timeout=PATIENCE_S)
    os.close(ours)
    os.close(theirs)

    assert first == b"30 100\r\n"
    assert ssh.returncode == 5


@pytest.mark.parametrize("program", ["scp", "rsync"])
def test_files_go_there_and_back(lab: Cluster, program: str, tmp_path: Path) -> None:
    (tmp_path / "sent").write_bytes(DATA)

    run(lab, program, str(tmp_path / "sent"), f"Dev.mesos:by-{program}")
    run(lab, program, f"Dev.mesos:by-{program}", str(tmp_path / "back"))

    assert (tmp_path / "back").read_bytes() == DATA


def owner_of_connection(port: int, server_port: int) -> int:
    """Linux gives one local port to connections with different servers, so both ports are needed."""
    ports = (f"{port:04X}", f"{server_port:04X}")
    rows = (row.split() for row in Path("/proc/net/tcp").read_text().splitlines())
    return next(int(row[7]) for row in rows if (row[1][-4:], row[2][-4:]) == ports and row[3] == "01")


@pytest.mark.parametrize(("host", "count"), [("127.0.0.1", 2 * MAX_SESSIONS_PER_PRINCIPAL), ("127.0.0.9", 1)])
def test_connections_to_any_port_are_those_of_the_tasks_user(lab: Cluster, host: str, count: int) -> None:
    user_id = int(lab.ok("exec", "Dev", "--", "id", "-u"))
    path = lab.directory / host
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server((host, 0)))
        server.settimeout(PATIENCE_S)
        forward = f"{path}:{host}:{server.getsockname()[1]}"
        ssh = lab.spawn_program(
            f"to-{host}", line(lab, "ssh", "-L", forward, "Dev.mesos", "echo up; exec sleep 86401"), None
        )
        until(ssh.out, "ssh listens")
        for _ in range(count):
            near = stack.enter_context(socket.socket(socket.AF_UNIX))
            near.connect(str(path))
            far, (_, port) = server.accept()
            stack.enter_context(far)
            assert owner_of_connection(port, server.getsockname()[1]) == user_id

            near.sendall(b"question")
            near.shutdown(socket.SHUT_WR)
            assert far.recv(100, socket.MSG_WAITALL) == b"question"
            far.sendall(b"answer")
            assert near.recv(100) == b"answer"

        ssh.signal(signal.SIGKILL)
        until(lambda: not lab.pids_with("sleep 86401"), "the command has got its hangup")
        assert ssh.err() == ""


def test_a_control_master_waits_for_its_job_and_ends_with_it_as_detached_processes_do(lab: Cluster) -> None:
    submit(lab, "later", "--hold")
    control = lab.directory / "control"
    master = lab.spawn_program("ssh", line(lab, "ssh", "-MNS", str(control), "later.mesos"), None)
    until(lambda: "waiting for later" in master.err() and "held" in master.err(), "the reason")
    lab.ok("release", "later")
    until(control.exists, "the connection")

    shared = ("ssh", "-S", str(control), "-o", "ProxyCommand=false", "later.mesos")
    run(lab, *shared, "nohup sleep 86402 >/dev/null 2>&1 &")
    lab.ok("exec", "later", "--", "sh", "-c", "nohup sleep 86402 >/dev/null 2>&1 &")
    assert run(lab, *shared, given=b"echo shell").stdout == b"shell\n"
    assert len(lab.pids_with("sleep 86402")) == 2

    lab.ok("cancel", "later")
    until(lambda: not lab.pids_with("sleep 86402") and not control.exists(), "all have ended")
    assert b"is cancelled, so there is nothing to enter" in run(lab, "ssh", "later.mesos", status=255).stderr


def test_exec_and_ssh_tell_the_clusters_failures_from_the_commands(lab: Cluster) -> None:
    submit(lab, "doomed")
    for program, status in (("false", 1), ("/etc/passwd", 126), ("missing", 127)):
        run(lab, "ssh", "doomed.mesos", program, status=status)
        assert lab.cli("exec", "doomed", "--", program).status == status

    script = "trap 'exit 1' TERM; echo in; sleep 1000 & wait"
    ssh = lab.spawn_program("doomed", line(lab, "ssh", "doomed.mesos", script), None)
    by_exec = lab.spawn_cli("exec", "doomed", "--", "sh", "-c", script)
    until(lambda: ssh.out() and by_exec.out(), "both are in the task")
    lab.ok("cancel", "doomed")

    for session in (ssh, by_exec):
        ended = session.ended()
        assert ended.status == 125
        assert "cut short: the task doomed.0 was killed" in ended.err
    assert lab.cli("exec", "doomed", "--", "true").status == 125
    assert lab.cli("exec", "never-there", "--", "true").status == 125


@pytest.mark.thorough
def test_silent_sessions_hear_of_the_idle_limit_before_and_at_the_end(lab: Cluster) -> None:
    submit(lab, "forgotten", "--idle-limit", "28s")  # its seven seconds of notice include a keep-alive
    ssh = lab.spawn_program("silent", line(lab, "ssh", "forgotten.mesos", "echo in; sleep 1000"), None)
    until(ssh.out, "ssh is in the task")
    by_exec = lab.spawn_cli("exec", "forgotten", "--", "sleep", "1000")

    for session in (ssh, by_exec):
        *warnings, end = session.ended().err.splitlines()
        assert "Idle, and will be ended" in warnings[-1]
        assert "Ended at its idle limit" in end


@pytest.mark.skipif(not can_have_members(), reason="needs root, for a team")
def test_a_name_means_the_users_own_job_and_never_a_colleagues_in_its_place(
    lab: Cluster, as_bob: dict[str, str]
) -> None:
    as_alice = lab.user_env
    for name, env in (("bob", as_bob), ("alice", as_alice)):
        lab.user_env = env
        submit(lab, "common", "--env", f"WHOSE={name}")

    for address in ("common.mesos", "common.0.mesos"):
        assert run(lab, "ssh", address, "echo $WHOSE").stdout == b"alice\n"

    lab.ok("exec", "common", "--", "sh", "-c", "echo $WHOSE >>stdout")
    assert lab.ok("logs", "common") == "alice\n"

    lab.ok("cancel", "common")
    lab.cli("cancel", "common")
    assert lab.cli("exec", "common", "--", "printenv", "WHOSE", env=as_bob).out == "bob\n"
    assert b"is cancelled" in run(lab, "ssh", "common.mesos", "true", status=255).stderr


@pytest.mark.parametrize("options", [(), ("--time=10", "--signal=USR1@60")], ids=["plain", "with-node"])
def test_a_session_in_a_slurm_job_has_the_scripts_variables(lab: Cluster, options: tuple[str, ...]) -> None:
    sbatch = [sys.executable, "-m", "mesos_actor.slurm", "sbatch", "--parsable", "--mem=256", "-D/", "-o/dev/null"]
    exported = "--export=ALL,COLOUR=blue,SHAPE=round,TMUX=/elsewhere"
    submitted = lab.spawn_program("sbatch", [*sbatch, exported, *options, "--wrap=sleep 1000"], lab.user_env).ended()
    job = submitted.out.split()[-1]

    script = "echo $SLURM_JOB_ID $COLOUR $SHAPE $TMUX; yes | head -1"
    ended = run(lab, "ssh", "-o", "SetEnv=SHAPE=flat", f"{job}.mesos", script)

    assert ended.stdout.decode() == f"{job} blue flat\ny\n"
    assert b"Broken pipe" not in ended.stderr
    assert lab.ok("exec", job, "--", "srun", "printenv", "SLURM_JOB_ID", "SLURM_STEP_ID") == f"{job}\n0\n"
    assert "cannot execute 'missing'" in lab.cli("exec", job, "--", "missing").err
    lab.ok("cancel", job)


@pytest.mark.skipif(not can_have_members(), reason="needs root, for a team")
def test_a_services_name_means_the_live_one_whoever_has_applied_it(lab: Cluster, as_bob: dict[str, str]) -> None:
    lab.write_file("web.toml", 'name = "web"\ncommand = ["sleep", "1000"]\ncpus = 0.1\nmem = 32\n')
    apply = ("service", "apply", str(lab.directory / "web.toml"))
    lab.ok(*apply)
    lab.ok("service", "remove", "--wait", "web")

    number = lab.cli(*apply, env=as_bob).out.split()[0]

    assert f"web ({number})" in lab.ok("show", "web")
