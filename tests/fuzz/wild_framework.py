"""A framework of the team `lab` that sends random messages. Most are valid, so they get past the validation."""

import itertools
import random

from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.executor import Executor
from mesos_actor.protocol.errors import InvalidInput, LocalError
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, OperationId, Role, TaskId
from mesos_actor.protocol.labels import PRIORITY_LABEL
from mesos_actor.protocol.messages import scheduler
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.values import Command, Demand, Filters, FrameworkInfo, Launch, Offer, Task
from mesos_actor.protocol.priorities import REVOCABLE_LABEL
from mesos_actor.protocol.resources import operations
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.mounts import mount_of
from mesos_actor.testing import SimCluster
from tests.simulation.workloads import worker

ROLES = tuple(map(Role, ("lab", "lab/a", "lab/b", "lab/a/c")))
EXECUTORS = ("w1", "w2")
STUBBORN = "stubborn"
"""A command that never ends, and ignores SIGTERM."""
_LINES = ("true", "false", "sleep 0.5", "sleep 3", "sleep 99", STUBBORN)
_REUSED_IDS = ("a", "b", "a.0", "a.0:s", "w1")
_AMOUNTS_MILLI = {"cpus": (10, 500, 1_000), "gpus": (1_000,)}
_SHAPES = (
    *map(Resources.parse, ("cpus:1;mem:32", "cpus:3;mem:32", "gpus:1", "ports:[1-2]", "foo:1", "mem:4000")),
    *map(Resources.parse, ("cpus(lab):1", "disk:9000;cpus:0.1")),
    Resources.parse("cpus:1;mem:32").as_revocable(),
)
_QUERIES = ("why", "quotas", "volumes", "resources", "tasks", "roles", "problems")


class WildExecutor(Executor):
    """Reports the states that a task's data names, and ignores kills."""

    def on_launch(self, task: Task) -> None:
        for name in task.data.decode().split():
            self.update(task.task_id, TaskState[name])

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        pass


class WildFramework(Actor):
    """Speaks the protocol itself, and acknowledges four of five updates."""

    def __init__(self, sim: SimCluster, seed: int) -> None:
        self._sim = sim
        self._rng = random.Random(seed)
        self._names = (f"n{seed}-{number}" for number in itertools.count())
        self._id = FrameworkId("")
        self._roles = ROLES
        self._offers: list[Offer] = []
        self._tasks: list[tuple[TaskId, AgentId]] = []
        self._reserved: list[tuple[AgentId, Resource]] = []

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("act", 1_000)

    def on_timer(self, ctx: Context, name: str) -> None:
        ctx.set_timer("act", self._rng.choice((1, 1_000, 30_000, 200_000)))
        leader = self._sim.leading_host()
        if leader is not None and (message := self._message()) is not None:
            ctx.send(leader.address, message)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        match message:
            case scheduler.Subscribed():
                self._id, self._offers = message.framework_id, []
            case scheduler.Offers(offers=offers):
                self._offers += offers
                offered = ((one.agent_id, entry) for one in offers for entry in (*one.resources, *one.shared_volumes))
                self._reserved += (pair for pair in offered if pair[1].details)
            case scheduler.Rescind():
                self._offers = [one for one in self._offers if one.offer_id not in message.offer_ids]
            case scheduler.Refused(reason="removed"):
                self._id = FrameworkId("")
            case scheduler.Refused(reason="not-subscribed") if self._id:
                ctx.send(sender, self._subscribe())
            case scheduler.Update(status=status) if status.update_id and self._rng.random() < 0.8:
                ctx.send(sender, scheduler.Acknowledge(self._id, status.agent_id, status.task_id, status.update_id))
            case _:
                pass

    def _message(self) -> Message | None:
        if not self._id:
            return self._subscribe()
        kinds = (self._subscribe, self._control, self._demand, self._about_task, self._release, self._answer)
        return self._rng.choices(kinds, (5, 10, 9, 9, 3, 64))[0]()

    def _subscribe(self) -> Message:
        rng = self._rng
        self._roles = tuple(rng.sample(ROLES, rng.randrange(len(ROLES) + 1)))
        labels = {PRIORITY_LABEL: str(rng.randrange(3))} | ({REVOCABLE_LABEL: "1"} if rng.random() < 0.3 else {})
        timeout_ms = rng.choice((0, 9_000, 99_000))
        info = FrameworkInfo("wild", roles=self._roles, failover_timeout_ms=timeout_ms, labels=labels)
        return scheduler.Subscribe(info, self._id, operation_id=OperationId(next(self._names)))

    def _control(self) -> Message:
        rng = self._rng
        query = Query(OperationId("q"), rng.choice(_QUERIES), {"framework_id": self._id} if rng.random() < 0.5 else {})
        kinds = (scheduler.Teardown, scheduler.Unsubscribe, scheduler.Suppress, scheduler.Revive)
        return rng.choices([*(kind(self._id) for kind in kinds), query], (1, 1, 2, 10, 6))[0]

    def _demand(self) -> Message:
        rng, is_gang = self._rng, self._rng.random() < 0.3
        constraints = ((), (), ("hostname==agent0",), ("hostname:UNIQUE",))
        demands = (
            Demand(role, rng.choice(_SHAPES), rng.choice((0, 1, 2, 7)), rng.random() < 0.3, is_gang, 0, where)
            for role, where in zip(self._roles, rng.choices(constraints, k=rng.randrange(4)), strict=False)
        )
        return scheduler.RequestDemand(self._id, tuple(demands))

    def _about_task(self) -> Message | None:
        if not self._tasks:
            return None
        rng = self._rng
        task_id, agent_id = rng.choice(self._tasks[-20:])
        kill = scheduler.Kill(self._id, task_id, rng.choice((agent_id, AgentId(""))), rng.choice((-1, 0, 10**9)))
        stop = scheduler.StopExecutor(self._id, agent_id, ExecutorId(rng.choice((task_id, *EXECUTORS))))
        return rng.choice((kill, stop, scheduler.Reconcile(self._id, ((task_id, agent_id),))))

    def _release(self) -> Message | None:
        if not self._reserved:
            return None
        agent_id, entry = self._rng.choice(self._reserved[-30:])
        undo = operations.destroy_volume if entry.volume_id else operations.unreserve
        return ChangeResources(OperationId(next(self._names)), agent_id, (undo(Resources((entry,))),))

    def _answer(self) -> Message | None:
        if not self._offers:
            return None
        rng = self._rng
        offer, filters = self._offers.pop(rng.randrange(len(self._offers))), Filters(rng.choice((0, 100, 5_000)))
        if (chance := rng.random()) < 0.15:
            return scheduler.Decline(self._id, (offer.offer_id,), filters)
        if chance < 0.3:
            both = (offer, *self._offers[:1])
            accepts = (scheduler.Accept(self._id, (one.offer_id,), self._launches(one), filters) for one in both)
            return scheduler.AcceptGang(self._id, tuple(accepts))
        more = (one.offer_id for one in self._offers if one.agent_id == offer.agent_id and rng.random() < 0.5)
        return scheduler.Accept(self._id, (offer.offer_id, *more), self._launches(offer), filters)

    def _launches(self, offer: Offer) -> tuple[Launch, ...]:
        rest, launches = offer.resources, list[Launch]()
        for _ in range(self._rng.choice((1, 1, 2, 4))):
            part = self._part(rest)
            if self._rng.random() > 0.4:
                launches.append(Launch(self._new_tasks(offer, part)))
                self._tasks += ((task.task_id, offer.agent_id) for task in launches[-1].tasks)
                rest = rest.without(part)
            elif (operation := self._operation(offer, rest, part)) is not None:
                launches.append(Launch((), preceded_by=operation))
                if not operation.error() and rest.contains(operation.consumed):
                    rest += Resources(tuple(entry for entry in operation.result if not entry.is_shared))
                    rest = rest.without(operation.consumed)
        return tuple(launches)

    def _part(self, resources: Resources) -> Resources:
        rng, part = self._rng, list[Resource]()
        for entry in resources:
            if rng.random() > (0.85 if entry.name in ("cpus", "mem") else 0.35):
                continue
            if entry.ranges:
                part.append(replace(entry, ranges=((entry.ranges[0][0], entry.ranges[0][0]),)))
            elif entry.volume_id or entry.items or rng.random() < 0.1:
                part.append(entry)
            else:
                most = rng.choice(_AMOUNTS_MILLI.get(entry.name, (32_000, 64_000, 500_000)))
                part.append(replace(entry, scalar=min(entry.scalar, most)))
        return Resources(tuple(part))

    def _operation(self, offer: Offer, rest: Resources, part: Resources) -> operations.ResourceOperation | None:
        rng, name = self._rng, self._rng.choice(("", "x", next(self._names)))
        plain = [entry for entry in part if not entry.volume_id]
        disks = [entry for entry in plain if entry.name == "disk" and entry.role != "*"]
        volumes = [*rest.volumes(), *offer.shared_volumes]
        volume = Resources(tuple(rng.sample(volumes, min(1, len(volumes)))))
        others = Resources(tuple(entry for entry in plain if entry.role != offer.role))
        made = (
            lambda: operations.reserve(others, offer.role, labels=rng.choice((None, {"a": "b"})), operation_id=name),
            lambda: operations.unreserve(Resources(tuple(one for one in plain if one.details)), operation_id=name),
            lambda: operations.create_volume(
                Resources(tuple(disks[:1])), rng.choice("uvw"), "data", shared=rng.random() < 0.4, operation_id=name
            ),
            lambda: operations.destroy_volume(volume, operation_id=name),
            lambda: operations.resize_volume(volume, rng.choice((5, 200)), operation_id=name),
        )
        try:
            return rng.choices(made, (2, 1, 2, 1, 1))[0]()
        except InvalidInput, LocalError:  # there is nothing of that kind in this offer
            return None

    def _new_tasks(self, offer: Offer, part: Resources) -> tuple[Task, ...]:
        rng, count = self._rng, self._rng.choice((1, 1, 2, 3))
        names = [TaskId(next(self._names) if rng.random() < 0.7 else rng.choice(_REUSED_IDS)) for _ in range(count)]
        if (chance := rng.random()) < 0.35:
            own = rng.choice((Resources.of(cpus=0.1, mem=32), Resources.of(mem=32), part))
            executor = replace(worker(rng.choice(EXECUTORS)), resources=own)
            states = (b"", b"RUNNING", b"RUNNING FINISHED", b"FAILED")
            sizes = (part, Resources.of(mem=1))
            return tuple(Task(one, rng.choice(sizes), executor=executor, data=rng.choice(states)) for one in names)
        mounts = tuple(mount_of(entry) for entry in offer.shared_volumes if rng.random() < 0.5)
        commands = (Command(tuple(rng.choice(_LINES).split()), mounts=mounts) for _ in names)
        grace_ms = rng.choice((0, 1_000, 99_000))
        tasks = [Task(one, part, command, kill_grace_ms=grace_ms) for one, command in zip(names, commands, strict=True)]
        if chance < 0.5:
            group, shared = rng.choice("gh"), ExecutorId(rng.choice(("", "w1", "e")))
            return tuple(replace(one, group=group, group_executor=shared, sidecar=rng.random() < 0.3) for one in tasks)
        return (tasks[0], *(replace(one, queued=chance < 0.75) for one in tasks[1:]))
