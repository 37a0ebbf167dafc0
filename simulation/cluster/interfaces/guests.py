"""Simulated third-party frameworks (guests), which declare no demand, and only accept and decline offers."""

import random
from collections.abc import Iterator, Sequence

from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.features.mesos_api.conversion.translation import Json, resources_of
from mesos_actor.protocol.ids import ExecutorId, TaskId
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.interfaces.gateway import SimGateway
from mesos_actor.simulation.cluster.interfaces.mesos_user import HttpScheduler, task_info
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import RunGuest
from mesos_actor.simulation.judge.record import Guest, Process

EXECUTOR_RESOURCES = Resources.of(cpus=0.1, mem=32)
"""The resources of a guest's executor."""
TICK_S = 5
"""The interval of a guest's periodic timer."""
TICK = "tick"
"""The name of a guest's periodic timer."""


class GuestUser:
    """The simulated owner of a framework that declares no demand (workload step `RunGuest`). It starts a scheduler,
    decides for that scheduler, and keeps the judge's record.
    """

    def __init__(self, sim: Stage, step: RunGuest) -> None:
        self.sim = sim
        self.step = step
        self.size = Resources.parse(step.resources)
        self.name = f"guest{len(sim.guests)}"
        self._rng = random.Random(f"{sim.world.kernel.seed}/{self.name}")

        needed = self.size + EXECUTOR_RESOURCES if step.way == "executor" else self.size
        self.record = Guest(
            user=step.user,
            role=step.role,
            amounts=needed.scalars(),
            avoided_hosts=step.avoided_hosts,
            was_idle=bool(step.idle_s),
            start_s=sim.now_s + step.idle_s,
        )
        sim.guests.append(self.record)

        if step.way == "executor":
            sim.add_executor(self.name, lambda: _Sleeper(self))
        is_native = step.way in ("commands", "executor")
        self._scheduler = (
            sim.add_framework(lambda: _NativeGuest(self), name=self.name, principal=step.user)
            if is_native
            else _MesosGuest(self)
        )

    def unfinished(self) -> Iterator[str]:
        if not self._scheduler.ended:
            yield self.name

    def should_leave(self) -> bool:
        """Whether the faults have ended. From then on the guest wants nothing."""
        if self.sim.world.plan.calm:
            self.record.end_s = min(self.record.end_s, self.sim.now_s)
        return self.sim.world.plan.calm

    def draw_durations_s(self, hostname: str, free: Resources) -> Iterator[float]:
        """Yield the duration of each task that the guest launches on an offer."""
        is_wanted = self.sim.now_s >= self.record.start_s and hostname not in self.step.avoided_hosts
        while is_wanted and free.contains(self.size):
            free -= self.size
            yield round(self.step.task_s * self._rng.uniform(0.5, 1.5), 2)


class _NativeGuest(Framework):
    failover_timeout_s = 600

    def __init__(self, guest: GuestUser) -> None:
        self.name = guest.name
        self.roles = (guest.step.role,)
        self._guest = guest
        self._held: dict[str, Offer] = {}
        self._sleeper = ExecutorInfo(ExecutorId(guest.name), Command(("sleeper",)), EXECUTOR_RESOURCES)

    def on_start(self) -> None:
        self.set_timer(TICK, TICK_S)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self._guest.record.job_id = self.framework_id
        for offer in offers:
            self._held[offer.offer_id] = offer
            self.set_timer(offer.offer_id, self._guest.step.answer_s)

    def on_timer(self, name: str) -> None:
        if self._guest.should_leave():
            self.stop()
        elif name == TICK:
            self.set_timer(TICK, TICK_S)
        else:
            offer = self._held.pop(name)
            self.accept(offer, list(self._make_tasks(offer)), refuse_s=self._guest.step.refuse_s)

    def _make_tasks(self, offer: Offer) -> Iterator[Task]:
        guest = self._guest
        has_executor = guest.step.way == "executor"
        free = offer.resources
        if has_executor and guest.name not in offer.executor_ids:
            free = free.without(EXECUTOR_RESOURCES)

        for duration_s in guest.draw_durations_s(offer.hostname, free):
            task_id = f"t{self.rng.getrandbits(48):x}"
            if has_executor:
                yield executor_task(task_id, self._sleeper, guest.size, f"{offer.hostname} {duration_s}".encode())
            else:
                yield command_task(task_id, ["sleep", str(duration_s)], guest.size)


class _Sleeper(Executor):
    """An executor whose tasks only wait. An executor's tasks are no processes of the host, so the executor writes them
    into the ledger itself.
    """

    def __init__(self, guest: GuestUser) -> None:
        self._guest = guest

    def on_launch(self, task: Task) -> None:
        host, duration_s = task.data.decode().split()
        if not any(process.host == host for process in self._guest.record.executor_work):
            self._add_process(host, "", EXECUTOR_RESOURCES)
        process = self._add_process(host, task.task_id, task.resources)
        process.end_s = process.start_s + float(duration_s)

        self.update(task.task_id, TaskState.RUNNING)
        self.set_timer(task.task_id, float(duration_s))

    def _add_process(self, host: str, task_id: str, resources: Resources) -> Process:
        record = self._guest.record
        now_s = self._guest.sim.now_s
        amounts = resources.scalars()
        process = Process(
            job_id=record.job_id, task_id=task_id, index=-1, host=host, command=(), amounts=amounts, start_s=now_s
        )
        record.executor_work.append(process)
        return process

    def on_timer(self, name: str) -> None:
        if name in self.tasks:
            self.update(TaskId(name), TaskState.FINISHED)


class _MesosGuest(HttpScheduler):
    def __init__(self, guest: GuestUser) -> None:
        self._guest = guest
        self._amounts = {name: {"value": milli / 1_000} for name, milli in guest.size.scalars().items()}
        self._resources = [{"name": name, "type": "SCALAR", "scalar": value} for name, value in self._amounts.items()]

        sim = guest.sim
        gateway = SimGateway(sim.world, [master.address for master in sim.masters], f"gateway-{guest.name}")
        super().__init__(sim.world, [gateway], guest.step.user, tasks=1, loss=0)

    def _subscription(self) -> Json:
        subscription = super()._subscription()
        step = self._guest.step
        info = subscription["framework_info"]
        info["role"] = step.role
        info["capabilities"].append({"type": "GPU_RESOURCES"})
        if step.way == "offer_filters":
            minimum = {"quantities": [{"quantities": self._amounts}]}
            info["offer_filters"] = {step.role: {"min_allocatable_resources": minimum}}
        return subscription

    def _handle(self, kind: str, event: Json) -> None:
        super()._handle(kind, event)
        self._guest.record.job_id = self.framework_id
        if kind == "SUBSCRIBED" and self._guest.step.way == "REQUEST":
            self._call("REQUEST", requests=[{"resources": self._resources}])
        if self._guest.should_leave():
            self._left = 0

    def _use(self, offer: Json) -> None:
        free = resources_of(offer["resources"]) if self._left else Resources()
        tasks = []
        for duration_s in self._guest.draw_durations_s(offer["hostname"], free):
            task = task_info(f"t{self._rng.getrandbits(48):x}", offer, f"sleep {duration_s}")
            tasks.append(task | {"resources": self._resources})

        launch = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        filters = {"refuse_seconds": self._guest.step.refuse_s}
        self._call("ACCEPT", offer_ids=[offer["id"]], operations=[launch], filters=filters)
