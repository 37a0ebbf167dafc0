"""The counters of a metered master, as a gateway serves them."""

from collections import defaultdict

import pytest

from mesos_actor import command_task
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.metrics.series import Histogram, series
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.gateway.metrics.metered_master import MeteredMaster
from mesos_actor.features.mesos_api.master import metrics
from mesos_actor.features.mesos_api.master import metrics as cluster_series
from mesos_actor.features.mesos_api.master.prometheus import Scrape
from mesos_actor.protocol.ids import OfferId, OperationId
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang, Decline, Teardown
from mesos_actor.protocol.messages.values import Launch
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_world import World, task
from tests.features.gateway.gateway_cluster import Cluster
from tests.protocol.access_rules import rule

TWO_TEAMS = (rule("eve", roles="lab", users=":agent"), rule("ann", roles="ads", users=":agent"))


class MeteredWorld(World):
    keeps_history = False

    def make_master(self) -> Master:
        process = MasterProcess(keeps_history=self.keeps_history, measure=lambda: {"master/event_queue_messages": 7.0})
        return MeteredMaster(self.settings, SchedulerCore, process, MASTER_EXTENSIONS)


def samples(cluster: Cluster) -> dict[str, float]:
    lines = cluster.ask("/metrics").text.splitlines()
    pairs = (line.removeprefix("mesos_actor_").rsplit(" ", 1) for line in lines if line.startswith("mesos_actor_"))
    return {name: float(value) for name, value in pairs}


def test_calls_events_offers_and_filters_of_a_framework_are_counted() -> None:
    cluster = Cluster(world := MeteredWorld())
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING)
    world.advance(6_000)
    (offer,) = world.offers()
    sender = world.master.cluster.frameworks[framework].address
    world.deliver(sender, Decline(framework, (offer.offer_id, offer.offer_id, OfferId("unknown"))))

    found = cluster.ask("/metrics/snapshot").json
    prefix = f"master/frameworks/f/{framework}/"
    own = {name.removeprefix(prefix): value for name, value in found.items() if name.startswith(prefix) and value}
    assert own == {
        "calls": 3,
        "calls/subscribe": 1,
        "calls/accept": 1,
        "calls/decline": 1,
        "events": 4,
        "events/subscribed": 1,
        "events/offers": 2,
        "events/update": 1,
        "offers/sent": 2,
        "offers/accepted": 1,
        "offers/declined": 1,
        "operations": 1,
        "operations/launch": 1,
        "subscribed": 1,
        "tasks/active/task_running": 1,
    }
    assert found["allocator/mesos/offer_filters/roles/*/active"] == 1
    assert found["master/event_queue_messages"] == 7
    assert found["allocator/mesos/allocation_run_latency_ms/count"] >= 2
    assert [name for name in found if name.startswith("mesos_actor_")] == []


def test_tasks_and_resources_have_series_by_role_and_a_failover_counts_no_end_twice() -> None:
    cluster = Cluster(world := MeteredWorld())
    framework, agent_id = world.run()
    cluster.settle()
    world.advance(200)
    world.update(framework, agent_id, TaskState.RUNNING)

    found = samples(cluster)
    assert found['tasks{role="*",state="running"}'] == found['resource_allocated{resource="cpus",role="*"}'] == 1
    assert found['agents{state="ready"}'] == 1
    assert found['tasks_ended_total{role="*",state="failed"}'] == 0
    assert found['task_start_duration_seconds_bucket{le="0.1"}'] == 0
    assert found["task_start_duration_seconds_count"] == 1

    world.update(framework, agent_id, TaskState.FAILED, number=1)
    cluster.settle()
    world.start()
    cluster.advance(30_000)
    assert samples(cluster)['tasks_ended_total{role="*",state="failed"}'] == 1


def test_label_values_are_escaped_and_buckets_are_cumulative() -> None:
    histogram = Histogram()
    for duration_s in (0.001, 0.002, 500):
        histogram.add(duration_s)
    metrics = {series("agent_condition", 'a"\\\n'): 1.0, **histogram.series("task_start_duration_seconds")}

    text = Scrape(defaultdict(float, metrics), "master", ()).encode(open_metrics=True).decode()
    lines = [line.removeprefix("mesos_actor_") for line in text.splitlines()]
    assert r'agent_condition{kind="a\"\\\n"} 1.0' in lines
    for bound, count in (("0.001", 1), ("120.0", 2), ("+Inf", 3)):
        assert f'task_start_duration_seconds_bucket{{le="{bound}"}} {count}.0' in lines


def test_a_quota_is_reported_with_its_consumption() -> None:
    cluster = Cluster(world := MeteredWorld())
    world.run()
    limits = {"cpus": {"value": 2}, "mem": {"value": 1}}
    cluster.call("UPDATE_QUOTA", {"force": True, "quota_configs": [{"role": "*", "limits": limits}]})

    found = samples(cluster)
    assert found['quota_consumed{resource="cpus",role="*"}'] == 1
    assert found['quota_limit{resource="mem",role="*"}'] == 2**20
    assert cluster.ask("/metrics/snapshot").json["allocator/mesos/quota/roles/*/resources/cpus/limit"] == 2


def test_the_launches_of_a_gang_count_as_accepts_and_share_one_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MeteredWorld, "keeps_history", True)
    cluster = Cluster(world := MeteredWorld())
    world.agent("a")
    world.agent("b")
    framework = world.framework()
    tasks = {one.offer_id: command_task(one.agent_id, "true", one.resources) for one in world.offers()}
    accepts = tuple(Accept(framework, (offer_id,), (Launch((task,)),)) for offer_id, task in tasks.items())
    world.deliver(world.master.cluster.frameworks[framework].address, AcceptGang(framework, accepts))

    origins = [one.origin for inbox in world.inbox.values() for one in inbox if isinstance(one, RunTasks)]
    assert [origin and origin.cause for origin in origins] == 2 * [accepts[0].offer_ids[0]]
    assert samples(cluster)['offers_total{outcome="accepted"}'] == 2


def test_the_metrics_of_frameworks_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "MAX_FRAMEWORKS_BYTES", 50_000)
    world = MeteredWorld()
    for number in range(10):
        world.framework(f"{number}" + "x" * 200)

    found = Cluster(world).ask("/metrics/snapshot").json
    assert 0 < sum(len(name) for name in found if "xxx" in name) < 50_000
    assert found["master/frameworks_active"] == 10


def test_the_roles_in_the_metric_of_ended_tasks_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_series, "MAX_ROLES", 2)
    world = MeteredWorld()
    cluster = Cluster(world)
    for number, role in enumerate(("lab/a", "lab/b", "ads")):
        framework = world.framework(name := f"f{number}", roles=(role,))
        world.agent(f"a{number}")
        world.launch(framework, world.offers(name)[:1], task(), name=name)
        cluster.settle()
        world.deliver(f"peer:{name}/framework", Teardown(framework, OperationId(name)))

    roles = {name.split('"')[1] for name in samples(cluster) if name.startswith("tasks_ended")}
    assert roles == {"lab/a", "lab/b", "/other"}
