"""A team's member runs the example from her laptop, on two hosts of which one loses power half-way. Needs root."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np

from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until

EXAMPLE = Path(__file__).parents[1] / "embed.py"
MODEL_BYTES = 87 << 20


def start(host: Host, *options: str) -> None:
    host.spawn(*MESOS_ACTOR, "start", "--work-dir", "work", "--ready-file", "ready", *options)
    wait_until((host.disk / "ready").exists, f"{host.name} starts")


def set_up(master: Host, agents: list[Host], laptop: Host) -> None:
    master.cli("init")
    masters = ("--masters", f"{master.ip}:5050")
    start(master, "--as", "master", "--initialize", *masters)
    for agent in agents:
        agent.run(*shlex.split(master.cli("invite", "agent", *masters)), "--no-start", "--work-dir", "work")
        start(agent, "--as", "agent", "--isolation", "process", "--resources", "cpus:2;mem:4GiB")
    master.cli("access", "set", "@lab", "--members", "ada", "--roles", "lab", "--users", "nobody", *masters)
    laptop.run(*shlex.split(master.cli("invite", "user", "ada", *masters)))


def received_bytes(host: Host) -> int:
    return int(host.run("awk", '$1 == "eth0:" { print $2 }', "/proc/net/dev"))


def test_the_vectors_equal_those_of_one_process_although_a_host_is_lost(tmp_path: Path) -> None:
    variables = os.environ | {"HF_HOME": str(tmp_path / "hub"), "OMP_NUM_THREADS": "1"}
    subprocess.run([sys.executable, EXAMPLE, tmp_path / "local.npy", "--local"], env=variables, check=True)

    with Network() as network:
        master, lost, kept, laptop = (network.add(name, at) for at, name in enumerate(("m", "h1", "h2", "ada"), 1))
        set_up(master, [lost, kept], laptop)
        shutil.copy(EXAMPLE, laptop.disk)
        shutil.copytree(tmp_path / "hub", laptop.disk / "hub", symlinks=True)  # these hosts have no way out
        line = 'HF_HOME=hub HF_HUB_OFFLINE=1 "$0" embed.py vectors.npy; echo "status $?"'
        laptop.spawn("sh", "-c", line, sys.executable)

        wait_until(lambda: any(sign in laptop.log.read_text() for sign in ("20 of", "status")), "half is done", 300)
        assert MODEL_BYTES < received_bytes(lost) * 1.05 < MODEL_BYTES * 1.3, laptop.log.read_text()
        lost.switch_off()
        assert "status" not in laptop.log.read_text()

        # Well below the five minutes for which a call without retries waits.
        wait_until(lambda: "status" in laptop.log.read_text(), "the program ends", 180)
        print(laptop.log.read_text())
        assert "status 0" in laptop.log.read_text()
        vectors = np.load(laptop.disk / "vectors.npy")

    assert vectors.shape == (2_000, 384)
    np.testing.assert_allclose(vectors, np.load(tmp_path / "local.npy"), atol=1e-5)
