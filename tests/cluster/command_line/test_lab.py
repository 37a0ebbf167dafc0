"""A new operator follows docs/operate/lab.md, on separate hosts with accounts and shared homes."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.cluster.members import can_have_members
from tests.cluster.real_cluster import ROOT
from tests.cluster.separate_hosts import Host, Network, wait_until, why_impossible

pytestmark = pytest.mark.skipif(
    bool(why_impossible()) or not can_have_members(), reason="needs separate hosts, and a Python for other users"
)
PAGE = (ROOT / "docs/operate/lab.md").read_text().replace("10.0.0.1", "10.77.0.1")
START, ADD_HOSTS, DESCRIBE, JOIN, LEAVE, PRINT = re.findall(r"^```sh\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
USER_IDS = {"alice": 41_001, "bob": 41_002, "carol": 41_003, "dave": 41_004}
INSTALL = """
mkdir /run/etc /run/etc-work /run/homes; cp /etc/hosts /run/etc
mount -t overlay none -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work /etc
mount --bind "$0" /run/homes
mkdir lib; mount --bind lib /var/lib
useradd --no-log-init --system mesos-actor; mkdir -p /etc/mesos-actor
"""
"""Gives a host its own accounts, the shared homes, and what the package would make."""
STAND_INS = """
ssh() { echo "$2" >$1.command; }
systemctl() {
  install -d -o mesos-actor /var/lib/mesos-actor
  env -u MESOS_ACTOR_KEY_DIR -u TMPDIR $(cat /run/mesos-actor-master.once) setsid --fork \\
    setpriv --reuid mesos-actor --regid mesos-actor --clear-groups \\
    mesos-actor start --as master --config /etc/mesos-actor/master.toml >>log 2>&1
}
"""
"""These hosts have neither sshd nor systemd."""


class Lab:
    """The hosts of the page, and one laptop for all members."""

    def __init__(self, network: Network, homes: Path) -> None:
        self.head = network.add("head", 1)
        self.workers = [network.add("gpu1", 2), network.add("gpu2", 3)]
        self.laptop = network.add("laptop", 4)
        for host in (self.head, *self.workers):
            host.run("bash", "-ec", INSTALL, str(homes))

    def operate(self, script: str, status: int = 0) -> str:
        profile = START.splitlines()[0]
        return _output(self.head.attempt("bash", "-ec", f"{STAND_INS}{profile}\n{script}", limit_s=180), status)

    def work(self, name: str, script: str, status: int = 0) -> str:
        return _output(self.laptop.attempt("bash", "-ec", f"export HOME=$PWD/{name}; mkdir -p ~; {script}"), status)

    def join(self, name: str) -> None:
        self.work(name, (self.head.disk / f"{name}.invitation").read_text())

    def run(self, name: str, host: str, line: str, status: int = 0) -> str:
        return self.work(name, f"mesos-actor run --constraint hostname=={host} --cpus 0.1 --shell -- '{line}'", status)


def _output(done: subprocess.CompletedProcess[str], status: int) -> str:
    assert bool(done.returncode) == bool(status), done
    print(done.stdout + done.stderr)
    return done.stdout + done.stderr


def add_account(host: Host, name: str) -> None:
    home = f"/run/homes/{name}"
    host.run("useradd", "--no-log-init", "--no-create-home", "--uid", str(USER_IDS[name]), "--home-dir", home, name)
    host.run("install", "-d", "-m", "700", "-o", name, home)


def set_up(lab: Lab) -> None:
    lab.operate(START + ADD_HOSTS)
    for host in lab.workers:
        for name in ("alice", "bob", "carol"):
            add_account(host, name)
        join = (lab.head.disk / f"{host.name}.command").read_text().split()
        host.spawn(*join, "--isolation", "process", "--hostname", host.name, "--resources", "cpus:2;mem:1GiB;gpus:2")
    wait_until(lambda: {"gpu1", "gpu2"} <= set(lab.operate("mesos-actor hosts").split()), "both hosts have joined")

    assert '+ each_user = "gpus:2"' in lab.operate(DESCRIBE)
    lab.join("alice")
    lab.run("alice", "gpu1", "id -un >~/note")
    assert "alice" in lab.run("alice", "gpu2", "cat ~/note").split()


def check_a_new_member(lab: Lab) -> None:
    add_account(lab.workers[0], "dave")
    lab.operate(JOIN)
    lab.join("dave")
    assert "Permission denied" in lab.run("dave", "gpu1", "cat ~alice/note", status=1)
    assert "there is no user 'dave' on the host gpu2" in lab.run("dave", "gpu2", "true", status=1)

    assert "dave leaves the team lab" in lab.operate("mesos-actor apply teams.toml", status=1)
    assert "needs --force" in lab.operate("mesos-actor apply teams.toml --dry-run")
    assert "team add" in lab.operate("mesos-actor access set @lab --members erin", status=1)


def check_system_accounts(lab: Lab) -> None:
    lab.workers[0].run("useradd", "--no-log-init", "--non-unique", "--uid", "0", "toor")
    for name in ("daemon", "nobody", "toor"):
        lab.operate(f"mesos-actor team add lab {name} >{name}.invitation")
        lab.join(name)
        assert "is a system account or the agent's on the host gpu1" in lab.run(name, "gpu1", "true", status=1)
    assert "mesos-actor team remove toor" in lab.operate("mesos-actor keys revoke toor")
    lab.operate("mesos-actor team remove toor")


def check_what_a_removal_revokes(lab: Lab) -> None:
    """One person has the name of a host, and another has nothing left but an invitation that she has made."""
    lab.operate("mesos-actor init --http gpu1")
    assert "mesos-actor join" in lab.operate("mesos-actor team add lab gpu1")
    lab.operate("mesos-actor team remove gpu1")

    lab.operate("mesos-actor access set olga --rights all; mesos-actor invite user olga >olga.invitation")
    lab.join("olga")
    lab.work("olga", "mesos-actor invite user friend")
    lab.operate("""mesos-actor keys revoke $(mesos-actor keys list | awk '$3 == "olga" {print $1}')""")
    lab.operate("mesos-actor team remove olga")

    rows = json.loads(lab.operate("mesos-actor keys list --json"))
    assert [row["kind"] for row in rows if row["name"] in ("gpu1", "friend")] == ["agent"]


def check_a_leaver(lab: Lab) -> None:
    lab.work("alice", "mesos-actor submit --name train --gpus 1 --cpus 0.1 --instances 3 -- sleep 999")
    wait_until(lambda: "allows each user gpus:2" in lab.work("alice", "mesos-actor why train"), "she is at her limit")
    assert "train (job" in lab.operate(LEAVE, status=1)

    lab.work("alice", "mesos-actor cancel train")
    lab.work("alice", "mesos-actor wait train", status=1)
    lab.operate(LEAVE)
    lab.work("alice", "mesos-actor jobs --timeout 3s", status=1)

    assert "nothing to change" in lab.operate(f"{PRINT}mesos-actor apply teams.toml")
    assert 'members = ["bob", "carol", "dave"]' in (lab.head.disk / "teams.toml").read_text()


@pytest.mark.thorough
@pytest.mark.slow
def test_three_people_start_a_fourth_joins_and_the_first_leaves(tmp_path: Path) -> None:
    homes = tmp_path / "homes"
    homes.mkdir(mode=0o755)
    with Network() as network:
        lab = Lab(network, homes)
        set_up(lab)
        check_a_new_member(lab)
        check_a_leaver(lab)
        check_system_accounts(lab)
        check_what_a_removal_revokes(lab)
