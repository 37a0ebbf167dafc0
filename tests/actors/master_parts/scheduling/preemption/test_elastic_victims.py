"""Which tasks in a leader's tables may yield."""

from mesos_actor.actors.master_parts.scheduling.preemption.candidates import VictimCandidate
from mesos_actor.actors.master_parts.scheduling.preemption.elastic_victims import ElasticTasks
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from tests.features.jobs.job_cluster import submit
from tests.simulation.checks.elastic_scene import MIN_AGE_S, Scene, task


class Service:
    """It has two instances, the older first, and a minimum of one."""

    def __init__(self) -> None:
        sim = Scene(2).sim
        job = submit(sim, "service", task("web", scale={"min": 1, "max": 2, "shell": "count", "interval": 1}))
        sim.run(5)
        state = sim.leader.scheduling.state
        self._state = state

        occupants = [occupant for agent_id in state.hosts for occupant in state.facts.occupants(agent_id)]
        occupants.sort(key=lambda occupant: occupant.since_us)
        tasks = sim.leader.cluster.frameworks[job].tasks.values()
        self.oldest = next(instance for instance in tasks if instance is occupants[0].subject)
        self.holdings = [VictimCandidate(occupant, occupant.load, state.kinds.zero) for occupant in occupants]

    def read_tasks(self, now_us: int = 0) -> ElasticTasks:
        return ElasticTasks(Snapshot(self._state, now_us), MIN_AGE_S * 1_000_000)


def test_the_minimum_is_the_oldest_instance_that_is_not_unhealthy() -> None:
    service = Service()
    for healthy, may_yield in ((None, [False, True]), (True, [False, True]), (False, [True, False])):
        service.oldest.healthy = healthy
        assert [service.read_tasks().includes(holding) for holding in service.holdings] == may_yield


def test_the_minimum_age_counts_from_when_a_task_runs() -> None:
    service = Service()
    due_us = service.holdings[1].occupant.since_us + MIN_AGE_S * 1_000_000

    assert not service.read_tasks(due_us - 1).has_min_age(service.holdings[1])
    assert service.read_tasks(due_us).has_min_age(service.holdings[1])
