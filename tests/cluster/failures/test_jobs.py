"""Jobs of a client key on three real masters, of which the leader vanishes."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.transport.security import create_client_key
from tests.cluster.real_cluster import gate, is_alive, until
from tests.cluster.real_masters import Masters


@pytest.fixture
def three(tmp_path: Path, cluster_keys: Path) -> Iterator[Masters]:
    """Masters that accept the client key in `tmp_path / "ann"`."""
    cluster = Masters(tmp_path / "cluster", shutil.copytree(cluster_keys, tmp_path / "keys"))
    create_client_key(tmp_path / "ann")
    shutil.copy(cluster.key_dir / "cluster.pub", tmp_path / "ann")
    shutil.copy(tmp_path / "ann/client.pub", cluster.key_dir / "authorized/ann.pub")
    yield cluster
    cluster.close()


def oom_score_adj(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/oom_score_adj").read_text().strip()
    except FileNotFoundError, ProcessLookupError:
        return ""


def test_a_cron_run_outlives_its_client_and_the_leader(three: Masters, tmp_path: Path) -> None:
    three.form()
    (shared := tmp_path / "shared").mkdir()
    three.start_agent("h1", "--volume-roots", str(shared))
    three.ok("access", "set", "ann", "--users", ":agent", "--roles", "*")
    line = f"wc -c < data >> {shared}/ran; {gate(shared / 'go')}"
    task = {"name": "t", "shell": line, "files": [{"name": "data", "data": "AAAA" * 150_000}]}  # two chunks
    task["container"] = {"volumes": [f"{shared}:{shared}"]}  # a member's task has a /tmp of its own
    spec = {"name": "leap", "schedule": "0 0 29 2 *", "time_zone": "Asia/Tokyo", "task": [task]}
    three.ok("cron", "apply", "--key-dir", str(tmp_path / "ann"), three.write_file("leap.json", json.dumps(spec)))
    assert "job leap (" in three.ok("why", "--timeout", "60", "leap")
    assert three.ok("cron", "trigger", "--timeout", "60", "leap") == "leap: run 1 triggered\n"
    batch = three.until_task("t.0", "RUNNING")["framework_id"]
    leader, schedulers = three.until_leader(), three.pids_with("apps.daemon.schedulers")
    until(lambda: "1000" in map(oom_score_adj, three.pids_with("apps.daemon.schedulers")), "the OOM score is raised")

    three.kill(leader)
    (shared / "go").touch()

    assert three.ok("wait", "--timeout", "60", batch) == f"{batch} finished\n"
    assert [run["framework_id"] for run in three.json("cron", "history", "--timeout", "60", "leap")] == [batch]
    assert (shared / "ran").read_text().split() == ["450000"]
    assert {row["principal"] for row in three.rows("frameworks")} == {"ann"}
    until(lambda: not any(map(is_alive, schedulers)), "the old leader's scheduler processes have exited")
