"""The first start of a task in a large image, against podman's pull of that image.

    sudo python -m benchmarks.peers.images [--rounds 3]

Needs Debian's docker-registry and podman. The image has Python and PyTorch (containers.training_image), and comes from
a registry on loopback. Each round begins with empty caches of images. Our task is that of a team's member, and runs
`true`. podman only pulls, since it cannot start containers on every host. Each time includes a `sync` at the end.
"""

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


def time_command(command: Sequence[str], env: Mapping[str, str] | None = None) -> float:
    os.sync()
    began_s = time.perf_counter()
    ended = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    os.sync()
    if ended.returncode:
        raise SystemExit(f"{' '.join(command)} has failed: {ended.stderr}")
    return time.perf_counter() - began_s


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
        run = [*OURS, "run", "--image", image, "--", "true"]
        return Starts(time_command(run, env), time_command(run, env))


def time_podman(image: str) -> float:
    with tempfile.TemporaryDirectory(prefix="podman-") as directory:
        # In mounts of its own, since podman leaves its storage mounted.
        podman = ["unshare", "--mount", "podman", "--root", f"{directory}/root", "--runroot", f"{directory}/run"]
        podman += ["--storage-driver", "overlay", "--events-backend", "none"]
        return time_command([*podman, "pull", "--quiet", "--tls-verify=false", image])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()

    training_image.build_image()
    print(quiet())
    ours: list[Starts] = []
    pulls_s: list[float] = []
    with training_image.serve_on_loopback() as registry:
        image = f"{registry}/{training_image.NAME}:{training_image.TAG}"
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
            ours.append(time_ours(image))
            pulls_s.append(time_podman(image))

    first_s = statistics.median(starts.first_s for starts in ours)
    second_s = statistics.median(starts.second_s for starts in ours)
    print(f"mesos-actor: first start {first_s:.1f} s, second start {second_s:.2f} s")
    print(f"podman: pull {statistics.median(pulls_s):.1f} s")


if __name__ == "__main__":
    main()
