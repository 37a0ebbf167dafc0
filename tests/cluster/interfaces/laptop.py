"""Runs Python as on a computer without Linux."""

import subprocess
import sys

from tests.cluster.real_cluster import LIMIT_S, Cluster


def python(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command, env = [sys.executable, *arguments], cluster.environment()
    return subprocess.run(
        command,
        env=env,
        cwd=cluster.directory,
        input="",
        capture_output=True,
        text=True,
        timeout=4 * LIMIT_S,
        check=False,
    )
