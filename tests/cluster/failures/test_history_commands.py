"""`history` and `trace` on a real cluster."""

import csv

from tests.cluster.real_cluster import Cluster, until


def test_a_batch_is_in_the_history_after_its_master_was_killed(bare: Cluster) -> None:
    bare.start_master()
    agent = bare.start_agent("h1", "--log-level", "debug")
    framework_id = bare.batch("nightly", shell="exit $MESOS_ACTOR_INDEX", instances=2)
    until(lambda: bare.json("history", "--state", "failed"), "the failed task is in the history")
    until(lambda: bare.json("history", "usage")[0]["tasks"] == 2, "both tasks are counted")
    bare.master.kill()
    bare.start_master()

    rows = csv.DictReader(bare.ok("history", "--framework", framework_id, "--export", "-").splitlines())
    assert {(row["task_id"], row["exit_status"], row["hostname"]) for row in rows} == {
        ("t.0", "0", "h1"),
        ("t.1", "1", "h1"),
    }
    assert "nightly" in bare.ok("history", "batches", "--since", "1h")
    steps = [line.split()[0] for line in bare.ok("trace", "t.1").splitlines()[5:]]
    assert steps == ["queue", "offer", "dispatch", "start", "run"]
    cause = bare.json("trace", "t.1")["cause"]
    assert [line for line in agent.err().splitlines() if all(word in line for word in ("task_launched", "t.1", cause))]
