"""The wall clock of a running cluster is set. Times that people read follow it, and time limits do not."""

import json
import os
import time

import pytest

from tests.cluster.real_cluster import Cluster, until

SETTABLE_CLOCK = """
import pathlib, time
step = pathlib.Path(__file__).with_name("step_s")
true_ns = time.time_ns
time.time_ns = lambda: true_ns() + int(step.read_text()) * 10**9
time.time = lambda: time.time_ns() / 1e9
"""
NEAR_S = 1_800


@pytest.mark.parametrize("step_s", [8 * 3_600, -8 * 3_600])
def test_ages_and_events_stay_true_and_no_time_limit_fires_or_is_lost(bare: Cluster, step_s: int) -> None:
    site = bare.directory / "site"
    site.mkdir()
    (site / "sitecustomize.py").write_text(SETTABLE_CLOCK)
    (site / "step_s").write_text("0")
    env = {"PYTHONPATH": os.pathsep.join(filter(None, (str(site), bare.environment().get("PYTHONPATH"))))}
    bare.start_master(env=env)
    agent = bare.start_agent("h1", env=env)
    old = bare.batch("old", shell="exec sleep 86413", time_limit="1h", cpus=0.1)
    until(lambda: bare.rows("tasks", framework_id=old, state="RUNNING"), "the task runs")

    (site / "next").write_text(str(step_s))
    (site / "next").replace(site / "step_s")

    def is_recent(time_us: int) -> bool:
        return abs(time.time() + step_s - time_us / 1e6) < NEAR_S

    start_at = int(time.time()) + step_s + 1
    task = {"name": "t", "shell": "exec sleep 86413", "time_limit": "1s", "cpus": 0.1}
    file = bare.write_file("new.json", json.dumps({"name": "new", "start_at": start_at, "task": [task]}))
    new = bare.submit(file)
    until(lambda: "time limit" in bare.framework(new).get("outcome", ""), "the new task reaches its time limit")

    assert all(is_recent(row["launched_us"]) for row in bare.rows("tasks"))
    assert all(is_recent(row["time_us"]) for row in bare.rows("events"))
    assert "The clock of the leading master has jumped 28800 s" in bare.cli("status").out

    # An agent that starts now reads the new time, and its records have the old one.
    agent.stop()
    bare.start_agent("h1", env=env)
    bare.ok("run", "--cpus", "0.1", "--", "true")
    (row,) = bare.rows("tasks", framework_id=old)
    assert row["state"] == "RUNNING"
    assert is_recent(row["launched_us"])
