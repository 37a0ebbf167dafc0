"""The web page's reads of data that the mirror of the leader's state lacks. Each is one question to the leader or to an
agent, made when a page asks for it.

    GET /page/read?what=definition|actors|addresses|place|why|dependents|report&id=JOB
    GET /page/read?what=launch|curve|files|file&id=JOB&task=TASK&path=…&after=…&offset=…
    GET /page/read?what=jobs&name|numbers|owner|state|cron_ids|words=…&live&limit=…&after=…
    GET /page/read?what=tasks&id=JOB&state|hostname|instance|words=…&limit=…&after=…
    GET /page/read?what=tasks&task=TASK&limit=…
    GET /page/read?what=usage|why|problems&host=AGENT
    GET /page/read?what=queue|timeline|shares|quotas|pools/list

The answer is JSON, which has only an `error` if the question has failed. A gateway asks with the cluster's key, so
the reader's rights are checked here, or by the leader for what is asked on the reader's behalf.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.features.gateway import routes
from mesos_actor.features.gateway.answers import HTTP, JSON, CallError, check_method
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework
from mesos_actor.features.jobs import waits
from mesos_actor.features.jobs.hosting.dormancy import DEPENDENTS_QUERY
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.submission import SUBMISSION, read_state
from mesos_actor.features.jobs.specs.definition import definition_text
from mesos_actor.features.page import listings
from mesos_actor.features.page.budget import ROWS_PER_REQUEST, Budget
from mesos_actor.features.page.lookups import UNSET, on_behalf
from mesos_actor.features.page.scene import Scene, number
from mesos_actor.features.page.views import kind_of
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol import instructions
from mesos_actor.protocol.curves import Curve
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.clients import Instruct, Query, QueryResult
from mesos_actor.protocol.messages.containers import CURVE, FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.protocol.messages.http import Headers, HttpRequest, HttpResponse
from mesos_actor.protocol.messages.jobs import JobPage, ReadJob
from mesos_actor.protocol.messages.page import ReadReport
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
lazy from mesos_actor.protocol.rows.explanations import Explanation

MAX_READS = 200
"""Limit on unanswered reads. A team gets half of what the others leave."""
TIMEOUT_US = 5 * SECOND_US
"""The timeout of a read from the leader or an agent."""
HISTORY_TIMEOUT_US = 30 * SECOND_US
"""The timeout of a read from the history, or of a report."""
REPORTS = local("reports")
"""The address of the port that builds a job's report."""
PIECE_BYTES = 256 << 10
"""The most bytes of a file that one read asks for."""
MAX_ROWS = {"queue": 200, "timeline": 48, "shares": 500, "quotas": 500, "pools/list": 50}
"""The queries that the leader answers as the reader may see them, and how many rows a page shows. The browser
gets the `rows`, and whether the leader `has_more`.
"""
_NOT_KEPT = "The cluster has not kept the job's definition. Each task shows its command."
_LISTS = {"jobs": listings.list_jobs, "tasks": listings.list_tasks}

_Answer = QueryResult | OperationResult | FileData | FileList | Refused


class _Question(NamedTuple):
    """The message to send for one read. `convert` makes the JSON value from the answer's rows or data, or from the
    whole answer if it is about files.
    """

    to: Address
    message: Query | QueryHistory | Instruct | ReadJob | ReadFile | ListFiles | ReadReport
    convert: Callable[[Any], object] = lambda found: found
    timeout_us: int = TIMEOUT_US


class Reads:
    """The handler of `/page/read`, which forwards each read to the leader or an agent, and responds with the answer.
    The actor passes every message to `handle_answer` first. `headers` are added to each response.
    """

    def __init__(self, feed: Feed, budget: Budget, headers: Headers, make_scene: Callable[[str, int], Scene]) -> None:
        self._make_scene = make_scene
        self._feed = feed
        self._budget = budget
        self._headers = (("Content-Type", JSON), *headers)
        self._open: dict[str, tuple[HttpRequest, _Question]] = {}

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Send the question. Raises CallError for an invalid request, a missing right, or too many reads."""
        check_method(request, "GET")
        state = self._feed.mirror.state
        principal = request.principal
        query = routes.query_of(request)
        for parameter, value in query.items():
            if len(value) > MAX_ID_CHARS:
                raise CallError(
                    400, f"{parameter[:100]}: has more than {MAX_ID_CHARS} characters; use the command line"
                )
        if not self._feed.is_current:
            raise CallError(503, "No leading master answers")
        readers = (pending.principal for pending, _ in self._open.values())
        is_full = state.access.is_full_for(principal, len(self._open), MAX_READS, readers)
        if is_full or not self._budget.allows(principal, ctx.now_us):
            raise CallError(503, "Your pages ask for too much at once; try again")
        known = state.frameworks.get(FrameworkId(query.get("id", "")))
        scanned = len(known.tasks) + len(known.ended) if known and "task" in query else 0
        if known is None and "id" in query:
            scanned = len(state.frameworks)
        self._budget.spend(principal, ROWS_PER_REQUEST + scanned // 4, ctx.now_us)
        question = self._question(self._make_scene(principal, ctx.now_us), query)
        name = f"{ctx.rng.getrandbits(128):032x}"
        self._open[name] = (replace(request, body=b"", headers={}), question)
        message = replace(question.message, operation_id=OperationId(name))
        if question.to == self._feed.leader and isinstance(message, Query | QueryHistory):
            ctx.send(question.to, on_behalf(principal, message))
        else:
            ctx.send(question.to, message)
        ctx.set_timer(f"page-read:{name}", question.timeout_us)

    def _question(self, scene: Scene, query: dict[str, str]) -> _Question:
        visibility = scene.visibility
        state = visibility.state
        leader = self._feed.leader
        what = query.get("what", "")
        if what in MAX_ROWS:
            match = {} if what == "quotas" else {"viewer": visibility.principal, "by_place": ""}
            return _Question(leader, Query(UNSET, what, match, limit=MAX_ROWS[what]))
        if what == "usage" and (agent := state.agents.get(AgentId(query.get("host", "")))):
            return _Question(agent.row.info.address, Query(UNSET, "usage"), partial(_visible, visibility))
        if what in ("why", "problems") and query.get("host"):
            return _Question(leader, Query(UNSET, what, {"agent_id": query["host"]}))
        if what == "jobs":
            return _Question(leader, listings.ask_for_jobs(query), timeout_us=HISTORY_TIMEOUT_US)
        if what == "tasks":
            return _Question(leader, listings.ask_for_tasks(query), timeout_us=HISTORY_TIMEOUT_US)
        if what == "report":
            request = ReadReport(UNSET, Principal(visibility.principal), FrameworkId(query.get("id", "")))
            return _Question(REPORTS, request, msgspec.Raw, HISTORY_TIMEOUT_US)
        return self._about_job(scene, what, query)

    def _about_job(self, scene: Scene, what: str, query: dict[str, str]) -> _Question:
        visibility = scene.visibility
        state = visibility.state
        leader = self._feed.leader
        job = scene.finder.find_job(query.get("id", ""))
        if job is None:
            raise CallError(404, scene.finder.obstacle or "The cluster does not know this, or you may not see it")

        job_id = job.row.framework_id
        if what == "place":
            return _Question(leader, Query(UNSET, "queue", {"framework_id": job_id}))
        if what == "why":
            return _Question(leader, Query(UNSET, "why", {"framework_id": job_id}), _explained)
        if what == "dependents":
            return _Question(leader, Query(UNSET, DEPENDENTS_QUERY, {"framework_id": job_id}))
        if what == "addresses":
            return _Question(leader, Query(UNSET, "endpoints", {"service": job_id}), lambda rows: rows[1:])
        if what in ("curve", "files", "file"):
            return _about_files(scene, job, query, leader)
        if not state.access.may_read(visibility.principal, job.row.info):
            raise CallError(403, "Only the job's owner, its team and operators may read this")
        if what == "launch":
            match = {"framework_id": job_id, "task_id": query.get("task", "")}
            return _Question(leader, QueryHistory(UNSET, "tasks", match, limit=1))
        if what not in ("definition", "actors"):
            raise CallError(400, f"what: {what!r} is nothing that the page reads")
        if (kind := kind_of(job)) == "batch":
            return _Question(leader, ReadJob(UNSET, job_id), _submitted)
        return _Question(leader, Instruct(UNSET, job_id, instructions.SHOW), partial(_shown, kind))

    def handle_answer(self, ctx: Context, sender: Address, message: Message) -> bool:
        """Respond if `message` is the answer to a read, and return whether it is."""
        if not isinstance(message, _Answer):
            return False
        request, question = self._open.get(message.operation_id, (None, None))
        if request is None or question is None or sender != question.to:
            return False
        try:
            value = self._convert(ctx, request, question, message)
        except InvalidInput as error:
            value = {"error": str(error)}
        except Exception as error:  # noqa: BLE001 - any scheduler can answer, and must not end the gateway
            ctx.warn("page_read_failed", kind=type(error).__name__)
            value = {"error": "The answer cannot be read."}
        ctx.cancel_timer(f"page-read:{message.operation_id}")
        self._respond(ctx, message.operation_id, value)
        if isinstance(message, OperationResult | QueryResult):  # parsing a byte or a row costs about this many rows
            rows = len(message.data) if isinstance(message, OperationResult) else 10 * len(message.rows)
            self._budget.spend(request.principal, rows, ctx.now_us)
        return True

    def _convert(self, ctx: Context, request: HttpRequest, question: _Question, answer: _Answer) -> object:
        query = routes.query_of(request)
        if query["what"] in MAX_ROWS and isinstance(answer, QueryResult):
            return {"rows": _content(answer), "has_more": bool(answer.next)}
        if query["what"] not in _LISTS or not isinstance(answer, QueryResult):
            return question.convert(_content(answer))

        scene = self._make_scene(request.principal, ctx.now_us)
        listed = _LISTS[query["what"]](scene, query, answer)
        self._budget.spend(request.principal, scene.scanned, ctx.now_us)
        return listed

    @timer("page-read")
    def give_up(self, ctx: Context, name: str) -> None:
        """End a read that has not been answered."""
        self._respond(ctx, name, {"error": "There was no answer."})

    def _respond(self, ctx: Context, name: str, value: object) -> None:
        request, _ = self._open.pop(name)
        ctx.send(HTTP, HttpResponse(request.exchange, 200, self._headers, msgspec.json.encode(value)))


def _about_files(scene: Scene, job: MirroredFramework, query: dict[str, str], leader: Address) -> _Question:
    visibility = scene.visibility
    task = scene.finder.find_task(job, query.get("task", ""))
    path = query.get("path", "")
    after = query.get("after", "")
    if task is None or not (task.container_id and (agent := Address(visibility.state.holder_of_files(task, leader)))):
        raise CallError(404, scene.finder.obstacle or "The task has no sandbox")
    if not visibility.may_read_sandbox(job.row.info, task.role):
        raise CallError(403, "Only the task's owner, its team and operators may read its files")
    if query["what"] == "files":
        listing = ListFiles(UNSET, task.framework_id, task.container_id, path, after, task.agent_id, exact_names=True)
        return _Question(agent, listing)

    request = ReadFile(task.container_id, task.framework_id, CURVE, 0, PIECE_BYTES, agent_id=task.agent_id)
    if query["what"] == "curve":
        return _Question(agent, request, _curve)
    return _Question(agent, replace(request, path=path, offset_bytes=number(query, "offset", 0, 1 << 60)))


def _content(answer: _Answer) -> object:
    """Raises InvalidInput with the text of a failure."""
    if isinstance(answer, QueryResult):
        return [msgspec.json.decode(row) for row in answer.rows]
    if isinstance(answer, OperationResult) and answer.ok:
        return answer.data
    if isinstance(answer, FileData) and answer.direct:
        raise InvalidInput(f"This output goes directly to {answer.direct.path}.")
    if isinstance(answer, FileData | FileList) and not answer.error:
        return answer
    if isinstance(answer, Refused) and answer.reason == "unknown-framework":  # a `run`, or a large finished batch
        raise InvalidInput(_NOT_KEPT)
    raise InvalidInput(answer.error if isinstance(answer, FileData | FileList) else answer.text)


def _explained(rows: list[Explanation]) -> object:
    """The `text` with which `why` begins, and the `reasons` that follow it; neither if the job wants nothing."""
    refusals = waits.refusals_in(rows)
    if not rows or rows[0]["kind"] != "framework" or waits.is_content(refusals):
        return {"text": "", "reasons": []}
    reasons = [*waits.obstacles_of(rows[0], refusals), *waits.reasons_with_hosts(refusals)]
    return {"text": rows[0]["text"], "reasons": reasons}


def _curve(answer: FileData) -> Curve:
    """A task that was too short for a curve has no data."""
    return msgspec.json.decode(answer.data, type=Curve) if answer.data else Curve(started_us=0)


def _visible(visibility: Visibility, rows: list[dict[str, Any]]) -> object:
    return [row for row in rows if visibility.sees(row["framework_id"])]


def _submitted(data: bytes) -> object:
    """Only the first page of the job's log is read, which bounds the work."""
    log = JobLog()
    page = msgspec.msgpack.decode(data, type=JobPage)
    log.replay(page.chunks)
    if SUBMISSION not in log.state:
        raise InvalidInput("It is too large for this page." if page.has_more else _NOT_KEPT)
    return {"text": definition_text("batch", read_state(log.state)[0].spec)}


def _shown(kind: str, data: bytes) -> object:
    shown = msgspec.json.decode(data)
    if kind == "actors":
        return shown["actors"]
    times = {key: shown[key] for key in ("runs", "owed", "owes_more") if kind == "cron" and key in shown}
    return {"text": definition_text(kind, shown["spec"]), **times}
