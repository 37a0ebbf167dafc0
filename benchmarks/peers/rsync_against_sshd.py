"""rsync into a job and out of it, against a plain sshd over the same slow link.

    sudo python -m benchmarks.peers.rsync_against_sshd [--mib 256] [--delay-ms 30] [--rounds 3]

Needs Debian's openssh-server, rsync and iproute2. The laptop and the cluster have network namespaces of their own. The
delay between them is that of a round trip. The laptop reaches the agent only through the master.
Times include the start of ssh.
"""

import argparse
import filecmp
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.slow_link import TUN, Link, connect_devices, open_device
from mesos_actor.testing import LocalCluster

SERVER = "10.78.0.1"
LAPTOP = "10.78.0.2"
MTU_BYTES = 60_000
"""Large packets keep the link's own use of the CPU small."""
SSHD_CONFIG = """
Host sshd
    HostName {server}
    IdentityFile {key}
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
"""


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def connect_laptop(round_trip_s: float) -> Link:
    near = open_device("near", TUN)
    far = open_device("far", TUN)
    run("ip", "netns", "add", "laptop")
    run("ip", "link", "set", "far", "netns", "laptop")
    for ip, device, address in ((["ip"], "near", SERVER), (["ip", "-n", "laptop"], "far", LAPTOP)):
        run(*ip, "link", "set", "lo", "up")
        run(*ip, "address", "add", f"{address}/24", "dev", device)
        run(*ip, "link", "set", device, "mtu", str(MTU_BYTES), "up")
    return connect_devices(near, far, round_trip_s)


def start_sshd(key: Path) -> str:
    """Return the lines for ssh."""
    Path("/run/sshd").mkdir()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    run("/usr/sbin/sshd", "-f", "/dev/null", "-h", key, f"-oAuthorizedKeysFile={key}.pub", "-oStrictModes=no")
    return SSHD_CONFIG.format(server=SERVER, key=key)


def start_job(cluster: LocalCluster) -> str:
    """Return the lines for ssh."""
    cluster.start_master(env={"MESOS_ACTOR_BIND": "0.0.0.0", "MESOS_ACTOR_ADVERTISE": SERVER})
    cluster.start_agent("agent")
    program = (sys.executable, "-m", "mesos_actor")
    env = cluster.environment() | {"MESOS_ACTOR_MASTERS": cluster.masters.replace("127.0.0.1", SERVER)}
    subprocess.check_output((*program, "submit", "--name", "job", "--", "sleep", "infinity"), env=env)
    return subprocess.check_output((*program, "ssh-config"), env=env, text=True)


def measure(config: Path, mib: int, rounds: int) -> None:
    sent = Path("/run/sent")
    copy = Path("/run/copy")
    sent.write_bytes(os.urandom(mib << 20))
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    for number in range(rounds):
        for host in ("job.mesos", "sshd")[:: -1 if number % 2 else 1]:
            print(f"round {number + 1} of {rounds}: {host}", file=sys.stderr)
            for way, paths in {"in": (str(sent), f"{host}:{copy}"), "out": (f"{host}:{sent}", str(copy))}.items():
                began_s = time.perf_counter()
                run("ip", "netns", "exec", "laptop", "rsync", "-e", f"ssh -F {config}", *paths)
                rates[way, host].append(mib / (time.perf_counter() - began_s))
                if not filecmp.cmp(sent, copy, shallow=False):
                    raise SystemExit(f"the copy differs: {paths}")
                copy.unlink()

    for way in ("in", "out"):
        ours = statistics.median(rates[way, "job.mesos"])
        theirs = statistics.median(rates[way, "sshd"])
        print(f"{way}, MiB a second: job {ours:.1f}, sshd {theirs:.1f}, ratio {ours / theirs:.2f}")


def run_again_in_namespaces() -> None:
    # All that the benchmark starts or mounts ends with these namespaces. The shell reaps their orphans.
    unshare = ("unshare", "--net", "--pid", "--kill-child", "--mount-proc")
    script = 'mount -t tmpfs -o mode=755 none /run && "$@" --is-inside; exit $?'
    raise SystemExit(subprocess.call((*unshare, "sh", "-c", script, "-", sys.executable, *sys.orig_argv[1:])))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in (("--mib", 256), ("--delay-ms", 30), ("--rounds", 3)):
        parser.add_argument(name, type=int, default=default)
    parser.add_argument("--is-inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.is_inside:
        run_again_in_namespaces()

    print(quiet())
    connect_laptop(options.delay_ms / 1_000)
    with fresh_cluster(masters=0) as cluster:
        config = cluster.directory / "ssh-config"
        config.write_text(start_job(cluster) + start_sshd(cluster.directory / "ssh-key"))
        run("ssh", "-n", "-F", config, "job.mesos", "true")
        measure(config, options.mib, options.rounds)


if __name__ == "__main__":
    main()
