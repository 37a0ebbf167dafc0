"""A state machine that is written from the guide meets faults, accepts servers, and finds an author's mistakes."""

from collections import Counter
from collections.abc import Callable, Sequence

import pytest
from hypothesis import Phase, seed, settings
from hypothesis.stateful import invariant, precondition, rule, run_state_machine_as_test

from mesos_actor import Framework, LocalError, Offer, Resources, Status, TaskState, command_task
from mesos_actor.simulation import recording
from mesos_actor.testing import SIM_SETTINGS, ActorFailed, ClusterMachine, NotReached, Plan, SimCluster, cluster, faults
from tests.simulation.workloads import ONE_CPU, One

pytestmark = pytest.mark.slow


class Once(Framework):
    """Runs three tasks of 10 s, and stops when each has ended or is unreachable."""

    failover_timeout_s = 86_400

    def __init__(self) -> None:
        self.waiting = ["a", "b", "c"]
        self.over: dict[str, TaskState] = {}

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(Resources.of(cpus=1, mem=32)) if self.waiting else None
            self.accept(offer, [command_task(self.waiting.pop(), ["sleep", "10"], share)] if share else [], refuse_s=60)

    def on_update(self, status: Status) -> None:
        if status.state not in (TaskState.STAGING, TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING):
            self.over[status.task_id] = status.state
        if len(self.over) == 3:
            self.stop()


def search(machine: type[ClusterMachine], examples: int) -> None:
    chosen = settings(
        SIM_SETTINGS, max_examples=examples, stateful_step_count=10, database=None, phases=[Phase.generate]
    )
    run_state_machine_as_test(seed(1)(machine), settings=chosen)


def begun(framework: Framework | Callable[[], Framework]) -> ClusterMachine:
    machine = ClusterMachine()
    machine.MASTERS = 1
    machine.begin(plan=Plan.of([]))
    machine.sim.spawn(framework)
    return machine


@pytest.mark.thorough
def test_most_examples_meet_a_fault_and_many_an_unreachable_task() -> None:
    counts = Counter[str]()

    class Machine(ClusterMachine):
        MASTERS = 1

        def make(self, plan: Plan) -> SimCluster:
            sim = super().make(plan)
            self.once = sim.spawn(Once())
            return sim

        def teardown(self) -> None:
            super().teardown()
            counts["examples"] += 1
            counts["fault"] += bool(self.sim.world.plan.met)
            counts["unreachable"] += TaskState.UNREACHABLE in self.once.over.values()

    search(Machine, examples=100)

    assert counts["fault"] >= 0.8 * counts["examples"]
    assert counts["unreachable"] >= 0.25 * counts["examples"]


def test_most_examples_run_the_authors_rule_and_some_steps_follow_an_unreachable_task() -> None:
    steps: list[list[TaskState | None]] = []

    class Machine(ClusterMachine):
        MASTERS = 1

        def make(self, plan: Plan) -> SimCluster:
            sim = super().make(plan)
            sim.spawn(Once())
            self.seen: list[TaskState | None] = []
            return sim

        @rule()
        def look(self) -> None:
            statuses = self.sim.frameworks[0].statuses
            self.seen.append(statuses[-1].state if statuses else None)

        def teardown(self) -> None:
            super().teardown()  # raises for an example that hypothesis has given up
            steps.append(self.seen)

    search(Machine, examples=60)  # hypothesis draws from our source's constants, so a small sample varies with any edit

    assert sum(map(bool, steps)) >= 0.8 * len(steps)  # hypothesis ends a few examples before their first step
    assert sum(TaskState.UNREACHABLE in states for states in steps) >= len(steps) / 4


def test_a_machine_goes_on_while_none_of_its_rules_applies() -> None:
    class Machine(ClusterMachine):
        MASTERS = 1

        @precondition(lambda self: False)
        @rule()
        def never(self) -> None:
            raise AssertionError("its precondition is false")

    search(Machine, examples=3)


@pytest.mark.parametrize("trouble", ["down", "crash", "crash at sync", "pause", "full disk"])
def test_a_delivered_value_survives_a_crash(trouble: str) -> None:
    class Keeps(Framework):
        failover_timeout_s = 86_400

        def on_start(self) -> None:
            self.found = self.kept.get("value")

        def on_posted(self, value: bytes) -> None:
            self.persist("value", value)

    sim = cluster()
    scheduler = sim.spawn(Keeps)
    sim.run(1)
    troubles: dict[str, Callable[[], object]] = {
        "down": scheduler.crash,
        "crash": lambda: sim.faults.crash(scheduler.name, at_s=sim.now_s, restart_after_s=5),
        "crash at sync": lambda: sim.faults.crash_at_sync(
            scheduler.name, nth=sim.world.plan.asked(faults.DieAtSync(scheduler.name, 0))
        ),
        "pause": lambda: sim.faults.pause(scheduler.name, at_s=sim.now_s, for_s=20),
        "full disk": lambda: sim.faults.fill_disk(scheduler.name, at_s=sim.now_s, for_s=20),
    }
    troubles[trouble]()

    scheduler.deliver(b"five")
    scheduler.crash()
    scheduler.start()
    sim.run(1)

    assert scheduler.framework.found == b"five"


def test_a_server_may_run_for_ever() -> None:
    machine = begun(One(command_task("server", ["sleep", "100000"], ONE_CPU)))
    machine.submit(tasks=2, milliseconds=100)

    machine.teardown()

    assert [process.task_id for process in machine.sim.ledger() if process.works_at(machine.sim.now_s)] == ["server"]


@pytest.mark.parametrize("is_crashed", [False, True])
def test_an_idle_moment_ends_no_example_while_the_scheduler_runs(is_crashed: bool) -> None:
    class Late(One):
        def on_offers(self, offers: Sequence[Offer]) -> None:
            if machine.sim.now_s < 600:
                self.decline(offers, refuse_s=60)
            else:
                super().on_offers(offers)

    machine = begun(lambda: Late(command_task("server", ["sleep", "100000"], ONE_CPU), failover_timeout_s=86_400))
    machine.sim.run(1)
    (scheduler,) = machine.sim.frameworks
    if is_crashed:
        scheduler.crash()

    machine.teardown()

    assert [process.task_id for process in machine.sim.ledger() if process.works_at(machine.sim.now_s)] == ["server"]


def test_a_replaced_host_never_returns_and_its_successor_has_the_same_resources() -> None:
    machine = begun(Framework())
    lost = machine.sim.add_agent("cpus:7;mem:64", {"rack": "b"})
    machine.sim.run(1)

    machine.replace_agent(number=3)
    for number in range(6):
        machine.start_agent(number=number)
    machine.teardown()

    successor = machine.sim.agents[-1]
    assert [agent for agent in machine.sim.agents if not agent.up] == [lost]
    assert successor.settings.resources == lost.settings.resources
    assert successor.settings.attributes == lost.settings.attributes


def test_a_crashed_task_is_reported_as_failed() -> None:
    machine = begun(One(command_task("server", ["sleep", "100000"], ONE_CPU)))
    machine.sim.run(2)

    machine.crash_task(nth=4)
    machine.sim.run(2)

    assert machine.sim.frameworks[0].states("server")[-1] is TaskState.FAILED


def test_a_scheduler_may_stop_while_no_master_hears_it() -> None:
    class Stops(One):
        def on_posted(self, value: object) -> None:
            self.stop()

    scheduler = Stops(command_task("server", ["sleep", "100000"], ONE_CPU), failover_timeout_s=86_400)
    machine = begun(scheduler)
    machine.sim.faults.isolate(scheduler, at_s=2)
    machine.sim.run(3)
    scheduler.post("stop")

    machine.teardown()

    (server,) = machine.sim.ledger()
    assert 60 <= server.end_s <= machine.sim.now_s


def test_a_task_that_is_killed_after_its_launch_was_lost_is_forgotten() -> None:
    class Kills(One):
        def on_posted(self, value: object) -> None:
            self.kill("server")

    scheduler = Kills(command_task("server", ["sleep", "100000"], ONE_CPU))
    sim = cluster(1)
    sim.run(1)
    sim.faults.drop("master", "agent0", nth=sim.world.plan.asked(faults.Drop("master", "agent0", 0)))
    sim.spawn(scheduler)
    sim.run(1)
    sim.spawn(One(command_task("later", ["true"], ONE_CPU)))  # or the leader takes the launch to be still on its way
    sim.run(1)
    scheduler.post("kill")

    sim.run(60)

    assert sim.frameworks[0].states("server") == [TaskState.DROPPED]
    assert list(sim.live_tasks()) == []


def test_a_server_excuses_no_batch_that_never_ends() -> None:
    machine = begun(One(command_task("server", ["sleep", "100000"], ONE_CPU)))
    machine.submit(tasks=1, milliseconds=100_000_000)

    with pytest.raises(NotReached, match="after all went well"):
        machine.teardown()


def test_no_check_of_the_author_hides_the_error_of_a_callback(monkeypatch: pytest.MonkeyPatch) -> None:
    class Raises(Framework):
        def on_offers(self, offers: Sequence[Offer]) -> None:
            raise KeyError("the author's mistake")

    class Machine(ClusterMachine):
        @invariant()
        def spawns(self) -> None:
            self.sim.spawn(Raises())
            self.sim.run(5)

        def teardown(self) -> None:
            super().teardown()
            raise AssertionError("the work is not done")

    monkeypatch.setattr(recording, "current", None)  # or the plugin would doubt this search, which ends at once
    with pytest.raises(ActorFailed, match="the author's mistake"):
        search(Machine, examples=1)


def test_a_post_to_a_crashed_scheduler_raises() -> None:
    sim = cluster()
    scheduler = sim.spawn(Framework)
    sim.run(1)
    scheduler.crash()

    with pytest.raises(LocalError, match="the run of Framework is over"):
        scheduler.framework.post("lost")

    scheduler.start()
    scheduler.framework.post("heard")
