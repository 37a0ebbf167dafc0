"""The example as its README runs it."""

import secrets
import subprocess
from pathlib import Path

import pytest

from mesos_actor.testing import LocalCluster


@pytest.mark.timeout(900)
def test_the_example(tmp_path: Path) -> None:
    with LocalCluster(tmp_path, agents=2, resources="cpus:2;mem:4096;ports:[31700-31799]") as cluster:

        def run(*words: str, given: str = "") -> str:
            example = Path(__file__).parents[1]
            return subprocess.check_output(
                ["mesos-actor", *words], cwd=example, env=cluster.environment(), input=given, text=True
            )

        run("secret", "set", "ray-token", given=secrets.token_hex(32))
        run("submit", "ray.toml")
        try:
            run("wait", "ray")
        finally:
            output = run("logs", "ray")
            print(output)

    assert output.splitlines()[-1] == "sum of squares: 328350"
