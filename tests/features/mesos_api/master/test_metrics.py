"""Metrics of a gateway are what the master's tables say."""

import json
import re
from typing import Any

import pytest

from mesos_actor.protocol.task_state import TaskState
from tests.features.gateway.gateway_cluster import Cluster
from tests.features.mesos_api.mesos_client import Client


def snapshot(cluster: Cluster) -> Any:
    return cluster.ask("/metrics/snapshot?timeout=5secs").json


@pytest.mark.slow
def test_gauges_follow_and_counters_stay() -> None:
    cluster = Cluster()
    framework, agent_id = cluster.world.run()
    cluster.world.update(framework, agent_id, TaskState.RUNNING)

    found = snapshot(cluster)
    assert list(found) == sorted(found)
    assert found["master/cpus_total"] == 4.0
    assert found["master/cpus_used"] == 1.0
    assert found["master/cpus_percent"] == 0.25
    assert found["master/tasks_running"] == 1.0
    assert found["master/slaves_active"] == 1.0
    assert found["master/elected"] == 1.0
    assert found[f"master/frameworks/f/{framework}/tasks/active/task_running"] == 1.0

    cluster.world.update(framework, agent_id, TaskState.FINISHED, number=1)
    cluster.world.acknowledge(framework, agent_id, number=1)
    cluster.world.lose_link("tcp://a:1")
    cluster.world.advance(cluster.world.settings.reregister_window_ms + 10_000)

    found = snapshot(cluster)
    assert found["master/tasks_running"] == 0.0
    assert found["master/tasks_finished"] == 1.0
    assert found["master/slaves_unreachable"] == 1
    assert found["master/slave_removals"] == 1
    assert found["master/cpus_total"] == 0


def test_a_gateway_that_comes_late_counts_what_is_remembered() -> None:
    first = Cluster()
    framework, agent_id = first.world.run()
    first.world.update(framework, agent_id, TaskState.FAILED)

    assert snapshot(Cluster(first.world))["master/tasks_failed"] == 1.0


def test_prometheus_reads_them_in_both_its_formats() -> None:
    cluster = Cluster()
    cluster.world.run()
    plain = cluster.ask("/metrics")
    new = cluster.ask("/metrics", accept="application/openmetrics-text;version=1.0.0,text/plain;q=0.5")

    assert plain.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    assert new.headers["Content-Type"].startswith("application/openmetrics-text; version=1.0.0")
    assert new.text.endswith("\n# EOF\n") and "# EOF" not in plain.text
    label = r'\w+="[-+*.\w]+"'
    line = re.compile(
        rf"# (TYPE \w+ (gauge|counter|histogram)|HELP \w+ .+|EOF)|\w+(\{{{label}(,{label})*\}})? [-+.\de]+"
    )
    assert [one for one in (*plain.text.splitlines(), *new.text.splitlines()) if not line.fullmatch(one)] == []
    assert 'mesos_master_task_states_current{state="staging"} 1.0' in plain.text


def test_the_leader_is_asked_for_its_counters_at_most_once_a_second() -> None:
    cluster = Cluster()
    framework, agent_id = cluster.world.run()
    found = snapshot(cluster)
    cluster.world.update(framework, agent_id, TaskState.RUNNING)

    # The writes are those of the agent, its event and the framework.
    assert found["master/messages_launch_tasks"] == 1
    assert found["registrar/state_store_ms/count"] == 3
    assert snapshot(cluster)["master/messages_status_update"] == 0
    cluster.advance(1_000)
    assert 'mesos_master_messages_total{type="status_update"} 1.0' in cluster.ask("/metrics").text


def test_a_silent_leader_delays_the_other_metrics_by_six_seconds() -> None:
    cluster = Cluster()
    cluster.leads = False
    cluster.begin("/metrics/snapshot")
    cluster.advance(6_000)

    (response,) = map(repr, cluster.to_http)
    assert "master/cpus_total" in response
    assert "master/messages_" not in response


def test_relayed_messages_count_as_valid_or_invalid_and_the_registry_has_a_size() -> None:
    client = Client().subscribe().launch().call("MESSAGE", agent_id={"value": "x"}, executor_id={"value": "x"}, data="")
    metrics = json.loads(client.operate("GET_METRICS").seen[0]["text"])["get_metrics"]["metrics"]
    found = {one["name"].partition("/")[2]: one["value"] for one in metrics if one["value"]}

    counted = {"invalid_framework_to_executor_messages", "valid_status_update_acknowledgements", "valid_status_updates"}
    assert {name for name in found if "valid_" in name} == counted
    assert found["registry_size_bytes"] > 100
