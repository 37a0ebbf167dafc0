"""Reservations and volumes on a real cluster, by the commands that a person types and by the documented framework."""

from __future__ import annotations

import re
import signal
import tomllib
from pathlib import Path
from typing import Any

import mesos_actor
from mesos_actor.features.jobs.specs.services import service_spec
from tests.cluster.real_cluster import Cluster, until

ROOT = Path(__file__).resolve().parents[3]


def test_data_outlives_tasks_frameworks_and_the_agent_until_it_is_destroyed(cluster: Cluster) -> None:
    names: dict[str, Any] = {}
    (documented,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/work/volumes.md").read_text(), re.DOTALL)
    exec(documented, names)  # noqa: S102 - our own page
    mesos_actor.run(names["Diary"](), masters=cluster.masters, key_dir=str(cluster.key_dir))
    assert cluster.agent.popen is not None
    cluster.agent.popen.send_signal(signal.SIGKILL)
    cluster.agent.popen.wait()
    cluster.start_agent()
    mesos_actor.run(names["Diary"](), masters=cluster.masters, key_dir=str(cluster.key_dir))

    (days,) = (cluster.directory / "h1").glob("**/volumes/roles/diary/pages.*/days")
    assert len(days.read_text().splitlines()) == 2
    assert "reserved disk(diary):5" in cluster.ok("reserve", "h1", "disk:5", "--role", "diary")
    assert "pages has 15 MB" in cluster.ok("volume", "resize", "pages", "--size", "15")
    assert "add --yes" in cluster.cli("volume", "destroy", "pages").err
    cluster.ok("volume", "destroy", "pages", "--yes")
    until(lambda: not days.parent.exists(), "the directory is deleted")
    assert "unreserved disk(diary):15" in cluster.ok("unreserve", "h1", "--role", "diary")
    assert cluster.rows("resources", reserved="true") == []


def test_the_etcd_example_is_a_valid_service() -> None:
    written = tomllib.loads((ROOT / "examples/etcd/etcd.toml").read_text())

    spec = service_spec(written | {"uris": []})

    assert (spec.role, spec.update.order, spec.own_mounts(2)[0].volume_id) == ("etcd", "stop-first", "etcd.data.2")
