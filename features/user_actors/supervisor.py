"""The supervisor: the scheduler of a namespace of users' actors. The cluster runs it as a job, so it outlives programs
and masters.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from functools import partial

import msgspec

from mesos_actor._version import __version__
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import first_unmet, parse_constraint, with_constraints
from mesos_actor.features.jobs.ends import AttemptEnd, is_over, read_end
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.directory import Directory, Entry
from mesos_actor.features.user_actors.frames import Assignment, Name, encode
from mesos_actor.features.workers.environment import BUILDING, Environment, with_modules
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, Role, TaskId, id_number
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.messages.jobs import Fault, Pending, Progress
from mesos_actor.protocol.messages.scheduler import Instruction
from mesos_actor.protocol.messages.values import Demand, ExecutorInfo, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import Source, TaskState, is_terminal, must_be_killed
from mesos_actor.protocol.validation.workdirs import WorkdirName, workdir_labels

WORKER_MODULE = "mesos_actor.actor_worker"
"""The module that an agent runs as a worker of actors."""
WORKER = Environment().command(WORKER_MODULE).argv
"""The command line of a worker in the agent's own Python environment."""
WORKER_RESOURCES = Resources.of(mem=48)
"""A worker's own needs: a Python interpreter with our transport."""
KILL_GRACE_S = 4.0
"""An incarnation that has not ended this long after a kill is blocked, and its worker is shut down."""
SHUTDOWN_GRACE_MS = 2_000
"""How long a worker that is shut down may take to exit."""
FAILOVER_TIMEOUT_S = 10 * 365 * 86_400.0
"""The supervisor's failover timeout, in effect for ever. The actors' state is in the job's record, which must survive
any outage.
"""
CHECK_S = 5.0
"""The interval of the supervisor's periodic checks."""
FIRST_LOOK_S = 2.0
"""How long actors wait before the leader is first asked whether they fit."""
NEXT_LOOK_S = 30.0
"""The interval at which the leader is asked again whether waiting actors fit."""
IDLE_S = 60.0
"""The supervisor of an empty namespace ends after this time. The next program submits it again."""
MAX_SHAPES = 20
"""Limit on the kinds of waiting actors that are declared as demand."""
_PATIENCE = "patience/"
"""Followed by a task's id: the timer that ends the wait for its unreachable host."""
_REQUESTS = msgspec.json.Decoder(frames.SupervisorRequest | frames.Show)
_FROM_WORKER = msgspec.msgpack.Decoder(frames.FromWorker)


class NamespaceSpec(msgspec.Struct, frozen=True):
    """The spec of the job that supervises one namespace of actors."""

    namespace: Name
    role: str = "*"


class ActorSupervisor(BuiltInFramework):
    """The scheduler that starts and restarts the actors of one namespace, as its `Directory` decides, and answers
    programs and workers.
    """

    def __init__(self, spec: NamespaceSpec) -> None:
        self.name = f"actors-{spec.namespace}"
        self.roles = (spec.role,)
        self.failover_timeout_s = FAILOVER_TIMEOUT_S
        self.directory = Directory({}, self.persist, 0)
        self.labels = self._wanted_labels()
        #: The names for which offers were asked; None: nothing was declared on this connection.
        self._declared: list[str] | None = None
        self._killed_s: dict[str, float] = {}
        self._used_s = 0.0
        #: What the latest queries `fit` have asked, by their operation ids.
        self._asked: dict[str, Needs] = {}
        #: Why no host can hold an actor with these needs, as the leader has last answered.
        self._obstacles: dict[Needs, str] = {}

    def on_start(self) -> None:
        self.directory = Directory(self.kept, self.persist, self.now_s)
        self.labels = self._wanted_labels()
        self._used_s = self.now_s
        self.set_timer("check", CHECK_S)

    def _wanted_labels(self) -> dict[str, str]:
        return {"mesos-actor/kind": "actors", **workdir_labels(self.directory.workdirs())}

    def on_registered(self, framework_id: FrameworkId) -> None:
        if launched := self.directory.launched:
            self.reconcile({task_id: entry.agent_id for task_id, entry in launched.items()})
        for task_id, entry in launched.items():
            self.message(entry.agent_id, entry.executor_id, encode(frames.Remind(task_id)))
        self._declared = None
        self.directory.away.clear()  # their hosts may have returned unheard; the reconciliation tells
        self.set_timer("act", 0)

    def on_instruction(self, instruction: Instruction) -> None:
        try:
            request = _REQUESTS.decode(instruction.data)
            if isinstance(request, frames.Show):
                actors = [location.info for location in self.directory.locate(self.directory.entries)]
                self.answer(instruction, data=msgspec.json.encode({"name": self.name, "actors": actors}))
                return
            if isinstance(request, frames.Spawn):
                self._check_role(request)
            locations = self.directory.execute(request, self.now_s)
        except (msgspec.DecodeError, UnicodeDecodeError, InvalidInput) as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error), data=frames.BY_SUPERVISOR)
        except Unavailable as error:
            self.answer(instruction, ok=False, reason="busy", text=str(error))
        else:
            self._used_s = self.now_s
            output = [] if isinstance(request, frames.Spawn) else self.directory.take_output(request.owner)
            self.answer(instruction, data=msgspec.json.encode(frames.RequestResult(locations, output)))
            if not isinstance(request, frames.Locate):
                self.set_timer("act", 0)

    def _check_role(self, request: frames.Spawn) -> None:
        """Raise InvalidInput if the program has named another role, or has stored its modules for another team."""
        role = self.roles[0]
        workdir = WorkdirName.parse(request.spec.workdir)
        is_foreign = workdir is not None and role != "*" and workdir.team not in ("", role.partition("/")[0])
        if is_foreign or request.role not in ("*", role):
            text = f"{self.name} has the role {role!r}, not {request.role!r}"
            raise InvalidInput(f"role: {text}; name that role, or use another namespace")

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        if data[:1] == BUILDING:
            self.directory.on_building(executor_id, data[1:].decode(errors="replace"), self.now_s)
            return
        try:
            message = _FROM_WORKER.decode(data)
        except (msgspec.DecodeError, UnicodeDecodeError):
            self.shut_down_executor(agent_id, executor_id)  # its actors fail, and their supervision applies
        else:
            if answer := self.directory.on_worker(executor_id, message, self.now_s):
                self.message(agent_id, executor_id, encode(answer))
            if isinstance(message, frames.Delegate):
                self.set_timer("act", 0)

    def on_update(self, status: Status) -> None:
        entry = self.directory.launched.get(status.task_id)
        if entry is None:
            if status.agent_id and must_be_killed(status.state):
                self.kill(status.task_id, status.agent_id)
            return

        reason = status.data.decode(errors="replace") or status.message or f"its task is {status.state.lower()}"
        if status.state is TaskState.UNREACHABLE and not entry.fate:
            self._note_absence(entry, reason, status.patience_ms)
        elif is_over(status):
            is_confirmed = status.source is not Source.MASTER and is_terminal(status.state)
            # Nothing of a dropped incarnation counts, since it needs the supervisor's grant to begin.
            end = AttemptEnd.DROPPED if status.state is TaskState.DROPPED else read_end(status)
            self._on_ended(status.task_id, end, reason, is_confirmed)
        elif self.directory.away.pop(status.task_id, None) is not None:
            self.directory.waits_for.pop(entry.name, None)
            self.set_timer("act", 0)

    def _note_absence(self, entry: Entry, reason: str, patience_ms: int) -> None:
        """Seek capacity for the actor's next incarnation. An actor that gets none waits for its host for a while."""
        self.directory.away[entry.task_id] = reason
        self.set_timer("act", 0)
        if entry.spec.restart == "temporary":
            self.set_timer(_PATIENCE + entry.task_id, patience_ms / 1_000)

    def _give_up(self, task_id: str) -> None:
        """End an incarnation that is away."""
        self._on_ended(task_id, AttemptEnd.HOST_LOST, self.directory.away[task_id], is_confirmed=False)

    def _waiting(self) -> list[Entry]:
        """The actors for which capacity is sought."""
        return [*self.directory.replaceable(self.now_s), *self.directory.startable(self.now_s)]

    def _on_ended(self, task_id: str, end: AttemptEnd, reason: str, is_confirmed: bool) -> None:
        self.directory.on_ended(task_id, end, reason, is_confirmed, self.now_s)
        self._killed_s.pop(task_id, None)
        self._declared = None
        self.set_timer("act", 0)

    def on_timer(self, name: str) -> None:
        if self.connected and name.removeprefix(_PATIENCE) in self.directory.away:
            self._give_up(name.removeprefix(_PATIENCE))
        elif name == "fit" and self.directory.startable(self.now_s):
            self.set_timer("fit", NEXT_LOOK_S)
            self._ask_for_obstacles()
        elif name == "check":
            self.set_timer("check", CHECK_S)
            self.directory.expire_owners(self.now_s)
            self.directory.end_overdue(self.now_s)
            # This need not hold up a spawn: the masters keep a new archive for a while even if no job names it.
            if self.labels != self._wanted_labels():
                self.labels = self._wanted_labels()
                self.update_info()
            if not self.directory.is_empty:
                self._used_s = self.now_s
            elif self.now_s - self._used_s > IDLE_S:
                self.stop()
                return
        if self.connected:
            self._kill_unwanted()
            self._declare()

    def _kill_unwanted(self) -> None:
        for task_id, entry in self.directory.launched.items():
            if entry.fate and task_id not in self._killed_s:
                self._killed_s[task_id] = self.now_s
                self.kill(task_id, entry.agent_id, KILL_GRACE_S)
                self.set_timer("overdue", KILL_GRACE_S + 0.001)
            elif entry.fate and self.now_s - self._killed_s[task_id] > KILL_GRACE_S:
                self.shut_down_executor(entry.agent_id, entry.executor_id)

    # -- placement ----------------------------------------------------------------------------------------------------

    def _declare(self) -> None:
        """Ask for offers if the waiting actors have changed."""
        if (at_s := self.directory.next_start_s(self.now_s)) is not None:
            self.set_timer("delayed", at_s - self.now_s + 0.001)
        waiting = self._waiting()
        names = [entry.name for entry in waiting]
        if names == self._declared:
            return
        has_new = not set(names) <= set(self._declared or ())
        self._declared = names
        self.request_demand(
            with_constraints(
                (Demand(Role(self.roles[0]), shape, count, spread), map(parse_constraint, constraints))
                for (shape, constraints, spread), count in _shapes(waiting)
            )
        )
        if not names:
            self._obstacles.clear()
            self.suppress()
        elif has_new:
            for entry in waiting:
                self.directory.waits_for.setdefault(entry.name, self._no_capacity(entry.spec.constraints))
            self.set_timer("fit", FIRST_LOOK_S)
            self.revive()

    def _needs_of(self, entry: Entry) -> Needs:
        return Needs(Role(self.roles[0]), entry.spec.resources + WORKER_RESOURCES, entry.spec.constraints)

    def _ask_for_obstacles(self) -> None:
        counts = Counter(map(self._needs_of, self.directory.startable(self.now_s)))
        wanted = [needs for needs, _ in counts.most_common(MAX_SHAPES)]
        self._obstacles = {needs: self._obstacles.get(needs, "") for needs in wanted}

        # With the time in the id, a late answer is not taken for the answer to a newer question.
        self._asked = {f"fit-{self.now_s:.0f}-{number}": needs for number, needs in enumerate(wanted)}
        for operation_id, needs in self._asked.items():
            self.query("fit", needs.match(), operation_id)

    def on_rows(self, result: QueryResult) -> None:
        needs = self._asked.pop(result.operation_id, None)
        if needs is None or result.next or not (result.rows or self._obstacles.get(needs)):
            return

        obstacle = f"for the actor with its worker, {json.loads(result.rows[0])['text']}" if result.rows else ""
        self._obstacles[needs] = obstacle
        for entry in self.directory.startable(self.now_s):
            if self._needs_of(entry) == needs:
                self.directory.waits_for[entry.name] = obstacle or self._no_capacity(needs.constraints)

    def _no_capacity(self, constraints: Sequence[str]) -> str:
        hosts = f"no host that meets {', '.join(constraints)}" if constraints else "no host"
        return f"{hosts} has capacity for it yet; see: {command('why', id_number(self.framework_id))}"

    def on_offers(self, offers: Sequence[Offer]) -> None:
        sites = [_Site(offer) for offer in offers]
        by_agent = {site.offer.agent_id: site for site in sites}
        for entry in self.directory.launched.values():
            if site := by_agent.get(AgentId(entry.agent_id)):
                site.note(entry, entry.executor_id in site.offer.executor_ids)

        why = self._place_startable(sites)
        for entry in self.directory.replaceable(self.now_s):
            if entry.task_id in self.directory.away and any(site.has_capacity_for(entry) for site in sites):
                self._give_up(entry.task_id)
                why = self._place_startable(sites)

        for site in sites:
            if site.tasks:
                self.accept(site.offer, site.tasks)
            else:
                self.decline(site.offer, why=why)
        self._declare()

    def _place_startable(self, sites: Sequence[_Site]) -> str:
        """Place the actors that may start. Returns why the last of them does not fit; empty if it does."""
        why = ""
        for entry in self.directory.startable(self.now_s):
            for site in sorted(sites, key=partial(_Site.rank, group=entry.spec.group)):
                if not (why := site.place(entry, self.directory)):
                    break
                self.directory.waits_for[entry.name] = self._obstacles.get(self._needs_of(entry)) or why
        return why

    def progress(self, now_s: float) -> Progress:
        """Return the numbers of actors, for `status` and the web page."""
        entries = self.directory.entries.values()
        waiting = [*self.directory.replaceable(now_s), *self.directory.startable(now_s)]
        running = len(self.directory.launched) - len(self.directory.away)
        return Progress(
            wanted=sum(entry.is_wanted for entry in entries),
            running=running,
            ready=running,
            failed=sum(entry.fate == "failed" for entry in entries),
            pending=tuple(Pending("", count, shape, texts) for (shape, texts, _), count in _shapes(waiting)),
            faults=(Fault("unplaced", len(waiting)),) if waiting else (),
        )


def _shapes(entries: list[Entry]) -> list[tuple[tuple[Resources, tuple[str, ...], bool], int]]:
    """Count the actors by their resources, their constraints, and whether they are spread."""
    shapes = (
        (entry.spec.resources + WORKER_RESOURCES, entry.spec.constraints, bool(entry.spec.group)) for entry in entries
    )
    return Counter(shapes).most_common(MAX_SHAPES)


def _process_key(entry: Entry) -> object:
    spec = entry.spec
    code = (entry.modules, spec.workdir, spec.environment, spec.image, encode(spec.surroundings))
    return code, spec.secrets, spec.credential, spec.lane_ports, frozenset(spec.env.items())


class _Site:
    """An offer that is being filled, and the actors on its agent."""

    def __init__(self, offer: Offer) -> None:
        self.offer = offer
        self.tasks: list[Task] = []
        self._free = offer.resources
        self._carried_bytes = 0
        self._members: Counter[str | None] = Counter()
        #: What actors must have in common to share a worker -> an actor in such a worker.
        self._shared: dict[object, Entry] = {}

    def note(self, entry: Entry, has_worker: bool) -> None:
        """Count an actor on this agent."""
        self._members[entry.spec.group] += entry.spec.group is not None
        if entry.spec.shared and has_worker and entry.release == __version__:
            self._shared[_process_key(entry)] = entry

    def rank(self, group: str | None) -> tuple[int, int]:
        """Lower is better: members of a group avoid each other, and then the most free cpus win."""
        return self._members[group], -self._free.scalar("cpus")

    def has_capacity_for(self, entry: Entry) -> bool:
        """Whether the actor would fit here."""
        if first_unmet(map(parse_constraint, entry.spec.constraints), self.offer):
            return False
        has_worker = entry.spec.shared and _process_key(entry) in self._shared
        needed = entry.spec.resources if has_worker else entry.spec.resources + WORKER_RESOURCES
        return self._free.take(needed) is not None

    def place(self, entry: Entry, directory: Directory) -> str:
        """Add the task of the actor's next incarnation, or return why it does not fit."""
        spec = entry.spec
        offer = self.offer
        if unmet := first_unmet(map(parse_constraint, spec.constraints), offer):
            return unmet
        environment = directory.environment_of(entry)
        carried_bytes = len(environment.requirements) + len(encode(spec.surroundings))
        if self._carried_bytes + carried_bytes > MAX_TASKS_BYTES // 2:
            return "the actor waits for the next offer, because one message holds no more"
        neighbour = self._shared.get(_process_key(entry)) if spec.shared else None
        overhead = Resources() if neighbour else self._free.take(WORKER_RESOURCES)
        share = None if overhead is None else (self._free - overhead).take(spec.resources)
        if overhead is None or share is None:
            return f"the actor needs {spec.resources + WORKER_RESOURCES}; {offer.hostname} offers {self._free}"
        self._free = self._free - overhead - share
        worker = (neighbour.executor_id, neighbour.executor_resources) if neighbour else (entry.task_id, overhead)
        self._carried_bytes += carried_bytes
        command = with_modules(environment.command(WORKER_MODULE, spec.surroundings), spec.workdir)
        secrets = tuple(dict.fromkeys(spec.secrets + command.secrets))
        command = msgspec.structs.replace(command, env=spec.env, secrets=secrets, credential=spec.credential)
        executor = ExecutorInfo(ExecutorId(worker[0]), command, worker[1], SHUTDOWN_GRACE_MS)
        data = encode(Assignment(entry.name, entry.epoch, spec.shared, spec.lane_ports, program=entry.program))
        self.tasks.append(Task(TaskId(entry.task_id), share, executor=executor, name=entry.name, data=data))
        directory.launch(entry, offer.agent_id, offer.hostname, *worker)
        self.note(entry, has_worker=True)
        return ""


def supervisor_of(spec: object) -> ActorSupervisor:
    """Return the scheduler of a job of the kind `actors`. Raises InvalidInput for an invalid spec."""
    try:
        return ActorSupervisor(msgspec.convert(spec, NamespaceSpec))
    except msgspec.ValidationError as error:
        raise InvalidInput(f"the namespace's spec is invalid: {error}") from None
