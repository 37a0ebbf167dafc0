"""Small scenarios in which the product has once broken a promise."""

from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts, service


def outage_restarts_work() -> SimCluster:
    """The only host is cut off for 35 s. Nothing can replace its task, which is killed when the host returns."""
    sim = hosts("cpus:1")
    sim.play([batch(0, "long", 200)])
    sim.faults.isolate("agent-0", at_s=10, for_s=35)
    return sim


def instance_loses_its_capacity() -> SimCluster:
    """A database crashes once, and a waiting batch takes its cpu during the back-off."""
    sim = hosts("cpus:1")
    sim.play([service(0, "db"), batch(5, "long", 1_000, user="bo"), workload.CrashTask(10 * SECOND_US, "db")])
    return sim


def host_lost_with_leader() -> SimCluster:
    """An instance's host dies together with the leader. The other host has free capacity."""
    sim = hosts("cpus:1")
    sim.play([service(0, "web"), workload.AddAgent(5 * SECOND_US)])
    sim.faults.crash("agent-0", at_s=10, machine=True)
    sim.faults.crash("master-0", at_s=10, restart_after_s=1)
    return sim


def two_instances_on_ephemeral_host() -> SimCluster:
    """An ephemeral host is cut off and removed, while its instance of an `at_most_one` service runs on."""
    sim = hosts()
    spot = workload.AddAgent(0, lasts_us=1_000 * SECOND_US)
    sim.play([spot, service(1, "db", at_most_one=True), workload.AddAgent(5 * SECOND_US)])
    sim.run(6)
    sim.faults.isolate("agent-0", at_s=10, for_s=200)
    return sim


def update_starves() -> SimCluster:
    """A cpu comes free every 20 s, and each time goes to the user with less use."""
    sim = hosts("cpus:2")
    web = service(0, "web")
    update = workload.OrderJob(10 * SECOND_US, "web", instructions.Apply(web.file | {"command": ["sleep", "9999"]}))
    sim.play([web, batch(2, "stream", 20, instances=20, user="bo"), update])
    return sim


def waits_beside_elastic_work() -> SimCluster:
    """A scaled service holds every cpu, and another user wants one of them with the only GPU."""
    sim = hosts("cpus:3;gpus:1")
    web = service(0, "web", ports=1, scale={"min": 1, "max": 9, "http": "/", "combine": "max"})
    sim.play([workload.SetLoad(0, 9), web, batch(30, "train", 10, gpus=1, user="bo")])
    return sim


def exclusive_beside_every_host() -> SimCluster:
    """A small exporter runs on every host, and a job wants a host to itself."""
    sim = hosts("cpus:2")
    sim.play([service(0, "exporter", every_host=True, cpus=0.1), batch(5, "alone", 10, exclusive=True)])
    return sim


def preemption_in_vain() -> SimCluster:
    """A service wants two instances in different racks, and there is one rack."""
    sim = hosts("cpus:1", "cpus:1")
    sim.play([service(0, "db", priority=10, instances=2, constraints=["rack:UNIQUE"]), batch(5, "low", 1_000)])
    return sim


def needless_victim() -> SimCluster:
    """Two urgent tasks fit in the capacity of one large victim, and a small one is killed too."""
    sim = hosts("cpus:3")
    urgent = batch(20, "urgent", 30, instances=2, priority=2)
    sim.play([batch(0, "small", 200), batch(1, "large", 200, cpus=2, priority=1), urgent])
    return sim


def no_plan_for_a_port() -> SimCluster:
    """A job waits for a port that a running task holds. A later job takes the other cpu that the job will need."""
    sim = hosts("cpus:3")
    port = {"http": 1_050}
    first = batch(0, "first", 30, time_limit=40, ports=port)
    second = batch(5, "second", 10, time_limit=40, cpus=2, ports=port)
    sim.play([first, second, batch(20, "later", 200, time_limit=210, cpus=2)])
    return sim


def preempts_past_a_plan() -> SimCluster:
    """A wide job waits for a running task's end. A later job preempts a third one, and takes the wide job's
    capacity."""
    sim = hosts("cpus:4")
    first = batch(0, "first", 100, time_limit=110, cpus=2)
    low = batch(1, "low", 100, time_limit=110, priority=-1)
    wide = batch(5, "wide", 10, time_limit=20, cpus=3)
    sim.play([first, low, wide, batch(20, "later", 200, time_limit=210, cpus=2)])
    return sim


def preemptions_in_a_circle() -> SimCluster:
    """An urgent preemptible task could stop an instance of its user's service. The instance would stop another team's
    sweep, and the sweep would stop the urgent task for its fair share."""
    sim = hosts("cpus:3")
    sweep = batch(1, "sweep", 45, "bo", role="b", instances=20, preemptible=True)
    urgent = batch(20, "urgent", 45, role="a", priority=1, preemptible=True)
    sim.play([service(0, "db", role="a", cpus=2), sweep, urgent])
    return sim


def preempted_instance_takes_other_capacity() -> SimCluster:
    """An urgent batch stops its user's service, whose replacement stops another team's sweep on the same host."""
    sim = hosts("cpus:3")
    sweep = batch(1, "sweep", 20, "bo", role="b", instances=20, preemptible=True)
    sim.play([service(0, "db", role="a", cpus=2), sweep, batch(50, "urgent", 30, role="a", priority=1)])
    return sim


def update_loses_the_capacity_it_freed() -> SimCluster:
    """A scaled service fills the host, and stops an instance for its update. Meanwhile another team submits a batch."""
    sim = hosts("cpus:3")
    web = service(0, "web", ports=1, shutdown_delay=60, scale={"min": 2, "max": 9, "http": "/", "combine": "max"})
    update = instructions.Apply(web.file | {"command": ["sleep", "9999"]})
    sweep = batch(125, "sweep", 200, "bo", role="b")
    sim.play([workload.SetLoad(0, 9), web, workload.OrderJob(100 * SECOND_US, "web", update), sweep])
    return sim


SCENARIOS: dict[str, Callable[[], SimCluster]] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (
        outage_restarts_work,
        instance_loses_its_capacity,
        host_lost_with_leader,
        two_instances_on_ephemeral_host,
        update_starves,
        waits_beside_elastic_work,
        exclusive_beside_every_host,
        preemption_in_vain,
        needless_victim,
        no_plan_for_a_port,
        preempts_past_a_plan,
        preemptions_in_a_circle,
        preempted_instance_takes_other_capacity,
        update_loses_the_capacity_it_freed,
    )
}
