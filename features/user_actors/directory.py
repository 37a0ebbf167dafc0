"""The supervisor's directory of the actors of one namespace: their specs and durable state, their current incarnations,
and their supervision.

Restart types, strategies and restart intensity follow Erlang/OTP's `supervisor`. All changes go to `persist`; its user
must send no answer before they are durable.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Literal

import msgspec

from mesos_actor._version import __version__
from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.features.jobs.ends import OWN_ENDS, AttemptEnd
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.frames import TENURE_S, ActorInfo, LaneAddress, Location, Spec, encode
from mesos_actor.features.user_actors.state import record_bytes
from mesos_actor.features.user_actors.stored_code import decode_code, is_refusal
from mesos_actor.features.workers.environment import Environment, digest_of, image_hint, with_modules
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.rules import command_error
from mesos_actor.protocol.validation.secrets import secrets_error
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIRS_PER_JOB

MAX_NAMESPACE_BYTES = 8 << 20
"""Limit on the classes, specs and state of a namespace. Its log in the registry can take three times as much."""
ENTRY_BYTES = 1_000
"""Space that each new actor needs besides its constructor's arguments."""
TENURE_MARGIN_S = 5.0
"""The time that is added to an incarnation's tenure (its right to run) before it is replaced, for clocks that run at
different rates and a deposed leader.
"""
HEARTBEAT_S = 5.0
"""The interval at which a program shows that it is alive. Two are added to its failover timeout."""
FIRST_BACKOFF_S = 0.1
"""The delay of the second restart within the period, which doubles with each further one."""
MAX_BACKOFF_S = 10.0
"""The longest delay of the exponential back-off between an actor's restarts."""
MAX_REFUSAL_BACKOFF_S = 600.0
"""The longest delay before an actor that workers have refused for its Python tries again. The delays begin at a second,
and double."""
MAX_REFUSERS = 10
"""The number of hosts that have refused an actor, and that its next attempt avoids. It suffices to reach the longest
delay."""
MAX_TOKENS = 200
"""The number of requests that are remembered, to ignore their repetitions."""
MAX_REMEMBERED = 200
"""Actors that have ended and have no state are remembered up to this number, for their reasons."""
MAX_ENV_BYTES = 32 << 10
"""Limit on an actor's encoded environment variables."""
MAX_SURROUNDINGS_BYTES = 384 << 10
"""Limit on an actor's encoded container, files and other surroundings, which share one record with the arguments and
the variables.
"""
MAX_OUTPUT_BYTES = 1 << 20
"""Limit on the size of the output that waits for programs. The oldest is dropped."""
MAX_OUTPUTS = 2_000
"""Limit on the number of pieces of output that wait for programs. The oldest is dropped."""
MAX_REASON_CHARS = 2_000
"""Limit on the text that says why an actor waits or has ended."""
_ENTRY = "e/"
_CODE = "c/"
_STATE = "s/"
_COMMIT = "n/"
_TOKENS = "tokens"


class Entry(msgspec.Struct, omit_defaults=True, kw_only=True):
    """The supervisor's persistent record of one user's actor."""

    name: str
    life: str
    order: int
    spec: Spec
    code: str
    modules: str = ""
    program: str = ""
    requirements: str = ""
    epoch: int = 1
    #: Where the current incarnation was launched; empty while there is none.
    agent_id: str = ""
    hostname: str = ""
    executor_id: str = ""
    executor_resources: Resources = Resources()
    #: The release that has launched its worker. A task can join a worker only with the very same command.
    release: str = ""
    #: What follows the end of the current incarnation, which is being killed. With no incarnation: the final state.
    fate: Literal["", "restart", "stopped", "failed"] = ""
    keeps_state: bool = True
    #: The last incarnation may still run, so its tenure must end before the next one starts.
    is_unconfirmed: bool = False
    failures_s: list[float] = []
    reason: str = ""
    #: Why the current incarnation must fail: one of its children has exceeded its restarts.
    escalation: str = ""
    #: When its time limit ends, counted from the start of its first incarnation; 0: never, or not started.
    ends_s: float = 0.0

    @property
    def task_id(self) -> str:
        return f"{self.name}.{self.life}.{self.epoch}"

    @property
    def is_wanted(self) -> bool:
        return self.fate in ("", "restart")

    @property
    def waits_for_python(self) -> bool:
        """Whether the last worker that answered has refused the actor's code; see stored_code.py."""
        return self.is_wanted and is_refusal(self.reason)


class Directory:
    """The supervisor's table of a namespace's actors, with their state and restart rules. It starts from the records
    `kept`. Tenures and programs count as renewed at `now_s`, the start.
    """

    def __init__(self, kept: Mapping[str, bytes], persist: Callable[[str, bytes | None], None], now_s: float) -> None:
        self._records = dict(kept)
        self._persist = persist
        self._size_bytes = sum(record_bytes(key, value) for key, value in kept.items())
        stored = (msgspec.msgpack.decode(data, type=Entry) for key, data in kept.items() if key.startswith(_ENTRY))
        self.entries = {entry.name: entry for entry in sorted(stored, key=lambda entry: entry.order)}
        self.launched = {entry.task_id: entry for entry in self.entries.values() if entry.agent_id}
        """Task id -> entry, for the current incarnations."""
        self.waits_for: dict[str, str] = {}
        """Name -> why the last offers did not fit, or how far the build of its environment is."""
        self.away: dict[str, str] = {}
        """Task id -> why it is in doubt, for the incarnations whose hosts are unreachable. Each stays the current one
        until another host has capacity for the next, so that its own host can return with it."""
        self.refusers: dict[str, list[str]] = {}
        """Name -> the agents of the latest attempts of an actor that waits for its Python."""
        self._order = max((entry.order for entry in self.entries.values()), default=0)
        self._tokens = msgspec.msgpack.decode(kept.get(_TOKENS, b"\x90"), type=list[str])
        #: Name -> the keys of its state with their sizes.
        self._state: dict[str, dict[str, int]] = {name: {} for name in self.entries}
        for key, value in kept.items():
            if key.startswith(_STATE):
                name, _, own = key.removeprefix(_STATE).partition("/")
                self._state[name][own] = record_bytes(key, value)
        self._codes = {key for key in kept if key.startswith(_CODE)}
        #: The actors that may be forgotten, in the order of their ends.
        self._ended: dict[str, None] = {}
        self._addresses: dict[str, LaneAddress] = {}
        #: Program and output, oldest first. Not stored: the sandboxes have it too.
        self._output: deque[tuple[str, frames.Printed]] = deque()
        self._output_bytes = 0
        self._owners_s = {entry.spec.owner: now_s for entry in self.entries.values() if entry.spec.owner}
        #: Name -> the time before which its next incarnation must not start.
        self._not_before_s = {
            name: now_s + TENURE_S + TENURE_MARGIN_S
            for name, entry in self.entries.items()
            if entry.agent_id or entry.is_unconfirmed
        }

    # -- programs -----------------------------------------------------------------------------------------------------

    def execute(self, request: frames.SupervisorRequest, now_s: float) -> list[Location]:
        """Carry out a request, and return the actors that it concerns. Raises InvalidInput and changes nothing if it is
        refused, and Unavailable if it can be repeated soon."""
        if isinstance(request, frames.Locate):
            if request.owner in self._owners_s:
                self._owners_s[request.owner] = now_s
            return self.locate(self.entries if request.names is None else request.names)
        if request.token not in self._tokens:
            if isinstance(request, frames.Spawn):
                self._spawn(request, now_s)
            else:
                self._stop(request)
            self._tokens = [*self._tokens, request.token][-MAX_TOKENS:]
            self._put(_TOKENS, encode(self._tokens))
        if isinstance(request, frames.Stop) and request.owner:
            return self.locate(entry.name for entry in self.launched.values() if entry.program == request.owner)
        if isinstance(request, frames.Spawn):
            return [self._with_warning(location, request.spec) for location in self.locate(request.names)]
        return self.locate(request.names)

    def _with_warning(self, location: Location, spec: Spec) -> Location:
        """Tell a `spawn` that has got an existing actor if nothing shows that the actor has the same code."""
        name = location.info.name
        stored = self.entries[name].spec.fingerprint if name in self.entries else spec.fingerprint
        if stored == spec.fingerprint or any(key.startswith("code ") for key in stored.keys() & spec.fingerprint):
            return location
        warning = (
            f"the actor {name!r} exists and keeps its stored code, which cannot be compared with yours, because "
            "another release or Python has spawned it; if you have changed the code, spawn it after "
            f"cluster.stop({name!r}, keep_state=True)"
        )
        return msgspec.structs.replace(location, warning=warning)

    def take_output(self, program: str) -> list[frames.Printed]:
        """Return and forget what the program's actors and their descendants have printed."""
        taken = [printed for reader, printed in self._output if reader == program]
        self._output = deque(line for line in self._output if line[0] != program)
        self._output_bytes -= sum(map(_printed_bytes, taken))
        return taken

    def _keep_output(self, program: str, printed: frames.Printed) -> None:
        self._output.append((program, printed))
        self._output_bytes += _printed_bytes(printed)
        while self._output_bytes > MAX_OUTPUT_BYTES or len(self._output) > MAX_OUTPUTS:
            self._output_bytes -= _printed_bytes(self._output.popleft()[1])

    def locate(self, names: Iterable[str]) -> list[Location]:
        """Return what is known of these actors."""
        return [self._location(self.entries[name]) if name in self.entries else _unknown(name) for name in names]

    def expire_owners(self, now_s: float) -> None:
        """Stop the actors of programs that have been silent for their failover timeout."""
        timeouts_s = {entry.spec.owner: entry.spec.failover_timeout_s for entry in self.entries.values()}
        for owner, seen_s in list(self._owners_s.items()):
            if (
                owner not in self.launched
                and now_s - seen_s > (timeout_s := timeouts_s.get(owner, 0)) + 2 * HEARTBEAT_S
            ):
                why = f"its program had no contact with the cluster for more than {rounded_up(timeout_s)}"
                self._stop(frames.Stop("", owner=owner), f"{why} (failover_timeout)")

    def end_overdue(self, now_s: float) -> None:
        """Let the actors fail whose time limit is over. They keep their state, like all that fail."""
        for entry in self.entries.values():
            if entry.is_wanted and 0 < entry.ends_s <= now_s:
                entry.fate = "failed"
                entry.reason = f"it has reached its time limit of {entry.spec.time_limit_s:g} s (time_limit)"
                self._settle(entry)

    def _spawn(self, request: frames.Spawn, now_s: float) -> None:
        spec = request.spec
        names = [name for name in dict.fromkeys(request.names) if self._is_free(name, request)]
        _check_variables(spec.env)
        if problem := secrets_error(spec.secrets):
            raise InvalidInput(f"secrets: {problem}")
        if names and len({*_archives_of(spec), *self.workdirs()}) > MAX_WORKDIRS_PER_JOB:
            raise InvalidInput(
                f"the namespace's actors have {MAX_WORKDIRS_PER_JOB} different versions of their programs' modules "
                "and folders, which is the most; stop older actors, or use another namespace"
            )
        for text in spec.constraints:
            if parse_constraint(text).is_relation:
                raise InvalidInput(f"constraints: {text!r} is a relation, which actors do not have; groups are spread")
        if other := next((member for member in self._members(spec.group) if _rules(member.spec) != _rules(spec)), None):
            text = f"{other.name} has strategy, max_restarts and period_s {_rules(other.spec)}"
            raise InvalidInput(f"group {spec.group!r}: {text}; give all members the same")
        spec_bytes = (
            len(spec.arguments) + len(spec.layout) + len(encode(spec.env)) + _checked_size_bytes(spec.surroundings)
        )
        needed_bytes = len(names) * (spec_bytes + ENTRY_BYTES) + len(request.code)
        if names and (text := self._space_error(needed_bytes + len(request.requirements))):
            raise InvalidInput(text)
        code = self._keep_code(request.code) if names else ""
        requirements = self._keep_code(request.requirements) if names and request.requirements else ""
        for name in names:
            self.waits_for.pop(name, None)
            self._ended.pop(name, None)
            old = self.entries.pop(name, None)
            if self.refusers.pop(name, None) and old is not None and not old.is_unconfirmed:
                self._not_before_s.pop(name, None)
            self._order += 1
            new = Entry(
                name=name, life=request.token[:8], order=self._order, spec=spec, code=code, modules=request.modules
            )
            new.program = self.launched[spec.owner].program if spec.owner in self.launched else spec.owner
            new.requirements = requirements
            if old is not None:
                new.is_unconfirmed = old.is_unconfirmed
                if old.keeps_state:  # its receipts name the epochs of this life
                    new.life = old.life
                    new.epoch = old.epoch
            self.entries[name] = new
            self._state.setdefault(name, {})
            self._save(new)
        if spec.owner:
            self._owners_s[spec.owner] = now_s
        self._drop_unused_code()

    def _keep_code(self, data: bytes) -> str:
        digest = digest_of(data)
        self._codes.add(_CODE + digest)
        self._put(_CODE + digest, data)
        return digest

    def _is_free(self, name: str, request: frames.Spawn) -> bool:
        """Whether a `spawn` makes a new actor with this name, which then gets what state the name has."""
        spec = request.spec
        old = self.entries.get(name)
        if old is None:
            return True
        if old.is_wanted and old.spec.class_name != spec.class_name:
            raise InvalidInput(f"name: {name!r} is a {old.spec.class_name}, not a {spec.class_name}; stop it first")
        if self._is_orphaned(old) if old.is_wanted else old.agent_id:
            raise Unavailable(f"the actor {name} is still stopping")
        if not old.is_wanted:
            return True

        if old.waits_for_python and spec.owner and not old.spec.owner:
            raise InvalidInput(
                f"detached: the actor {name!r} is detached, and waits for a new spawn; give detached=True, "
                "or else its state would end with this program"
            )
        differences = _differences(old.spec, spec)
        if old.waits_for_python or (not differences and self._is_outdated_by(old, request)):
            if old.agent_id:
                raise Unavailable(f"a worker is trying to start the actor {name}")
            return True
        if differences:
            raise InvalidInput(
                f"name: the actor {name!r} exists with other {differences}; replace it after "
                f"cluster.stop({name!r}, keep_state=True), or use it as it is with cluster.lookup({name!r})"
            )
        return False

    def _is_outdated_by(self, old: Entry, request: frames.Spawn) -> bool:
        """Whether an actor does not run, and has no portable form for the request's later Python. Just after an
        upgrade no worker has refused it yet, and a program that got the old actor might wait for that actor in vain."""
        stored = self._records[_CODE + old.code]
        if old.name in self._addresses or stored == request.code or (request.spec.owner and not old.spec.owner):
            return False
        try:
            code = decode_code(stored)
            new_code = decode_code(request.code)
        except msgspec.DecodeError as error:
            raise InvalidInput(f"code: {error}") from None
        return code.python < new_code.python and not code.portable

    def _is_orphaned(self, entry: Entry) -> bool:
        """Whether an ancestor is ending, so that the actor is about to be stopped."""
        parent = self.launched.get(entry.spec.owner)
        while parent is not None and not parent.fate:
            parent = self.launched.get(parent.spec.owner)
        return parent is not None

    def _stop(self, request: frames.Stop, why: str = "its program has ended") -> None:
        entries = [self.entries[name] for name in request.names if name in self.entries]
        if request.owner:
            self._owners_s.pop(request.owner, None)
            entries += [
                entry for entry in self.entries.values() if entry.spec.owner == request.owner and entry.keeps_state
            ]
        for entry in entries:
            entry.keeps_state &= request.keep_state
            if entry.is_wanted:
                entry.fate = "stopped"
                entry.reason = why if request.owner else "by a request"
            self._settle(entry)
        self._forget_ended()

    # -- incarnations -------------------------------------------------------------------------------------------------

    def startable(self, now_s: float) -> list[Entry]:
        """Return the actors that need an incarnation now, in the order of their spawning."""
        restarting = {entry.spec.group for entry in self.launched.values() if entry.fate == "restart"}
        return [
            entry
            for entry in self.entries.values()
            if entry.is_wanted and not entry.agent_id and entry.spec.group not in restarting
            if self._not_before_s.get(entry.name, 0) <= now_s
        ]

    def is_startable(self, entry: Entry) -> bool:
        """Whether an actor that was startable or replaceable still needs an incarnation."""
        members = self._members(entry.spec.group) if entry.spec.strategy != "one_for_one" else ()
        return entry.is_wanted and not entry.agent_id and all(member.fate != "restart" for member in members)

    def replaceable(self, now_s: float) -> list[Entry]:
        """Return the actors that are away, and whose next incarnation may start where there is free capacity."""
        entries = (self.launched[task_id] for task_id in self.away)
        restarting = (entry for entry in entries if entry.spec.restart != "temporary")
        return [entry for entry in restarting if self._not_before_s.get(entry.name, 0) <= now_s]

    def next_start_s(self, now_s: float) -> float | None:
        """Return the next time at which a delayed actor becomes startable."""
        idle = (entry for entry in self.entries.values() if not entry.agent_id or entry.task_id in self.away)
        delayed = (self._not_before_s.get(entry.name, 0) for entry in idle)
        return min((at_s for at_s in delayed if at_s > now_s), default=None)

    def launch(self, entry: Entry, agent_id: str, hostname: str, executor_id: str, resources: Resources) -> None:
        """Record where the actor's next incarnation runs. `resources` are those of the executor itself."""
        entry.executor_resources = resources
        entry.release = __version__
        entry.agent_id = agent_id
        entry.hostname = hostname
        entry.executor_id = executor_id
        entry.is_unconfirmed = False
        self.launched[entry.task_id] = entry
        self.waits_for.pop(entry.name, None)
        self._save(entry)

    def environment_of(self, entry: Entry) -> Environment:
        """Return the environment of an actor that is wanted or running."""
        return Environment(entry.spec.environment, entry.spec.image, self._records.get(_CODE + entry.requirements, b""))

    def workdirs(self) -> list[str]:
        """Return the archives that the masters must keep, because actors may start from them."""
        return sorted({name for entry in self.entries.values() if entry.is_wanted for name in _archives_of(entry.spec)})

    def on_building(self, executor_id: str, text: str, now_s: float) -> None:
        """Note a worker's progress. Failures do not age meanwhile, or a slow build that fails would repeat forever."""
        for entry in self.launched.values():
            if entry.executor_id == executor_id:
                self.waits_for[entry.name] = text[:MAX_REASON_CHARS]
                entry.failures_s = [now_s for at_s in entry.failures_s if at_s > now_s - entry.spec.period_s]

    def on_worker(self, executor_id: str, message: frames.FromWorker, now_s: float) -> frames.ToWorker | None:
        """Return the answer, if any, to a message from the worker `executor_id`."""
        entry = self.launched.get(message.task_id)
        if entry is None or entry.executor_id != executor_id:
            return frames.Fence(message.task_id, "it was replaced by another incarnation")
        self.waits_for.pop(entry.name, None)
        if isinstance(message, frames.Printed):
            self._keep_output(entry.program, message)
            return None
        if entry.escalation:
            return frames.Fence(message.task_id, entry.escalation)
        if isinstance(message, frames.Delegate):
            return self._execute_for(entry, message.order, now_s)
        if isinstance(message, frames.Lookup):
            return frames.Found(message.task_id, message.number, self.locate(message.names))
        commit = int(self._records.get(_COMMIT + entry.name, b"0"))
        if message.changes and message.commit == commit + 1:
            if text := self._commit(entry, message):
                return frames.Fence(message.task_id, text)
            commit += 1
        self._not_before_s[entry.name] = now_s + TENURE_S + TENURE_MARGIN_S
        if message.address is not None:
            self._addresses[entry.name] = message.address
            self.refusers.pop(entry.name, None)
            if entry.waits_for_python:
                entry.reason = ""
                self._save(entry)
            return frames.Grant(message.task_id, message.sent_s, commit)
        if entry.spec.time_limit_s and not entry.ends_s:
            entry.ends_s = now_s + entry.spec.time_limit_s
            self._save(entry)
        records = {key: self._records[f"{_STATE}{entry.name}/{key}"] for key in self._state[entry.name]}
        spec = entry.spec
        code = self._records[_CODE + entry.code]
        start = frames.Start(code, spec.arguments, records, spec.layout, stores_layouts=True)
        return frames.Grant(message.task_id, message.sent_s, commit, start)

    def _execute_for(self, parent: Entry, request: frames.Spawn | frames.Stop, now_s: float) -> frames.Done:
        try:
            if isinstance(request, frames.Spawn):
                request = self._inherit(parent, request)
            locations = self.execute(request, now_s)
        except (InvalidInput, Unavailable) as error:
            return frames.Done(parent.task_id, request.token, str(error), isinstance(error, Unavailable))
        return frames.Done(parent.task_id, request.token, warning="".join(each.warning for each in locations))

    def _inherit(self, parent: Entry, request: frames.Spawn) -> frames.Spawn:
        """Return a child's request with what the child has from its parent. Raises InvalidInput if it asks for more
        rights, since an actor could otherwise use them through its child."""
        if request.spec.credential and not parent.spec.credential:
            raise InvalidInput(f"credential: a child has only its parent's rights; spawn {parent.name} with it")
        if not set(request.spec.secrets) <= set(parent.spec.secrets):
            raise InvalidInput(f"secrets: a child has only its parent's secrets; spawn {parent.name} with them")
        if any(use.variable in request.spec.env for use in parent.spec.surroundings.secret_uses):
            raise InvalidInput(f"env: a child inherits the secret_env of {parent.name}; choose other names")

        description, image, requirements = self.environment_of(parent)
        spec = msgspec.structs.replace(
            request.spec,
            owner=request.spec.owner and parent.task_id,
            environment=description,
            image=image,
            env=parent.spec.env | request.spec.env,
            workdir=parent.spec.workdir,
            surroundings=parent.spec.surroundings,
        )
        return msgspec.structs.replace(request, spec=spec, modules=parent.modules, requirements=requirements)

    def _commit(self, entry: Entry, report: frames.Report) -> str:
        """Store a commit, or return why there is no space for it."""
        sizes = self._state[entry.name]
        prefix = f"{_STATE}{entry.name}/"
        growth_bytes = sum(record_bytes(prefix + key, new) - sizes.get(key, 0) for key, new in report.changes.items())
        if growth_bytes > 0 and (text := self._space_error(growth_bytes)):
            return text
        for key, value in report.changes.items():
            self._put(prefix + key, value)
            sizes.pop(key, None)
            if value is not None:
                sizes[key] = record_bytes(prefix + key, value)
        self._put(_COMMIT + entry.name, b"%d" % report.commit)
        return ""

    def on_ended(self, task_id: str, end: AttemptEnd, reason: str, is_confirmed: bool, now_s: float) -> None:
        """Apply the actor's supervision to the end of its incarnation. `is_confirmed`: its agent has seen the end."""
        entry = self.launched.pop(task_id)
        self.away.pop(task_id, None)
        agent_id = entry.agent_id
        entry.epoch = entry.epoch + 1
        entry.is_unconfirmed = not is_confirmed
        entry.agent_id = entry.hostname = entry.executor_id = entry.escalation = ""
        self.waits_for.pop(entry.name, None)
        if self._addresses.pop(entry.name, None) is None and end is AttemptEnd.FAILED and not is_refusal(reason):
            reason += image_hint(entry.spec.image)
        self._put(_COMMIT + entry.name, None)
        if is_confirmed:
            self._not_before_s.pop(entry.name, None)
        if entry.fate == "restart":
            entry.fate = ""
        elif not entry.fate and is_refusal(reason):
            entry.reason = reason[:MAX_REASON_CHARS]
            self._wait_for_python(entry, agent_id, now_s)
        elif not entry.fate:
            entry.reason = reason[-MAX_REASON_CHARS:]
            self._supervise(entry, end, now_s)
        self._settle(entry)
        self._stop(frames.Stop("", owner=task_id), f"its parent {entry.name} has ended")

    def _wait_for_python(self, entry: Entry, agent_id: str, now_s: float) -> None:
        """The actor has not begun, so neither its restart rules nor its group nor its parent are concerned. It tries
        again, since another host may have its Python, or this host may get it."""
        refusers = self.refusers.get(entry.name, [])
        delay_s = min(MAX_REFUSAL_BACKOFF_S, 2.0 ** len(refusers))
        self._not_before_s[entry.name] = max(now_s + delay_s, self._not_before_s.get(entry.name, 0))
        self.refusers[entry.name] = [*refusers, agent_id][-MAX_REFUSERS:]

    def _supervise(self, entry: Entry, end: AttemptEnd, now_s: float) -> None:
        spec = entry.spec
        members = self._members(entry.spec.group) or [entry]
        if end is AttemptEnd.DROPPED:
            return  # it never started
        if spec.restart == "temporary" or (spec.restart == "transient" and end is AttemptEnd.FINISHED):
            entry.fate = "stopped" if end is AttemptEnd.FINISHED else "failed"
            return
        if end in (AttemptEnd.EVICTED, AttemptEnd.CUT_OFF):
            return  # a drain, a preemption or an operator moves it
        if end in OWN_ENDS:  # a lost host is not the actor's fault
            entry.failures_s = [at_s for at_s in [*entry.failures_s, now_s] if at_s > now_s - spec.period_s]
            count = sum(at_s > now_s - spec.period_s for member in members for at_s in member.failures_s)
            if count > spec.max_restarts:
                text = f"{entry.name} ended {count} times in {spec.period_s:g} s (max_restarts={spec.max_restarts})"
                reason = f"{text}; the last time: {entry.reason}"
                if parent := self.launched.get(spec.owner):
                    parent.escalation = f"its child {reason}"
                    self._save(parent)
                for member in members:
                    member.fate = "failed"
                    member.reason = reason if member is entry else text
                    self._settle(member)
                return
            if count > 1:
                at_s = now_s + min(MAX_BACKOFF_S, FIRST_BACKOFF_S * 2 ** min(count - 2, 20))
                self._not_before_s[entry.name] = max(at_s, self._not_before_s.get(entry.name, 0))
        for member in members if spec.strategy != "one_for_one" else ():
            if member.agent_id and not member.fate and (spec.strategy == "one_for_all" or member.order > entry.order):
                member.fate = "stopped" if member.spec.restart == "temporary" else "restart"
                member.reason = f"{entry.name} has ended, and the strategy is {spec.strategy}"
                self._save(member)

    # -- records ------------------------------------------------------------------------------------------------------

    @property
    def is_empty(self) -> bool:
        """Whether nothing would be lost, and no tenure forgotten, if the supervisor ended."""
        return not any(entry.is_wanted or entry.agent_id or self._state[entry.name] for entry in self.entries.values())

    def _members(self, group: str | None) -> list[Entry]:
        return (
            [entry for entry in self.entries.values() if entry.spec.group == group and entry.is_wanted] if group else []
        )

    def _settle(self, entry: Entry) -> None:
        """Save an entry, and delete the state of an actor that has ended for good."""
        if not entry.is_wanted and not entry.agent_id:
            entry.spec = msgspec.structs.replace(
                entry.spec, arguments=b"", layout=b"", env={}, surroundings=Command(())
            )
            for key in list(self._state[entry.name]) if not entry.keeps_state else ():
                del self._state[entry.name][key]
                self._put(f"{_STATE}{entry.name}/{key}", None)
        self._save(entry)

    def _forget_ended(self) -> None:
        ended = [
            entry
            for entry in self.entries.values()
            if not (entry.is_wanted or entry.agent_id or self._state[entry.name])
        ]
        self._ended |= dict.fromkeys(entry.name for entry in ended)
        for entry in [self.entries[name] for name in list(self._ended)[:-MAX_REMEMBERED]]:
            del self.entries[entry.name], self._state[entry.name], self._ended[entry.name]
            self.refusers.pop(entry.name, None)
            self.waits_for.pop(entry.name, None)
            if not entry.is_unconfirmed:
                self._not_before_s.pop(entry.name, None)
            self._put(_ENTRY + entry.name, None)
        self._drop_unused_code()

    def _drop_unused_code(self) -> None:
        alive = (entry for entry in self.entries.values() if entry.is_wanted or entry.agent_id)
        used = {_CODE + digest for spec in alive for digest in (spec.code, spec.requirements)}
        for key in sorted(self._codes - used):
            self._put(key, None)
        self._codes &= used

    def _location(self, entry: Entry) -> Location:
        name = entry.name
        address = self._addresses.get(entry.name)
        latest_task_id = ""
        if entry.agent_id:
            latest_task_id = entry.task_id
        elif entry.epoch > 1:
            latest_task_id = f"{name}.{entry.life}.{entry.epoch - 1}"

        reason = entry.reason
        if not entry.waits_for_python:  # otherwise each attempt would hide what the user must do
            reason = (entry.is_wanted and self.waits_for.get(name)) or self.away.get(entry.task_id) or reason

        info = ActorInfo(
            name,
            _state_of(entry, address is not None),
            entry.spec.class_name,
            entry.spec.group or "",
            entry.hostname,
            entry.epoch - 1 if entry.is_wanted or entry.agent_id else max(0, entry.epoch - 2),
            reason,
            latest_task_id,
            sum(self._state[name].values()),
        )
        is_building = bool(entry.agent_id) and name in self.waits_for  # after its launch it waits for nothing else
        return Location(info, entry.life, address, entry.epoch, is_building)

    def _space_error(self, needed_bytes: int) -> str:
        if self._size_bytes + needed_bytes <= MAX_NAMESPACE_BYTES:
            return ""
        return (
            f"the namespace holds {self._size_bytes} bytes of code and state, {needed_bytes} more are needed, and at "
            f"most {MAX_NAMESPACE_BYTES} are allowed; stop other actors, or persist less"
        )

    def _save(self, entry: Entry) -> None:
        self._put(_ENTRY + entry.name, encode(entry))

    def _put(self, key: str, value: bytes | None) -> None:
        old = self._records.pop(key, None)
        if value is not None:
            self._records[key] = value
        if value != old:
            self._size_bytes += record_bytes(key, value) - record_bytes(key, old)
            self._persist(key, value)


def _check_variables(env: dict[str, str]) -> None:
    """Raise InvalidInput if no worker could be launched with them."""
    if len(encode(env)) > MAX_ENV_BYTES:
        raise InvalidInput(f"env: has more than {MAX_ENV_BYTES} bytes; pass large values as arguments")
    try:
        problem = command_error(msgspec.convert({"argv": ["python"], "env": env}, Command), "the actor")
    except msgspec.ValidationError as error:
        problem = str(error)
    if problem:
        raise InvalidInput(f"env: {problem}")


def _checked_size_bytes(surroundings: Command) -> int:
    size_bytes = len(encode(surroundings))
    if size_bytes > MAX_SURROUNDINGS_BYTES:
        raise InvalidInput(f"uris: an actor's files have more than {MAX_SURROUNDINGS_BYTES} bytes; send a workdir")
    return size_bytes


def _archives_of(spec: Spec) -> list[str]:
    sources = (uri.path for uri in with_modules(spec.surroundings, spec.workdir).uris)
    return [source.removeprefix(WORKDIR_SCHEME) for source in sources if source.startswith(WORKDIR_SCHEME)]


def _printed_bytes(printed: frames.Printed) -> int:
    return len(printed.stdout) + len(printed.stderr)


def _differences(old: Spec, new: Spec) -> str:
    """Return what differs, as in "arguments and code". A digest that only one of them has cannot tell."""
    keys = (key for key, digest in new.fingerprint.items() if old.fingerprint.get(key, digest) != digest)
    return " and ".join(sorted({key.partition(" ")[0] for key in keys}))


def _rules(spec: Spec) -> tuple[str, int, float]:
    return spec.strategy, spec.max_restarts, spec.period_s


def _state_of(entry: Entry, is_up: bool) -> Literal["pending", "starting", "running", "stopping", "stopped", "failed"]:
    if entry.agent_id and not entry.waits_for_python:
        if entry.fate:
            return "stopping"
        if is_up:
            return "running"
        return "starting"
    return entry.fate if entry.fate == "stopped" or entry.fate == "failed" else "pending"


def _unknown(name: str) -> Location:
    return Location(ActorInfo(name, "unknown"))
