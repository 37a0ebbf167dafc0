"""`show` draws what a task has used over its life."""

import json
import os
import re
import sys
from typing import Any

from mesos_actor import ClusterExecutor
from tests.cluster.real_cluster import Cluster, gate, until


def points_of(cluster: Cluster, task: str) -> list[Any]:
    shown = cluster.cli("show", task, "--json")
    curves = json.loads(shown.out or "{}").get("curves", {})
    return list(curves.get(task, {}).get("points", []))


def test_a_curve_outlives_a_restart_of_the_agent_and_the_host(cluster: Cluster) -> None:
    spike = f"{sys.executable} -c 'b\"x\" * (100 << 20)'"
    script = f"echo begun; {gate(cluster.file('end'))}; {spike}; exit 1"
    cluster.ok("submit", "--name", "train", "--mem", "200", "--shell", "--", script)
    early = until(lambda: points_of(cluster, "train.0"), "a first point")

    cluster.agent.kill()
    cluster.agent.start()
    restarted = until(lambda: points_of(cluster, "train.0"), "the agent's return")
    until(lambda: len(points_of(cluster, "train.0")) > len(restarted), "a further point")
    cluster.file("end").touch()
    cluster.cli("wait", "train")
    cluster.ok("drain", "h1", "--mark-gone", "--watch")

    shown = cluster.ok("show", "train")
    assert points_of(cluster, "train.0")[: len(early)] == early
    assert re.search(r"memory +\S{30}  up to 1\d\d MiB of 200 MiB", shown), shown
    assert re.search(r"output +\S{30}  6 B in all", shown), shown


def test_output_counts_wherever_it_goes(cluster: Cluster) -> None:
    script = f"exec >{cluster.file('log')} 2>&1; echo begun; sleep 1000"
    cluster.ok("submit", "--name", "train", "--shell", "--", script)

    until(lambda: [point[-1] for point in points_of(cluster, "train.0")][-1:] == [6], "the size of the output")


def test_a_service_is_shown_with_the_instance_that_has_crashed(cluster: Cluster) -> None:
    crash = cluster.file("crash")
    script = json.dumps(f"{gate(crash)}; rm {crash}; exit 1")
    cluster.apply(cluster.write_file("web.toml", f'name = "web"\nshell = {script}\n'))
    until(lambda: points_of(cluster, "web.0.1"), "a first point")
    crash.touch()

    until(lambda: points_of(cluster, "web.0.2"), "the replacement's first point")
    shown = cluster.ok("show", "web")
    assert "web.0.1 (failed) over" in shown and "web.0.2 (running) over" in shown, shown


def test_a_curve_of_calls_is_not_taken_for_that_of_one_call(cluster: Cluster) -> None:
    with ClusterExecutor(name="pool", masters=cluster.masters, key_dir=cluster.key_dir, cpus=0.1, mem=64) as pool:
        call = pool.submit(os.system, gate(cluster.file("end")))
        try:
            until(lambda: "(running)" in cluster.cli("show", "pool").out, "a first point")
        finally:
            cluster.file("end").touch()
        call.result()

    shown = cluster.ok("show", "pool")
    assert "and all that shared its process" in shown, shown
    assert re.search(r"memory +\S{30}  up to [\d.]+ MiB\n", shown), shown
