"""The commands of docs/work/ssh.md, typed on a member's laptop that reaches only the master."""

import re
import shutil
import time
from pathlib import Path

import pytest

from tests.cluster.members import UNIX_USER, can_have_members
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until, why_impossible

PAGE = Path(__file__).parents[3] / "docs" / "work" / "ssh.md"
AGENT = ("start", "--as", "agent", "--work-dir", "work", "--isolation", "process")
TRAINING = """
import itertools, time
for step in itertools.count():
    print(step)
    time.sleep(0.1)
"""
# ssh finds its configuration by the user database, and not by $HOME.
PRELUDE = """
cd ~/project
ssh() { command ssh -F ~/.ssh/config "$@"; }
scp() { command scp -F ~/.ssh/config "$@"; }
export RSYNC_RSH="ssh -F $HOME/.ssh/config"
"""


def type_line(laptop: Host, line: str) -> str:
    return laptop.run("bash", "-ec", PRELUDE + line)


def follow(laptop: Host, text: str) -> None:
    steps = re.findall(r"^\$ (.*)\n((?:[^$`\n].*\n)*)", text, re.MULTILINE)
    assert steps
    for line, shown in steps:
        assert shown in type_line(laptop, line)


def start_agent(host: Host) -> None:
    script = 'echo $$ >agent.pid; exec "$@" --resources "cpus:2;mem:2GiB;gpus:1"'
    host.spawn("sh", "-c", script, "-", *MESOS_ACTOR, *AGENT)


def runs(host: Host, command: str) -> bool:
    return host.attempt("pgrep", "-fx", command).returncode == 0


@pytest.mark.parametrize("away_s", [0, pytest.param(120, marks=pytest.mark.thorough)])
def test_the_training_outlasts_the_laptops_network_and_the_agent(away_s: int, cluster_keys: Path) -> None:
    if why := why_impossible():
        pytest.skip(why)
    if not can_have_members():
        pytest.skip("needs root, and a Python that other users can run")
    if not all(map(shutil.which, ("ssh", "rsync", "tmux", "git", "pgrep"))):
        pytest.skip("needs OpenSSH, rsync, tmux, git and pgrep")
    morning, afternoon = PAGE.read_text().split("## Lose the network")

    with Network() as network:
        master = network.add("master", 1)
        gpu = network.add("gpu", 2)
        laptop = network.add("laptop", 3, behind_nat=True)
        gpu.cut_from(laptop)
        network.variables = {"MESOS_ACTOR_KEY_DIR": f"{master.home}/keys", "MESOS_ACTOR_MASTERS": f"{master.ip}:5050"}
        for host in (master, gpu):
            shutil.copytree(cluster_keys, host.disk / "keys")
        master.spawn(*MESOS_ACTOR, "start", "--as", "master", "--work-dir", "work", "--initialize")
        start_agent(gpu)
        wait_until(lambda: "agent_registered" in master.log.read_text(), "the agent has joined")
        laptop.cli(*master.cli("invite", "user", "alice").split()[1:])
        master.cli("access", "set", "@lab", "--members", "alice", "--roles", "lab", "--users", UNIX_USER)
        laptop.run("git", "init", "project")
        laptop.write("project/train.py", TRAINING)

        follow(laptop, morning)
        laptop.spawn("bash", "-c", PRELUDE + "ssh -tt dev.mesos sleep 999; echo ssh has ended with $?")
        wait_until(lambda: runs(gpu, "sleep 999"), "a session is open")

        laptop.cut_from()
        if away_s:
            time.sleep(away_s)
            assert not runs(gpu, "sleep 999")
        gpu.run("sh", "-c", "kill -9 $(cat agent.pid)")
        wait_until(lambda: not runs(gpu, "sleep 999"), "the open session has got its hangup")
        start_agent(gpu)
        laptop.heal()
        wait_until(lambda: "ssh has ended with" in laptop.log.read_text(), "ssh does not hang")
        assert "ssh has ended with 125" in laptop.log.read_text()

        last_step = type_line(laptop, "ssh dev.mesos tail -1 train.log")
        follow(laptop, afternoon)
        assert int((laptop.disk / "project" / "train.log").read_text().split()[-1]) > int(last_step)
        wait_until(lambda: not runs(gpu, "python3 -u train.py"), "the training ends with the job")
