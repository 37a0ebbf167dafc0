"""The first and the second start of a task in a large image, against podman.

    sudo python -m benchmarks.peers.images [--rounds 3]

Needs Debian's docker-registry, podman and crun. The image has Python and PyTorch (containers.training_image), and comes
from a registry on loopback. Each round begins with empty caches of images. Our task is that of a team's member. A start
is timed until `true` has ended and the image is on disk: our pull syncs by itself, and podman's is followed by `sync`.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from benchmarks.containers import training_image
from benchmarks.measuring import fresh_cluster, quiet

OURS = (sys.executable, "-m", "mesos_actor")


class Starts(NamedTuple):
    first_s: float
    second_s: float


def time_starts(command: Sequence[str], env: Mapping[str, str] | None = None) -> Starts:
    times_s = []
    os.sync()
    for _ in Starts._fields:
        began_s = time.perf_counter()
        ended = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        os.sync()
        times_s.append(time.perf_counter() - began_s)
        if ended.returncode:
            raise SystemExit(f"{' '.join(command)} has failed: {ended.stderr}")
    return Starts(*times_s)


def time_ours(image: str) -> Starts:
    with fresh_cluster() as cluster:
        cluster.directory.chmod(0o711)  # the team's Unix user must reach its sandbox
        cluster.start_agent("agent")
        env = cluster.environment()
        invitation = subprocess.check_output([*OURS, "invite", "user", "ada"], env=env, text=True)
        rule = ("@ads", "--members", "ada", "--roles", "ads", "--users", "nobody")
        subprocess.check_output([*OURS, "access", "set", *rule], env=env)

        env["MESOS_ACTOR_KEY_DIR"] = str(cluster.directory / "ada")
        token = invitation.partition("join ")[2].split()[0]
        subprocess.check_output([*OURS, "join", token, "--key-dir", env["MESOS_ACTOR_KEY_DIR"]], env=env)
        return time_starts([*OURS, "run", "--image", image, "--", "true"], env)


def time_podman(image: str) -> Starts:
    with tempfile.TemporaryDirectory(prefix="podman-") as directory:
        # In mounts of its own, since podman leaves its storage mounted.
        podman = ["unshare", "--mount", "podman", "--root", f"{directory}/root", "--runroot", f"{directory}/run"]
        podman += ["--storage-driver", "overlay", "--runtime", "crun", "--events-backend", "none"]
        like_ours = ("--cgroups", "disabled", "--network", "host", "--ulimit", "host")
        return time_starts([*podman, "run", "--rm", "--quiet", "--tls-verify=false", *like_ours, image, "true"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()

    training_image.build_image()
    print(quiet())
    rounds: dict[str, list[Starts]] = {"mesos-actor": [], "podman": []}
    with training_image.serve_on_loopback() as registry:
        image = f"{registry}/{training_image.NAME}:{training_image.TAG}"
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
            rounds["mesos-actor"].append(time_ours(image))
            rounds["podman"].append(time_podman(image))

    for name, starts in rounds.items():
        first_s = statistics.median(start.first_s for start in starts)
        second_s = statistics.median(start.second_s for start in starts)
        print(f"{name}: first start {first_s:.1f} s, second start {second_s:.2f} s")


if __name__ == "__main__":
    main()
