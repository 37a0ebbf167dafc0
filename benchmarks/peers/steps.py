"""The files between two steps of a batch, against rsync over ssh with a sync.

    sudo python -m benchmarks.peers.steps [--mib 1024] [--parts 1000] [--rounds 3]

Needs what benchmarks.peers.checkpoints needs. Ours is timed from the end of the last task that writes to the start of
the task that reads, so it includes the scheduling. rsync fetches from all other hosts at once.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from benchmarks.measuring import fresh_cluster, quiet
from benchmarks.peers.rsync_against_sshd import SERVER, run, run_again_in_namespaces, start_sshd
from mesos_actor.testing import LocalCluster

HOSTS = ("one", "two", "three")
WRITE = "head -c {size} /dev/urandom >out/part; sync out/part; echo $(date +%s.%N) $(realpath out) >>{notes}/written"
READ = """
date +%s.%N >{notes}/started
cat from/write/*/part | wc -c >{notes}/bytes; stat -c %i from/write/0/part >{notes}/inode
"""


def time_steps(cluster: LocalCluster, parts: int, size_bytes: int, writers: Sequence[str]) -> tuple[float, list[Path]]:
    """Return the seconds between the steps, and the written folders. The last step runs on the first of HOSTS."""
    notes = cluster.directory / "notes"
    shutil.rmtree(notes, ignore_errors=True)
    notes.mkdir()
    write = {"name": "write", "shell": WRITE.format(size=size_bytes, notes=notes), "instances": parts, "hand_on": "out"}
    write |= {"placement": "spread", "constraints": [f"hostname:LIKE:{'|'.join(writers)}"]}
    read = {"name": "read", "shell": READ.format(notes=notes), "after": ["write"], "files_from": ["write"]}
    read |= {"constraints": [f"hostname=={HOSTS[0]}"]}
    (notes / "steps.json").write_text(json.dumps({"name": "steps", "task": [write, read]}))

    for words in (("submit", str(notes / "steps.json")), ("wait", "steps")):
        subprocess.run(
            (sys.executable, "-m", "mesos_actor", *words), env=cluster.environment(), capture_output=True, check=True
        )
    if int((notes / "bytes").read_text()) != parts * size_bytes:
        raise SystemExit("the last step has not read all bytes")

    written = [line.split() for line in (notes / "written").read_text().splitlines()]
    took_s = float((notes / "started").read_text()) - max(float(time_s) for time_s, _ in written)
    return took_s, [Path(folder) for _, folder in written]


def time_rsync(cluster: LocalCluster, folders: Sequence[Path]) -> float:
    by_parent = defaultdict[Path, list[str]](list)
    for folder in folders:
        if folder.relative_to(cluster.directory).parts[0] != HOSTS[0]:
            by_parent[folder.parent].append(folder.name)
    target = cluster.directory / "copy"
    target.mkdir()
    copies = []
    for number, (parent, names) in enumerate(by_parent.items()):
        (listed := cluster.directory / f"names-{number}").write_text("\n".join(names))
        ssh = f"ssh -F {cluster.directory}/ssh-config"
        copies.append(("rsync", "-ar", "-e", ssh, f"--files-from={listed}", f"sshd:{parent}/", str(target)))

    began_s = time.perf_counter()
    if any([process.wait() for process in list(map(subprocess.Popen, copies))]):  # noqa: C419 - all must have ended
        raise SystemExit("rsync has failed")
    run("sync", "-f", target)
    took_s = time.perf_counter() - began_s
    shutil.rmtree(target)
    return took_s


def measure(cluster: LocalCluster, mib: int, parts: int, rounds: int) -> None:
    (cluster.directory / "ssh-config").write_text(start_sshd(cluster.directory / "ssh-key"))
    for host in HOSTS:
        cluster.start_agent(host)

    took_s, (folder,) = time_steps(cluster, 1, mib << 20, HOSTS[:1])
    is_copy = (folder / "part").stat().st_ino != int((cluster.directory / "notes/inode").read_text())
    print(f"{mib} MiB on the same host: {mib * is_copy} MiB copied, and the next step starts after {took_s:.2f} s")

    cases = {
        f"{mib} MiB to another host": (1, mib << 20, HOSTS[1:2]),
        f"{parts:,} parts of 100 kB on three hosts to one": (parts, 100_000, HOSTS),
    }
    for name, case in cases.items():
        ratios = []
        for _ in range(rounds):
            ours_s, folders = time_steps(cluster, *case)
            theirs_s = time_rsync(cluster, folders)
            ratios.append(ours_s / theirs_s)
            print(f"{name}: {ours_s:.2f} s against {theirs_s:.2f} s", flush=True)
        print(f"median ratio {statistics.median(ratios):.2f}; {quiet()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=1_024)
    parser.add_argument("--parts", type=int, default=1_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--is-inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.is_inside:
        run_again_in_namespaces()

    print(quiet())
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", f"{SERVER}/32", "dev", "lo")
    with fresh_cluster() as cluster:
        measure(cluster, options.mib, options.parts, options.rounds)


if __name__ == "__main__":
    main()
