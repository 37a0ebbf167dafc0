"""Invariants of users' actors: one incarnation runs at a time, calls run once and in order, no commit is lost, no
child outlives its parent, and no byte code runs on another Python.
"""

from mesos_actor.features.user_actors.frames import PROGRAM, WireCall
from mesos_actor.features.user_actors.stored_code import Python
from mesos_actor.features.user_actors.supervisor import ActorSupervisor
from mesos_actor.features.user_actors.worker import Incarnation
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.world import InvariantViolation

type Life = tuple[str, str]
"""An actor's name and the `life` in its task ids."""


class ActorInvariants:
    """A checker that observes all incarnations of the users' actors in a simulated cluster. A violation names the
    invariant, and ends the run.
    """

    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        self._latest: dict[Life, Incarnation] = {}
        #: (channel, number) -> the task id in which the call has started last.
        self._started: dict[tuple[str, int], str] = {}
        #: (task id, channel) -> the number of the call that has started last.
        self._order: dict[tuple[str, str], int] = {}
        #: The values after the latest incarnation's last confirmed commit, and after each later turn that wrote.
        self._candidates: dict[Life, list[dict[str, bytes]]] = {}
        sim.user_actors.observer = self
        sim.user_actors.on_load = self._check_python

    def _check_python(self, machine: str, python: Python) -> None:
        if python != self._sim.user_actors.python_of(machine):
            self._fail("byte-code-needs-its-python", f"a worker on {machine} loads byte code of Python {python}")

    def on_call(self, incarnation: Incarnation, channel: str, call: WireCall) -> None:
        handler, _, number, retry_epoch = call
        task_id = incarnation.task_id
        before = self._started.get((channel, number))
        if before is not None and not retry_epoch:
            self._fail("calls-run-once", f"call {number} of {channel}, {handler}, ran in {before} and in {task_id}")
        if before is None and number < self._order.get((task_id, channel), 0):
            self._fail("calls-keep-their-order", f"call {number} of {channel}, {handler}, is late in {task_id}")
        self._started[channel, number] = task_id
        self._order[task_id, channel] = number

    def on_loaded(self, incarnation: Incarnation) -> None:
        life = _life(incarnation)
        values = incarnation.state.records
        self._check_children()
        latest = self._latest.get(life)
        if latest is None or latest.assignment.epoch < incarnation.assignment.epoch:
            if values not in self._candidates.get(life, [values]):
                self._fail("actor-state-survives", f"{incarnation.task_id} starts without a write that was confirmed")
            self._latest[life] = incarnation
            self._candidates[life] = [dict(values)]

    def on_turn(self, incarnation: Incarnation) -> None:
        life = _life(incarnation)
        values = incarnation.state.records
        if (latest := self._latest[life]) is not incarnation:
            self._fail("one-incarnation-at-a-time", f"{incarnation.task_id} runs after {latest.task_id} has started")
        if values != self._candidates[life][-1]:
            self._candidates[life].append(dict(values))
        self.on_committed(incarnation)

    def on_committed(self, incarnation: Incarnation) -> None:
        life = _life(incarnation)
        if self._latest.get(life) is incarnation and incarnation.state.is_clean:
            del self._candidates[life][:-1]

    def _check_children(self) -> None:
        """A kill may be delayed without limit, so this judges what the supervisors want, and not what still runs."""
        schedulers = [scheduler for master in self._sim.masters for scheduler in master.schedulers.of_other_kinds]
        directories = [scheduler.directory for scheduler in schedulers if isinstance(scheduler, ActorSupervisor)]
        for directory in directories:
            for child in directory.entries.values():
                owner = child.spec.owner
                if child.is_wanted and owner and not owner.startswith(PROGRAM) and owner not in directory.launched:
                    self._fail("children-end-with-their-parent", f"{child.name} is still wanted after {owner} ended")

    def _fail(self, name: str, text: str) -> None:
        """Raise after the current event. Inside it, the error would count as the worker's own failure."""

        def violated(_world: object, _event: object) -> None:
            raise InvariantViolation(f"{name}: at {self._sim.now_s:.3f} s, {text}")

        self._sim.world.invariants.append(violated)


def _life(incarnation: Incarnation) -> Life:
    return incarnation.assignment.name, incarnation.task_id.split(".")[-2]
