"""Finds the job or the task that a web page shows: in the mirror of the leader's state, or else in the history.

What the history has is given the mirror's types, so views, output and files need no code for old jobs. A view cannot
wait. Its first look only notes a question, and the view is built again until the answer is there. Views
ask the leader in the same way for what depends on the viewer's rights, such as the problems.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework
from mesos_actor.features.history.job_filter import is_number
from mesos_actor.features.jobs.summary import CRON_LABEL, instance_of
from mesos_actor.features.page.pacing import Pacer
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.ids import (
    Address,
    ContainerId,
    FrameworkId,
    OperationId,
    Principal,
    Role,
    id_number,
    is_sidecar,
    qualified_name,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.history import ENDED_JOBS, QueryHistory
from mesos_actor.protocol.messages.jobs import KIND_LABEL, ReadJob
from mesos_actor.protocol.messages.page import AskOnBehalf
from mesos_actor.protocol.messages.questions import MAX_PAGE, Query, QueryResult, Refused
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import FrameworkRow, TaskRow
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.task_state import TaskState, state_of_outcome
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import PastTask

MAX_LOOKUPS = 1_000
"""Limit on the lookups in the history that are cached."""
RETRY_US = 3 * SECOND_US
"""The pause before a lookup is repeated that has found nothing, or something that has not ended."""
MAX_RETRY_US = 24 * SECOND_US
"""The longest pause before an unanswered lookup is repeated. Frequent repeats would keep a slow leader overloaded."""
STALE_US = 3 * RETRY_US
"""The age at which the answer to a repeated question no longer describes the present. A wait for its turn does not
count.
"""
KEEP_US = 60 * SECOND_US
"""How long found rows stay valid, and how long a lookup is kept that no page uses."""
MAX_CANDIDATES = 10
"""The number of newest tasks among which a job's page chooses one. The others may be sidecars."""
ASKING = "Asking the history …"
"""The text that a page shows while its lookup is unanswered."""
FAILURES = (TaskState.FAILED, TaskState.ERROR)
"""The task states that count as failures."""
UNSET = OperationId("")
"""A placeholder id, which is replaced when the query is sent."""
_PREFIX = "lookup-"


def on_behalf(viewer: str, question: Query | QueryHistory | ReadJob) -> Message:
    """Return the message that the leader answers with the viewer's rights. A trusted viewer has this process's."""
    if viewer in TRUSTED:
        return question
    return AskOnBehalf(question.operation_id, Principal(viewer), question)


def tasks_of(framework: MirroredFramework) -> Iterable[TaskRow]:
    return chain(framework.ended.values(), framework.unreachable.values(), framework.tasks.values())


def is_named(job: MirroredFramework, word: str) -> bool:
    """Whether a command would take the word for this job: its number, id or name, or `NAME.ROLE`."""
    row = job.row
    if is_number(word):
        return int(word) == id_number(row.framework_id)
    return word in (row.framework_id, row.info.name, qualified_name(row.info.name, row.info.roles))


def info_of(job: JobRow) -> FrameworkInfo:
    """Return what names a job and decides who may read it."""
    return FrameworkInfo(name=job["name"], principal=job["principal"], roles=tuple(job["roles"]), labels=job["labels"])


def mirror_job(job: JobRow) -> MirroredFramework:
    """Return an ended job as the mirror would have it, without tasks."""
    ended_us = job.get("since_us", 0)
    row = FrameworkRow(job["framework_id"], info_of(job), unregistered_us=ended_us, outcome=job.get("outcome", ""))
    return MirroredFramework(row)


def mirror_task(past: PastTask) -> TaskRow:
    """Return a row of the history as the mirror would have it. Leaves out the command and the item, which not all who
    share a view may read."""
    state = TaskState.GONE if past["state"] == "LOST" else TaskState(past["state"])
    changes = [(past["launched_us"], "STAGING", "", "")]
    if started_us := past.get("started_us"):
        changes.append((started_us, "RUNNING", "", ""))
    if state not in (TaskState.STAGING, TaskState.RUNNING):
        changes.append((past.get("ended_us") or past.get("seen_us", 0), state.value, past["reason"], past["message"]))

    resources = Resources.of(
        cpus=past.get("cpus_milli", 0) / MILLI,
        mem=round(past.get("mem_bytes", 0) / 2**20, 3),
        gpus=past.get("gpus_milli", 0) / MILLI,
    )
    return TaskRow(
        number=0,
        framework_id=past["framework_id"],
        task_id=past["task_id"],
        agent_id=past["agent_id"],
        role=Role(past["role"]),
        state=state,
        resources=resources,
        history=tuple(changes),
        place="ended",
        container_id=ContainerId(past.get("run_id", "")),
        name=past["name"],
    )


class _Lookup(msgspec.Struct):
    viewer: str
    question: Query | QueryHistory
    may_be_final: bool
    """Whether rows that have ended can be kept, because the answer cannot change."""
    fresh_until_us: int = 0
    used_us: int = 0
    due_us: int = 0
    rows: list[Any] = []
    obstacle: str = ASKING
    pauses_us: Backoff[int] = msgspec.field(default_factory=lambda: Backoff(RETRY_US, MAX_RETRY_US))


class Lookups:
    """A cache of the queries of the open web pages, with their latest answers. Viewers who see the same share a
    question.
    """

    def __init__(self) -> None:
        self._lookups: dict[tuple[str, bytes], _Lookup] = {}
        self._asked = Address("")
        self._pacer = Pacer()

    def look_up(
        self, visibility: Visibility, question: Query | QueryHistory, now_us: int, *, may_be_final: bool = True
    ) -> _Lookup:
        """Return what is known so far. `ask` sends a new question."""
        key = (visibility.asker_key, msgspec.msgpack.encode(question))
        lookup = self._lookups.pop(key, None) or _Lookup(visibility.principal, question, may_be_final)
        lookup.viewer = visibility.principal
        lookup.used_us = now_us
        self._lookups[key] = lookup

        if len(self._lookups) > MAX_LOOKUPS:
            (oldest,) = evicted([known.viewer for known in self._lookups.values()], 1)
            del self._lookups[list(self._lookups)[oldest]]
        return lookup

    def ask(self, ctx: Context, leader: Address) -> None:
        """Send the questions that a page has used since they fell due. Those that are repeated for as long as a page is
        open take turns, so that many viewers cost the leader no more than a few."""
        self._lookups = {key: lookup for key, lookup in self._lookups.items() if ctx.now_us - lookup.used_us < KEEP_US}
        if leader != self._asked:
            self._asked = leader
            self._pacer = Pacer()
            for lookup in self._lookups.values():
                lookup.due_us = 0
                lookup.pauses_us.reset()
        if not leader:
            return

        due = [lookup for lookup in self._lookups.values() if lookup.used_us >= lookup.due_us]
        for lookup in sorted(due, key=lambda lookup: (lookup.due_us, lookup.fresh_until_us)):
            if lookup.may_be_final:
                self._send(ctx, lookup)
            elif self._has_turn(lookup, ctx.now_us):
                self._send(ctx, lookup)
                self._pacer.note_query(lookup.question.operation_id, ctx.now_us)
            elif ctx.now_us < lookup.fresh_until_us:
                lookup.fresh_until_us = ctx.now_us + STALE_US

    def _has_turn(self, lookup: _Lookup, now_us: int) -> bool:
        """A view that has nothing to show yet skips the pause, but not the query that is under way."""
        return now_us >= self._pacer.due_us or not (self._pacer.awaited or now_us < lookup.fresh_until_us)

    def _send(self, ctx: Context, lookup: _Lookup) -> None:
        if not lookup.question.operation_id:  # a repetition keeps the id, so that a slow answer still counts
            operation_id = OperationId(f"{_PREFIX}{ctx.rng.getrandbits(128):032x}")
            lookup.question = replace(lookup.question, operation_id=operation_id)
        lookup.due_us = ctx.now_us + lookup.pauses_us.next()
        ctx.send(self._asked, on_behalf(lookup.viewer, lookup.question))

    def handle_answer(self, ctx: Context, sender: Address, message: Message) -> bool:
        """Store the answer to a lookup, and return whether `message` is one."""
        if not isinstance(message, QueryResult | Refused) or not message.operation_id.startswith(_PREFIX):
            return False

        asked = (lookup for lookup in self._lookups.values() if lookup.question.operation_id == message.operation_id)
        lookup = next(asked, None)
        if lookup is None or sender != self._asked:
            return True

        lookup.pauses_us.reset()
        self._pacer.note_answer(message.operation_id, ctx.now_us)
        if isinstance(message, Refused):
            lookup.obstacle = f"The history cannot be read: {message.text}"
        else:
            lookup.rows = [msgspec.json.decode(row) for row in message.rows]
            lookup.obstacle = ""
            lookup.fresh_until_us = ctx.now_us + STALE_US
            have_ended = lookup.rows and all(row.get("ended_us") or row.get("since_us") for row in lookup.rows)
            lookup.due_us = ctx.now_us + (KEEP_US if have_ended and lookup.may_be_final else RETRY_US)
        return True


class Finder:
    """A search for the jobs and tasks that one viewer of the web page may see, for one view or read. The viewer's own
    jobs are those of `owner`.
    """

    def __init__(self, visibility: Visibility, lookups: Lookups, now_us: int, owner: str) -> None:
        self._owner = owner
        self._visibility = visibility
        self._lookups = lookups
        self._now_us = now_us
        self.obstacle = ""
        """Why something that was not found may still exist."""

    def _read(self, question: Query | QueryHistory) -> list[Any]:
        if not all(0 < len(value) <= MAX_ID_CHARS for value in question.match.values()):
            return []
        lookup = self._lookups.look_up(self._visibility, question, self._now_us)
        self.obstacle = self.obstacle or lookup.obstacle
        return lookup.rows

    def follow(self, what: str, limit: int = MAX_PAGE, /, **match: str) -> list[Any] | None:
        """Return the first page of a query that is repeated while the view is open; None without a current answer."""
        question = Query(UNSET, what, match, limit=limit)
        lookup = self._lookups.look_up(self._visibility, question, self._now_us, may_be_final=False)
        self.obstacle = self.obstacle or lookup.obstacle
        return lookup.rows if self._now_us < lookup.fresh_until_us else None

    def find_job(self, name: str) -> MirroredFramework | None:
        """By id; or by name or number, preferring the viewer's own, then one that has not ended, then the newest."""
        state = self._visibility.state
        if name in state.frameworks and self._visibility.sees(name):
            return state.frameworks[FrameworkId(name)]

        named = [framework for framework in self._visibility.frameworks() if is_named(framework, name)]
        named_ids = {framework.row.framework_id for framework in named}
        named = [job for job in named if job.row.info.labels.get(CRON_LABEL) not in named_ids]  # runs have its name
        is_id = state.master is not None and name.startswith(f"{state.master.cluster_id}-")
        if not (is_id or is_number(name) or _are_shared(named)):
            own = [framework for framework in named if framework.row.info.principal == self._owner]
            own_ended = Query(UNSET, ENDED_JOBS, {"name": name, "owner": self._owner}, limit=1)
            named = own or list(map(mirror_job, self._read(own_ended))) or named
        if named:
            return min(reversed(named), key=lambda framework: bool(framework.row.unregistered_us))

        if is_id:
            question = Query(UNSET, "frameworks", {"framework_id": name})
        else:
            question = Query(UNSET, ENDED_JOBS, {"numbers" if is_number(name) else "name": name}, limit=1)
        return next(map(mirror_job, self._read(question)), None)

    def find_task(self, job: MirroredFramework, task_id: str) -> TaskRow | None:
        """Return the job's newest task with this id."""
        if known := [task for task in tasks_of(job) if task.task_id == task_id]:
            return max(known, key=lambda task: task.number)
        return next((task for task in self._read_tasks(job, task_id=task_id) if task.task_id == task_id), None)

    def find_later_attempt(self, job: MirroredFramework, task: TaskRow) -> TaskRow | None:
        """Return the newest task of the same instance, unless that is `task`."""
        if not task.place or task.state is TaskState.FINISHED:
            return None

        instance = instance_of(task.task_id)
        known = [other for other in tasks_of(job) if instance_of(other.task_id) == instance]
        newest = max(
            known or self._read_tasks(job, instance=instance), key=lambda other: other.launched_us, default=task
        )
        return newest if newest.launched_us > task.launched_us else None

    def choose_task(self, job: MirroredFramework) -> TaskRow | None:
        """The task whose output a job's page shows: the oldest live one, else the last that failed, else the last."""
        tasks = list(filter(_has_own_output, tasks_of(job)))
        if live := [task for task in tasks if not task.place]:
            return min(live, key=lambda task: task.number)

        if state_of_outcome(job.row.outcome) == "failed" and not any(task.state in FAILURES for task in tasks):
            tasks += filter(_has_own_output, self._read_tasks(job, state=",".join(FAILURES)))
        if job.row.unregistered_us and not tasks and not self.obstacle:
            tasks += filter(_has_own_output, self._read_tasks(job))
        return max(tasks, key=lambda task: (task.state in FAILURES, task.updated_us), default=None)

    def _read_tasks(self, job: MirroredFramework, **match: str) -> list[TaskRow]:
        match["framework_id"] = job.row.framework_id
        return list(map(mirror_task, self._read(QueryHistory(UNSET, "tasks", match, limit=MAX_CANDIDATES))))


def _are_shared(jobs: list[MirroredFramework]) -> bool:
    """The name of a service or a cron job belongs to its role, whichever member has applied the file."""
    infos = [job.row.info for job in jobs]
    are_lasting = all(info.labels.get(KIND_LABEL) in ("service", "cron") or CRON_LABEL in info.labels for info in infos)
    return are_lasting and len({info.roles for info in infos}) == 1


def _has_own_output(task: TaskRow) -> bool:
    return bool(task.container_id) and not is_sidecar(task.task_id)
