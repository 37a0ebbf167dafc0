"""The supervisor: the scheduler of a namespace of users' actors. The cluster runs it as a job, so it outlives programs
and masters.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from mesos_actor._version import __version__
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import Constraint, first_unmet, parse_constraint, with_constraints
from mesos_actor.actors.framework import DEFAULT_REFUSE_S
from mesos_actor.features.jobs.ends import AttemptEnd, is_over, read_end
from mesos_actor.features.jobs.wants import BESIDE_WORKER, WAITS, WaitReporter, beside_worker, no_capacity_text
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.directory import Directory, Entry
from mesos_actor.features.user_actors.frames import Assignment, Name, encode
from mesos_actor.features.workers.environment import BUILDING, Environment, digest_of, with_modules
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, Role, TaskId
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_ID_CHARS, MAX_SHAPES_PER_ROLE
from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.messages.jobs import Fault, Pending, Progress
from mesos_actor.protocol.messages.scheduler import Instruction
from mesos_actor.protocol.messages.values import Demand, ExecutorInfo, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import printable_text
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
IDLE_S = 60.0
"""The supervisor of an empty namespace ends after this time. The next program submits it again."""
MAX_KINDS = MAX_SHAPES_PER_ROLE // 2
"""Limit on the kinds of waiting actors that are declared at a time. A shared kind has two demands."""
MAX_SHAPES = 20
"""Limit on the sizes of waiting actors that `status` shows."""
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
        #: The `order` of each actor for which offers were asked; None: nothing was declared on this connection. A name
        #: would not do, since a new actor can take the name of one that waits.
        self._declared: list[int] | None = None
        self._killed_s: dict[str, float] = {}
        self._used_s = 0.0
        #: The kinds of waiting actors, in the order in which they take turns if there are more than MAX_KINDS.
        self._turns: list[str] = []
        self._waits = WaitReporter(self, self._startable_needs, self._explain, tell=lambda _line: None)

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
        except msgspec.DecodeError, UnicodeDecodeError:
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
        return [*self.directory.startable(self.now_s), *self.directory.replaceable(self.now_s)]

    def _on_ended(self, task_id: str, end: AttemptEnd, reason: str, is_confirmed: bool) -> None:
        self.directory.on_ended(task_id, end, reason, is_confirmed, self.now_s)
        self._killed_s.pop(task_id, None)
        self._declared = None
        self.set_timer("act", 0)

    def on_timer(self, name: str) -> None:
        if self.connected and name.removeprefix(_PATIENCE) in self.directory.away:
            self._give_up(name.removeprefix(_PATIENCE))
        elif name == WAITS:
            self._waits.on_timer()
        elif name == "check":
            self.set_timer("check", CHECK_S)
            self.directory.expire_owners(self.now_s)
            self.directory.end_overdue(self.now_s)
            if len(self._turns) > MAX_KINDS:  # the oldest half keeps its planned starts
                self._turns[MAX_KINDS // 2 :] = self._turns[MAX_KINDS:] + self._turns[MAX_KINDS // 2 : MAX_KINDS]
                self._declared = None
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
        orders = [entry.order for entry in waiting]
        if orders == self._declared:
            return
        self._declared = orders

        kinds = self._by_kind(waiting)
        self._turns = [key for key in dict.fromkeys([*self._turns, *kinds]) if key in kinds]
        demands = (pair for key in self._turns[:MAX_KINDS] for pair in self._demands_of(key, kinds[key]))
        self.request_demand(with_constraints(demands))
        if not waiting:
            self.suppress()
            return

        self.revive()
        if new := [entry for entry in waiting if entry.name not in self.directory.waits_for]:
            for entry in new:
                self.directory.waits_for[entry.name] = no_capacity_text(self.framework_id, entry.spec.constraints)
            self._waits.stop()
            self._waits.watch(FIRST_LOOK_S)

    def _by_kind(self, entries: Iterable[Entry]) -> dict[str, deque[Entry]]:
        """Group the actors that are alike to the leader, by the key of their demand."""
        kinds: dict[str, deque[Entry]] = {}
        for entry in entries:
            spec = entry.spec
            refusers = sorted(set(self.directory.refusers.get(entry.name, ())))
            kind = (spec.resources, spec.constraints, spec.group, spec.shared and _process_key(entry), refusers)
            kinds.setdefault(digest_of(encode(kind)), deque()).append(entry)
        return kinds

    def _demands_of(self, key: str, entries: Sequence[Entry]) -> Iterator[tuple[Demand, list[Constraint]]]:
        """Yield the demands of actors of one kind, each with its constraints."""
        spec = entries[0].spec
        launched = [entry for task_id, entry in self.directory.launched.items() if task_id not in self.directory.away]
        demand = Demand(Role(self.roles[0]), spec.resources + WORKER_RESOURCES, len(entries), key=key)
        # The leader cannot tell a member by its task's id. Spreading also leads away from the hosts that have refused.
        peers = self.directory.refusers.get(entries[0].name, [])
        if spec.group:
            peers = peers + [entry.agent_id for entry in launched if entry.spec.group == spec.group]
        if spec.group or peers:
            demand = msgspec.structs.replace(demand, spread=True, group=key, absent_peers=tuple(map(AgentId, peers)))
        constraints = [parse_constraint(text) for text in spec.constraints]
        yield demand, constraints

        if spec.shared:
            process = _process_key(entries[0])
            hosts = {entry.agent_id for entry in launched if _is_joinable(entry) and _process_key(entry) == process}
            if hosts:
                joining = beside_worker(demand, spec.resources, len(entries))
                preferred = tuple(map(AgentId, sorted(hosts)[:MAX_FEW]))
                yield msgspec.structs.replace(joining, preferred=preferred), constraints

    def _needs_of(self, entry: Entry) -> Needs:
        return Needs(Role(self.roles[0]), entry.spec.resources + WORKER_RESOURCES, entry.spec.constraints)

    def _startable_needs(self) -> list[Needs] | None:
        counts = Counter(map(self._needs_of, self.directory.startable(self.now_s)))
        return [needs for needs, _ in counts.most_common()] or None

    def on_rows(self, result: QueryResult) -> None:
        self._waits.on_rows(result)

    def _explain(self, needs: Needs, obstacle: str) -> None:
        why = no_capacity_text(self.framework_id, needs.constraints)
        for entry in self.directory.startable(self.now_s):
            if self._needs_of(entry) == needs:
                self.directory.waits_for[entry.name] = f"for the actor with its worker, {obstacle}" if obstacle else why

    def on_fetching(self, task_ids: Sequence[TaskId], text: str, is_advancing: bool) -> None:
        for task_id in task_ids:
            if entry := self.directory.launched.get(task_id):
                self.directory.on_building(entry.executor_id, printable_text(text), self.now_s)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        sites = [_Site(offer, self.directory) for offer in offers]
        kinds = self._by_kind(self._waiting())
        # A shared actor may be assigned twice. Joining a worker is the second choice, or no group would spread.
        assignments = [(key, count, site) for site in sites for key, count in site.offer.assigned]
        for key, count, site in sorted(assignments, key=lambda each: each[0].endswith(BESIDE_WORKER)):
            entries = kinds.get(key.removesuffix(BESIDE_WORKER), deque())
            for _ in range(count):
                if not entries or not site.has_capacity_for(entries[0]):
                    break
                entry = entries.popleft()
                if entry.task_id in self.directory.away:
                    self._give_up(entry.task_id)
                if self.directory.is_startable(entry):
                    site.place(entry)

        for site in sites:
            if site.tasks:
                self.accept(site.offer, site.tasks)
                self._declared = None
        # The demand goes first, or the leader would assign the unused offers again.
        refuse_s = DEFAULT_REFUSE_S if self._declared is not None else 0
        self._declare()
        self.decline((site.offer for site in sites if not site.tasks), refuse_s)

    def progress(self, now_s: float) -> Progress:
        """Return the numbers of actors, for `status` and the web page."""
        entries = self.directory.entries.values()
        waiting = [*self.directory.replaceable(now_s), *self.directory.startable(now_s)]
        sizes = Counter(map(self._needs_of, waiting)).most_common(MAX_SHAPES)
        present = (entry for task_id, entry in self.directory.launched.items() if task_id not in self.directory.away)
        running = sum(not entry.waits_for_python for entry in present)

        faults = [Fault("unplaced", len(waiting))] if waiting else []
        if refused := [entry for entry in entries if entry.waits_for_python]:
            text = f"{refused[0].name} waits, because {refused[0].reason}"
            faults.append(Fault("held-back", len(refused), text=text[:MAX_ID_CHARS]))
        return Progress(
            wanted=sum(entry.is_wanted for entry in entries),
            running=running,
            ready=running,
            failed=sum(entry.fate == "failed" for entry in entries),
            pending=tuple(Pending("", count, needs.resources, needs.constraints) for needs, count in sizes),
            faults=tuple(faults),
        )


def _process_key(entry: Entry) -> bytes:
    """Return what actors must have in common to share a worker."""
    spec = entry.spec
    code = (entry.modules, spec.workdir, spec.environment, spec.image, spec.surroundings)
    return encode((code, spec.secrets, spec.credential, spec.lane_ports, sorted(spec.env.items())))


def _is_joinable(entry: Entry) -> bool:
    return entry.spec.shared and entry.release == __version__


class _Site:
    """An offer that is being filled, and the shared workers on its agent."""

    def __init__(self, offer: Offer, directory: Directory) -> None:
        self.offer = offer
        self.tasks: list[Task] = []
        self._directory = directory
        self._free = offer.resources
        self._carried_bytes = 0
        here = (entry for entry in directory.launched.values() if entry.executor_id in offer.executor_ids)
        #: An actor of each shared worker.
        self._shared = {_process_key(entry): entry for entry in here if _is_joinable(entry)}

    def _neighbour_of(self, entry: Entry) -> Entry | None:
        return self._shared.get(_process_key(entry)) if entry.spec.shared else None

    def has_capacity_for(self, entry: Entry) -> bool:
        """Whether the actor fits the offer and the message. Its worker may have left, and a demand may lack
        constraints that were too many for the leader."""
        is_full = self._carried_bytes > MAX_TASKS_BYTES // 4
        if is_full or first_unmet(map(parse_constraint, entry.spec.constraints), self.offer):
            return False
        overhead = Resources() if self._neighbour_of(entry) else WORKER_RESOURCES
        return self._free.take(entry.spec.resources + overhead) is not None

    def place(self, entry: Entry) -> None:
        """Add the task of the next incarnation of an actor that fits."""
        spec = entry.spec
        neighbour = self._neighbour_of(entry)
        overhead = self._take(Resources() if neighbour else WORKER_RESOURCES)
        share = self._take(spec.resources)
        worker = (neighbour.executor_id, neighbour.executor_resources) if neighbour else (entry.task_id, overhead)

        environment = self._directory.environment_of(entry)
        self._carried_bytes += len(environment.requirements) + len(encode(spec.surroundings))
        command = with_modules(environment.command(WORKER_MODULE, spec.surroundings), spec.workdir)
        secrets = tuple(dict.fromkeys(spec.secrets + command.secrets))
        command = msgspec.structs.replace(command, env=spec.env, secrets=secrets, credential=spec.credential)
        executor = ExecutorInfo(ExecutorId(worker[0]), command, worker[1], SHUTDOWN_GRACE_MS)
        data = encode(Assignment(entry.name, entry.epoch, spec.shared, spec.lane_ports, program=entry.program))
        self.tasks.append(Task(TaskId(entry.task_id), share, executor=executor, name=entry.name, data=data))
        self._directory.launch(entry, self.offer.agent_id, self.offer.hostname, *worker)
        if spec.shared:
            self._shared[_process_key(entry)] = entry

    def _take(self, wanted: Resources) -> Resources:
        part = self._free.take(wanted)
        assert part is not None
        self._free -= part
        return part


def supervisor_of(spec: object) -> ActorSupervisor:
    """Return the scheduler of a job of the kind `actors`. Raises InvalidInput for an invalid spec."""
    try:
        return ActorSupervisor(msgspec.convert(spec, NamespaceSpec))
    except msgspec.ValidationError as error:
        raise InvalidInput(f"the namespace's spec is invalid: {error}") from None
