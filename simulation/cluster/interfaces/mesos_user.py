"""Simulated frameworks that use Mesos' scheduler API, and whose requests are dropped and repeated.

Like pymesos, a client resubscribes when its stream closes or a call fails, and reconciles its tasks only then. It
therefore depends on the gateway for everything that is lost behind an open stream.
"""

import random
from collections.abc import Iterator, Sequence

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.simulation.cluster.interfaces.gateway import SimGateway
from mesos_actor.simulation.cluster.interfaces.user import fail_later
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import UseMesosApi
from mesos_actor.simulation.judge.record import Process
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.simulation.world.world import InvariantViolation, World

POLL_US = 250_000
"""The interval at which a client polls its event stream."""
RETRY_US = 5_000_000
"""The pause before a client repeats its reconciliation."""
FAILOVER_TIMEOUT_S = 300
"""The failover timeout with which a client subscribes."""
ACTIVE = ("TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_UNREACHABLE")
"""The states of a task that has not ended."""
ROLE = "api"
"""The role in which the framework of `MesosUser` subscribes."""
MAX_ACTIVE = 3
"""The number of active tasks at which `MesosUser` stops launching."""
ENDLESS = "sleep 100000"
"""A command that runs until it is killed."""
COMMANDS = ("true", "exit 3", "sleep 2", "sleep 8", "sleep 20", ENDLESS)
"""The choices for a task's command."""


def task_info(task_id: str, offer: Json, command: str) -> Json:
    """Return a mesos.v1.TaskInfo that runs `command` with one cpu of `offer`."""
    return {
        "name": task_id,
        "task_id": {"value": task_id},
        "agent_id": offer["agent_id"],
        "command": {"value": command},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
    }


class HttpScheduler:
    """A simulated scheduler on Mesos' HTTP API, which launches `tasks` tasks, two at a time, and sends TEARDOWN when
    all have ended.

    Until the world is calm, each call is dropped with probability `loss`, and sent twice with the same probability.
    """

    def __init__(self, world: World, gateways: Sequence[SimGateway], name: str, tasks: int, loss: float) -> None:
        self._world = world
        self._gateways = gateways
        self._name = name
        self._left = tasks
        self._loss = loss
        self._rng = random.Random(f"{world.kernel.seed}/{name}")
        self.framework_id = ""
        self.active: dict[str, Json] = {}
        """The agent of each task whose end the client has not seen."""
        self.ended = False
        self._to_reconcile: set[str] = set()
        self._reconcile_us = 0
        self._subscribe()
        world.schedule.after(POLL_US, self._poll)

    def _subscription(self) -> Json:
        info: Json = {"user": "root", "name": self._name, "failover_timeout": FAILOVER_TIMEOUT_S}
        info["capabilities"] = [{"type": "PARTITION_AWARE"}]
        if self.framework_id:
            info["id"] = {"value": self.framework_id}
        return {"framework_info": info}

    def _subscribe(self) -> None:
        call: Json = {"type": "SUBSCRIBE", "subscribe": self._subscription()}
        if self.framework_id:
            call["framework_id"] = {"value": self.framework_id}
        self._gateway = self._rng.choice(self._gateways)
        self._stream: Exchange = self._gateway.call(call, self._name)

    def _call(self, kind: str, **payload: object) -> None:
        chance = 1.0 if self._world.plan.calm else self._rng.random()
        if chance < self._loss:
            self._gateway.disconnect(self._stream)
        call = {"type": kind, "framework_id": {"value": self.framework_id}, kind.lower(): payload}
        if not self._stream.is_open:
            return
        for _ in range(2 if chance < 2 * self._loss else 1):
            self._gateway.call(call, self._name, self._stream)

    def _poll(self) -> None:
        for event in self._stream.events():
            self._handle(event["type"], event.get(event["type"].lower(), {}))
        if not self._stream.is_open:
            self._subscribe()
        elif self._stream.status and not (self._left or self.active):
            self._call("TEARDOWN")
            self.ended = self._stream.is_open
        elif self._stream.status and self._to_reconcile and self._world.now_us >= self._reconcile_us:
            self._reconcile_us = self._world.now_us + RETRY_US
            tasks = [
                {"task_id": {"value": task_id}, "agent_id": self.active[task_id]}
                for task_id in sorted(self._to_reconcile)
            ]
            self._call("RECONCILE", tasks=tasks)
        if not self.ended:
            self._world.schedule.after(POLL_US, self._poll)

    def _handle(self, kind: str, event: Json) -> None:
        if kind == "SUBSCRIBED":
            self.framework_id = event["framework_id"]["value"]
            self._to_reconcile = set(self.active)
        elif kind == "OFFERS":
            for offer in event["offers"]:
                self._use(offer)
        elif kind == "UPDATE":
            status = event["status"]
            self._to_reconcile.discard(status["task_id"]["value"])
            if status["state"] not in ACTIVE:
                self.active.pop(status["task_id"]["value"], None)
            if "uuid" in status:
                self._call("ACKNOWLEDGE", **{name: status[name] for name in ("agent_id", "task_id", "uuid")})

    def _use(self, offer: Json) -> None:
        tasks = []
        if self._left and len(self.active) < 2:
            self._left -= 1
            tasks.append(task_info(f"t{self._left}", offer, "sleep 2"))
            self.active[f"t{self._left}"] = offer["agent_id"]
        launch = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        self._call("ACCEPT", offer_ids=[offer["id"]], operations=[launch], filters={"refuse_seconds": 2})


class MesosUser(HttpScheduler):
    """A simulated user of Mesos' HTTP API, which carries out the workload step `UseMesosApi` through two gateways of
    its own. It also launches groups and invalid tasks, kills, reserves, suppresses and updates its subscription, and it
    checks the events that it receives.
    """

    def __init__(self, sim: Stage, step: UseMesosApi) -> None:
        self._sim = sim
        #: (task id, state) -> when the state was first reported.
        self._told_s: dict[tuple[str, str], float] = {}
        #: Task id -> the stream that has brought its agent's report of its end.
        self._ended_on: dict[str, Exchange] = {}
        #: The tasks that only end by a kill -> the stream on which that kill was sent.
        self._endless: dict[str, Exchange | None] = {}
        self._invalid: set[str] = set()
        self._avoided_host = step.avoided_host

        masters = [master.address for master in sim.masters]
        first = sum(name.startswith("gateway") for name in sim.world.hosts)
        gateways = [SimGateway(sim.world, masters, f"gateway{number}") for number in (first, first + 1)]
        super().__init__(sim.world, gateways, f"mesos{first}", step.tasks, step.loss)
        sim.final_checks.append(self._check)

    def unfinished(self) -> Iterator[str]:
        if not self.ended:
            yield f"the HTTP framework {self._name}, which awaits {sorted(self.active) or 'offers'},"

    def _subscription(self) -> Json:
        subscription = super()._subscription()
        info = subscription["framework_info"]
        info["roles"] = [ROLE]
        info["capabilities"] += [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}]
        if self._avoided_host:
            constraint = {
                "selector": {"pseudoattribute_type": "HOSTNAME"},
                "predicate": {"text_not_matches": {"regex": self._avoided_host}},
            }
            groups = [{"attribute_constraints": [constraint]}]
            subscription["offer_constraints"] = {"role_constraints": {ROLE: {"groups": groups}}}
        return subscription

    def _handle(self, kind: str, event: Json) -> None:
        super()._handle(kind, event)
        if kind == "UPDATE":
            self._read_status(event["status"])
        elif kind == "UPDATE_OPERATION_STATUS" and "uuid" in event["status"]:
            status = event["status"]
            ids = {name: status[name] for name in ("agent_id", "operation_id")}
            self._call("ACKNOWLEDGE_OPERATION_STATUS", uuid=status["uuid"]["value"], **ids)
        elif kind == "INVERSE_OFFERS":
            answer = self._rng.choice(("ACCEPT_INVERSE_OFFERS", "DECLINE_INVERSE_OFFERS"))
            self._call(answer, inverse_offer_ids=[offer["id"] for offer in event["inverse_offers"]])
        elif kind == "HEARTBEAT" and not self._world.plan.calm:
            self._do_a_chore()

    def _do_a_chore(self) -> None:
        chore = self._rng.choice(("RECONCILE", "RECONCILE_OPERATIONS", "SUPPRESS", "UPDATE_FRAMEWORK"))
        if chore == "UPDATE_FRAMEWORK":
            self._call(chore, **self._subscription())
        else:
            self._call(chore)
        if chore == "SUPPRESS":
            self._call("REVIVE")

    def _use(self, offer: Json) -> None:
        if offer["hostname"] == self._avoided_host:
            self._fail(f"{offer['hostname']} is offered, although the offer constraints exclude that host")

        unreserved = (resource for resource in offer["resources"] if not resource.get("reservations"))
        cpus = sum(resource["scalar"]["value"] for resource in unreserved if resource["name"] == "cpus")
        if cpus < 1 or not self._left or len(self.active) >= MAX_ACTIVE:
            self._call("DECLINE", offer_ids=[offer["id"]], filters={"refuse_seconds": 4})
            return

        operations = self._reserve_and_release() if self._rng.random() < 0.2 else []
        if cpus >= 2 and self._left >= 2 and self._rng.random() < 0.3:
            executor = {"type": "DEFAULT", "executor_id": {"value": f"e{self._left}"}}
            executor["framework_id"] = {"value": self.framework_id}
            group = {"tasks": [self._new_task(offer), self._new_task(offer)]}
            operations.append({"type": "LAUNCH_GROUP", "launch_group": {"executor": executor, "task_group": group}})
        else:
            operations.append({"type": "LAUNCH", "launch": {"task_infos": [self._new_task(offer)]}})
        self._call("ACCEPT", offer_ids=[offer["id"]], operations=operations, filters={"refuse_seconds": 2})

    def _reserve_and_release(self) -> list[Json]:
        reservation = {"type": "DYNAMIC", "role": ROLE, "principal": self._name}
        memory = {"name": "mem", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [reservation]}
        return [
            {"type": kind.upper(), "id": {"value": f"{kind}{self._left}"}, kind: {"resources": [memory]}}
            for kind in ("reserve", "unreserve")
        ]

    def _new_task(self, offer: Json) -> Json:
        self._left -= 1
        task_id = f"t{self._left}"
        self.active[task_id] = offer["agent_id"]
        command = self._rng.choice(COMMANDS)
        if command == ENDLESS:
            self._endless[task_id] = None

        info = task_info(task_id, offer, command)
        if self._rng.random() < 0.08:
            self._invalid.add(task_id)
            del info["command"]
        return info

    def _read_status(self, status: Json) -> None:
        task_id = status["task_id"]["value"]
        state = status["state"]
        self._told_s.setdefault((task_id, state), self._sim.now_s)
        if "uuid" in status and state not in ACTIVE:
            self._ended_on[task_id] = self._stream
        elif "uuid" in status and self._ended_on.get(task_id) is self._stream:
            self._fail(f"{task_id} is reported as {state} after its end")

        # One kill for each stream: behind an open stream, the gateway has to repeat a kill that was lost.
        if state == "TASK_RUNNING" and self._endless.get(task_id, self._stream) is not self._stream:
            self._endless[task_id] = self._stream
            self._call("KILL", task_id=status["task_id"], agent_id=status["agent_id"])

    def _fail(self, text: str) -> None:
        fail_later(self._world, "mesos-events-are-true", text)

    def _check(self) -> None:
        if breach := next(self._breaches(), None):
            raise InvariantViolation(f"mesos-events-are-true: {breach}")

    def _breaches(self) -> Iterator[str]:
        record = self._sim.read_record()
        power_cuts = {trouble.host for trouble in record.troubles if trouble.is_power_cut}
        processes: dict[str, Process] = {}
        for process in record.processes:
            if process.job_id != self.framework_id:
                continue
            if process.task_id in processes or process.task_id in self._invalid:
                yield f"{process.task_id} has started at {process.start_s:.1f} s without a valid launch of its own"
            processes[process.task_id] = process

        for (task_id, state), told_s in self._told_s.items():
            if not _is_true(state, told_s, processes.get(task_id), power_cuts):
                yield f"{task_id} was reported as {state} at {told_s:.1f} s; its process is {processes.get(task_id)}"


def _is_true(state: str, told_s: float, process: Process | None, power_cuts: set[str]) -> bool:
    """Whether a task's process, if there was any, bears out a state. States that admit doubt are always true."""
    if process is None:
        return state not in ("TASK_RUNNING", "TASK_FINISHED")
    match state:
        case "TASK_RUNNING":
            return process.start_s <= told_s
        case "TASK_FINISHED":
            return process.end_s <= told_s and process.exit_status == 0
        case "TASK_FAILED":
            # A success counts only once the task's files are on disk, which a power cut may prevent.
            is_in_doubt = process.host in power_cuts and process.finished_s > told_s
            return process.end_s <= told_s and (is_in_doubt or not process.has_succeeded)
        case "TASK_KILLED":
            return process.end_s <= told_s
    return True
