"""An actor whose byte code is of another Python keeps its state, waits, says so, and is taken over by a new `spawn`."""

from typing import Any

import pytest

from mesos_actor import Actor, InvalidInput, NotDelivered, Ref
from mesos_actor.features.user_actors.directory import Directory
from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON, version_text
from mesos_actor.simulation.cluster import user_actors
from mesos_actor.simulation.cluster.workload import UseActors
from mesos_actor.simulation.runs.trial import ClusterShape, Trial, play
from mesos_actor.testing import SimCluster, SimProgram, cluster
from tests.features.jobs.job_cluster import rows

LATER = (THIS_PYTHON[0], THIS_PYTHON[1] + 1)


class Counter(Actor):
    def __init__(self, step: int = 1) -> None:
        self.step = step

    def add(self) -> int:
        self.persist("count", self.persisted("count", 0) + self.step)
        return int(self.persisted("count", 0))

    async def adopt(self) -> Ref[Any]:
        return await self.spawn(Counter, name="child", max_restarts=1)


def kill(sim: SimCluster, actors: SimProgram, name: str) -> None:
    """Restart an actor in a way that counts as no failure of its own."""
    sim.faults.crash(actors.agent_of(name), machine=True, restart_after_s=1)


def waiting_counter(**options: Any) -> tuple[SimCluster, SimProgram]:
    sim = cluster()
    actors = sim.actors()
    assert actors.spawn(Counter, name="visits", detached=True, **options).ask(Counter.add).result() == 1
    sim.user_actors.python = LATER
    kill(sim, actors, "visits")
    sim.run(90)
    return sim, actors


def test_the_actor_waits_and_everybody_is_told_why() -> None:
    sim, actors = waiting_counter(max_restarts=0)
    why = f"it needs Python {version_text(THIS_PYTHON)}, since its code was stored without a source"

    for _ in range(100):  # also during its further attempts
        sim.run(0.7)
        info = actors.info("visits")
        assert info.state == "pending"
        assert info.reason.startswith(why)
    assert info.reason.endswith(f"spawn it again under the same name with Python {version_text(LATER)}")

    (problem,) = rows(sim, "problems")
    assert problem["title"] == "actors-default has 1 actor that waits for another Python"
    assert problem["text"].startswith(f"The actor visits waits, because {why}")
    with pytest.raises(NotDelivered, match=why):
        actors.lookup("visits").options(timeout_s=5).ask("add").result()


def test_a_new_spawn_takes_over_the_state_and_the_waiting_calls() -> None:
    sim, actors = waiting_counter()
    waiting_call = actors.lookup("visits").ask("add")
    sim.run(3_600)

    began_s = sim.now_s
    sim.actors().spawn(Counter, 10, name="visits", detached=True)

    assert waiting_call.result() == 11
    assert sim.now_s - began_s < 5
    assert actors.info("visits").reason == ""
    sim.run(10)
    assert rows(sim, "problems") == []


def test_a_new_spawn_replaces_an_attempt_that_waits_for_capacity() -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    sim.user_actors.other_pythons = {sim.agents[0].host.name: LATER}
    actors.spawn(Counter, name="visits", cpus=1)
    while not actors.info("visits").reason.startswith("it needs Python"):
        sim.run(0.01)
    sim.faults.crash(sim.agents[0], machine=True, restart_after_s=30)
    sim.run(10)

    sim.user_actors.python = LATER
    assert actors.spawn(Counter, name="visits", cpus=0.5).ask(Counter.add).result(90) == 1


def test_the_wait_outlasts_the_leader() -> None:
    sim, actors = waiting_counter()
    sim.faults.crash(sim.master, restart_after_s=1)
    sim.run(30)

    assert actors.info("visits").state == "pending"
    assert actors.spawn(Counter, 10, name="visits", detached=True).ask(Counter.add).result() == 11


def test_a_spawn_that_would_end_the_state_with_its_program_is_refused() -> None:
    _, actors = waiting_counter()

    with pytest.raises(InvalidInput, match="give detached=True, or else its state would end with this program"):
        actors.spawn(Counter, name="visits")


def test_a_spawn_takes_over_before_any_worker_has_refused() -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    actors.spawn(Counter, name="visits", detached=True).ask(Counter.add).result()
    sim.user_actors.python = LATER
    agent = actors.agent_of("visits")
    sim.faults.crash(agent, machine=True, restart_after_s=1)
    while actors.info("visits").state == "running":
        sim.run(0.001)

    assert actors.spawn(Counter, name="visits", detached=True).ask(Counter.add).result(60) == 2


def test_a_running_actor_stays_as_it_is() -> None:
    sim = cluster()
    actors = sim.actors()
    actors.spawn(Counter, name="visits", detached=True).ask(Counter.add).result()
    sim.user_actors.python = LATER

    assert actors.spawn(Counter, name="visits", detached=True).ask(Counter.add).result() == 2
    assert actors.info("visits").restarts == 0


@pytest.mark.parametrize("position", range(3))
def test_the_actor_finds_the_one_host_with_its_python(position: int) -> None:
    sim = cluster(agents=3)
    actors = sim.actors()
    host = sim.agents[position].host.name
    sim.user_actors.python = LATER
    sim.user_actors.other_pythons = {actors.name: THIS_PYTHON, host: THIS_PYTHON}

    counter = actors.spawn(Counter, restart="temporary")

    assert counter.ask(Counter.add).result(15) == 1
    assert actors.agent_of(counter) == host
    assert actors.info(counter).reason == ""


def test_a_refusal_fails_neither_the_parent_nor_the_group() -> None:
    sim = cluster(agents=2)
    actors = sim.actors()
    first, second = actors.spawn_group(Counter, 2, name="pair", max_restarts=1)
    child = second.ask(Counter.adopt).result()
    child.ask(Counter.add).result()
    first.ask(Counter.add).result()
    sim.user_actors.python = LATER

    for actor in (first, child):
        sim.faults.crash(actors.worker_of(actor))
    sim.run(120)

    assert [(info.state, info.state_bytes > 0) for info in actors.actors()] == [
        ("pending", True),
        ("running", False),
        ("pending", True),
    ]
    pair = actors.spawn_group(Counter, 2, name="pair", max_restarts=1)
    assert [member.ask(Counter.add).result() for member in pair] == [2, 1]


def forget_state(directory: Directory, entry: Any, *_: Any) -> None:
    directory._state[entry.name].clear()


def give_up(_directory: Directory, entry: Any, *_: Any) -> None:
    entry.fate = "failed"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "broken"),
    [
        (None, None),
        ((user_actors, "refusal_of", lambda *_: ""), "byte-code-needs-its-python"),
        ((Directory, "_wait_for_python", give_up), "actors-outlive-their-python"),
        (
            (Directory, "_is_free", lambda directory, name, _: not directory._state.get(name)),
            "actors-outlive-their-python",
        ),
        ((Directory, "_wait_for_python", forget_state), "actor-state-survives"),
    ],
    ids=["sound", "no refusal", "fails", "no takeover", "state lost"],
)
def test_a_trial_finds_planted_bugs(monkeypatch: pytest.MonkeyPatch, bug: Any, broken: str | None) -> None:
    if bug:
        monkeypatch.setattr(*bug)

    step = UseActors(0, calls=30, upgrades_python=True)
    found = play(Trial(shape=ClusterShape(masters=1), work=(step,))).broken

    assert (found and found.what) == broken
