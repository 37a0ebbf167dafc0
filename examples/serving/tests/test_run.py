"""The example with its real model, on two agents. Needs the internet."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.testing import LocalCluster

QUESTION = b"Tell a long story about a lighthouse."
PATIENCE_S = 900
FOR_DOWNLOADS = ("HF_HUB_", "SSL_CERT_", "HTTPS_PROXY")


def wait_until(is_reached: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while not is_reached():
        assert time.monotonic() < deadline_s
        time.sleep(3)


class Example:
    def __init__(self, cluster: LocalCluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = shutil.copytree(Path(__file__).parents[1], directory)

    def run(self, *words: str) -> str:
        variables = self._cluster.environment()
        return subprocess.check_output(["mesos-actor", *words], cwd=self._directory, env=variables, text=True)

    def apply(self, old: str, new: str) -> None:
        file = self._directory / "serving.toml"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))
        self.run("apply", "serving.toml")

    def endpoints(self, service: str) -> list[dict[str, Any]]:
        return list(json.loads(self.run("endpoints", service, "--json")))

    def connect(self) -> closing[HTTPConnection]:
        return closing(HTTPConnection(self.endpoints("front")[0]["address"], timeout=PATIENCE_S))

    def is_settled(self, name: str, instances: int) -> bool:
        (row,) = (row for row in json.loads(self.run("service", "list", "--json")) if row["name"] == name)
        return "update" in row and row["update"]["done"] and row["update"]["healthy"] == instances

    def answers_during(self, count: int, disturb: Callable[[], object]) -> list[bytes]:
        """Return the answers that were streaming when `disturb` made the cluster stop an instance."""
        wait_until(lambda: self.is_settled("model", 2))
        tasks = [row["task_id"] for row in self.endpoints("model")]
        with ExitStack() as stack:
            responses = []
            for connection in [stack.enter_context(self.connect()) for _ in range(count)]:
                connection.request("POST", "/", QUESTION)
                responses.append(connection.getresponse())
            disturb()
            answers = [response.read() for response in responses]

        late = sum(self.run("logs", task).partition("stopping")[2].count("finished") for task in tasks)
        print(f"{late} of {count} answers were finished after their instance's signal")
        assert late
        return answers


@pytest.mark.timeout(2_400)
def test_no_answer_is_cut_by_an_update_a_drain_or_scaling_down(tmp_path: Path) -> None:
    # On many cores, the answers would end before the signal.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    passed_on = [name for name in os.environ if name.upper().startswith(FOR_DOWNLOADS)]
    variables = "".join(f"{name} = {json.dumps(os.environ[name])}, " for name in passed_on)

    with LocalCluster(tmp_path, agents=2, resources="cpus:1.5;mem:4096;disk:8192;ports:[31900-31999]") as cluster:
        example = Example(cluster, tmp_path / "serving")
        example.apply("env = { ", f"env = {{ {variables}")
        wait_until(lambda: example.is_settled("front", 1))
        with example.connect() as connection:
            connection.request("POST", "/", QUESTION)
            undisturbed = connection.getresponse().read()
        assert b"lighthouse" in undisturbed
        assert undisturbed.endswith(b"data: [DONE]\n\n")

        example.apply("min = 0", "min = 2")
        # Offline, the new instances can start only from the caches on their volumes.
        answers = example.answers_during(8, lambda: example.apply("env = { ", 'env = { TRANSFORMERS_OFFLINE = "1", '))

        (host,) = {"agent0", "agent1"} - {example.endpoints("front")[0]["hostname"]}
        answers += example.answers_during(6, lambda: example.run("drain", host))
        example.run("uncordon", host)
        answers += example.answers_during(6, lambda: example.apply("min = 2, max = 2", "min = 1, max = 1"))

    print(f"{answers.count(undisturbed)} of {len(answers)} streamed answers were complete")
    assert answers == 20 * [undisturbed]
