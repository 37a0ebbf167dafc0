"""Takes ranks away from real gangs on separate hosts. Needs root.

python -m tests.cluster.gangs [--times 100]     kills, drains and preemptions of ranks that talk over sockets
python -m tests.cluster.gangs --torch PYTHON    examples/training ends with the same weights after a preemption
"""

import argparse
import json
import re
import shutil
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until

RANK = """
import os, select, signal, socket, sys, time
env, address = os.environ, (os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"]))
count = sum(name.split(".")[1] == env["RANK"] for name in os.listdir(sys.argv[1]))
assert env["GLOO_SOCKET_IFNAME"] == "eth0"
if env["RANK"] == "0":
    link, _ = socket.create_server(address).accept()
else:
    while (link := socket.socket()).connect_ex(address):
        time.sleep(0.02)
# The victim hangs up first and exits last, so that its peer's end is reported before the cause.
signal.signal(signal.SIGTERM, lambda *_: (link.close(), time.sleep(0.2), os._exit(0)))
open(f"{sys.argv[1]}/{count}.{env['RANK']}.of.{env['WORLD_SIZE']}", "x").close()
if count < int(sys.argv[2]):
    select.select([link], [], [])
    sys.exit(count // 3 % 2)
"""
WAYS = ("kill", "drain", "preemption")


def start(network: Network) -> Host:
    """Start a master and two agents with one cpu each, and return the master's host."""
    network.variables |= {
        "MESOS_ACTOR_KEY_DIR": str(network.directory / "keys"),
        "MESOS_ACTOR_MASTERS": "10.77.0.1:5050",
    }
    master = network.add("m1", 1)
    master.cli("init")
    master.spawn(*MESOS_ACTOR, "start", "--as", "master", "--work-dir", "work", "--initialize")
    for agent in (network.add("a1", 11), network.add("a2", 12)):
        shutil.copytree(master.disk / "keys", agent.disk / "keys")
        options = ("--work-dir", "work", "--isolation", "process", "--resources", "cpus:1;mem:4GiB")
        agent.spawn(*MESOS_ACTOR, "start", "--as", "agent", *options)
    wait_until(lambda: master.log.read_text().count("agent_registered") >= 2, "the agents register")
    return master


def disturb(master: Host, job: str, way: str, rank: int) -> None:
    tasks = [one for one in json.loads(master.cli("tasks", job, "--json")) if one["state"] in ("STAGING", "RUNNING")]
    victim = sorted(tasks, key=lambda one: one["task_id"])[rank]
    if way == "kill":
        master.cli("kill", victim["task_id"])
    elif way == "drain":
        master.cli("drain", victim["hostname"], "--deadline", "0", "--watch")
        master.cli("uncordon", victim["hostname"])
    else:
        master.cli("run", "--priority", "1", "--constraint", f"hostname=={victim['hostname']}", "--", "true")


def disturb_often(master: Host, shared: Path, times: int) -> None:
    """Raises unless the gang, which has no retries, resumes at full size each time and finishes."""
    command = (sys.executable, "-c", RANK, str(shared), str(times))
    job = master.cli("submit", "--gang", "--instances", "2", "--", *command).strip()
    for count in range(times + 1):
        for rank in (0, 1):
            wait_until(partial(Path.exists, shared / f"{count}.{rank}.of.2"), f"run {count} has its rank {rank}")
        print(f"{count} of {times} have resumed at full size", flush=True)
        if count < times:
            disturb(master, job, WAYS[count % 3], count // 6 % 2)
    print(master.cli("wait", job), end="")


def train(master: Host, python: str, checkpoint: Path, is_preempted: bool) -> str:
    """Return the digest of the final weights."""
    shutil.copy(Path(__file__).parents[2] / "examples/training/train.py", master.disk)
    options = ("--gang", "--instances", "2", "--mem", "1GiB", "--kill-grace", "30s", "--uri", "train.py")
    job = master.cli("submit", *options, "--", python, "train.py", str(checkpoint), "3000").strip()
    if is_preempted:
        wait_until(checkpoint.exists, "the first checkpoint", 600)
        disturb(master, job, "preemption", 1)
    master.attempt(*MESOS_ACTOR, "wait", job, limit_s=900)
    print(
        output := master.run("sh", "-c", '"$@" 2>&1', "-", *MESOS_ACTOR, "logs", job), master.cli("wait", job), sep=""
    )
    assert is_preempted != ("of 2 starts at step 0\n" in output)
    (digest,) = set(re.findall(r"weights (\w+)", output))
    return str(digest)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--times", type=int, default=100)
    parser.add_argument("--torch", metavar="PYTHON", help="an interpreter that has PyTorch and NumPy")
    options = parser.parse_args()
    with Network() as network, tempfile.TemporaryDirectory() as shared:
        master = start(network)
        if not options.torch:
            disturb_often(master, Path(shared), options.times)
        elif len({train(master, options.torch, Path(shared, f"{one}.pt"), one) for one in (False, True)}) > 1:
            sys.exit("the weights differ")


if __name__ == "__main__":
    main()
