"""The web page's HTTP routes and streams. Each open page has one stream of server-sent events.

    GET /page/FILE                              the page's own files
    GET /page/stream?view=NAME&…&hosts=CURSOR   `hosts`, `summary`, `rights`, `origins`, `clock`, `output`,
                                                and the view's parts
    GET /page/view?view=NAME&…                  the view's parts once, as one JSON object
    GET /page/read?what=NAME&…                  see `reads`
    POST /page/action                           see `actions`

A part is sent when it has changed. Equal views are built and encoded once for all pages that may see the same.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.file_cursor import FileCursor
from mesos_actor.features.gateway import routes
from mesos_actor.features.gateway.answers import HTTP, JSON, CallError, WrongMethod, answer, check_method
from mesos_actor.features.gateway.change_requests import ChangeRequests
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.page.actions import Actions
from mesos_actor.features.page.budget import ROWS_PER_REQUEST, ROWS_PER_TILE, Budget
from mesos_actor.features.page.failover import Origins
from mesos_actor.features.page.lookups import ASKING, Finder, Lookups
from mesos_actor.features.page.polls import PREFIX, Polls
from mesos_actor.features.page.reads import Reads
from mesos_actor.features.page.scene import FollowedTask, Parts, Scene
from mesos_actor.features.page.tiles import SAMPLE_US, Tiles, Usage
from mesos_actor.features.page.views import VIEWS, summary
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.http import Headers, HttpChunks, HttpRequest, HttpResponse
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.protocol.validation.output_limit import head_of

TICK_US = 250_000
"""Interval at which changed hosts are sent."""
MAX_STREAMS = 1_000
"""Limit on the open streams of all browsers."""
MAX_STREAMS_PER_PRINCIPAL = 200
"""Limit on one principal's open streams."""
MAX_QUERY_CHARS = 2_000
"""Limit on the query string of a view's URL."""
MAX_VIEWS_BYTES = 128 << 20
"""Limit on the total size of all open views. Above it, a further view shows an error."""
VIEW_ROWS_PER_S = 25_000
"""The rows that one view may scan in a second. A view that scans more is rebuilt less often than once a second."""
MEDIA_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
"""The media type of the page's files, by extension."""
MAX_RECOVERY_US = 60 * SECOND_US
"""How long after an election the chart waits for agents to report their tasks to the new leader."""
_POLICY = "default-src 'self'; style-src 'self' 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'"


def _headers(origins: Sequence[str] = ()) -> Headers:
    """Return the caching and security headers of a response. A page that has them may also ask `origins`."""
    return (
        ("Cache-Control", "no-store"),
        ("Content-Security-Policy", " ".join((f"{_POLICY}; connect-src 'self'", *origins))),
        ("Referrer-Policy", "no-referrer"),
        ("X-Content-Type-Options", "nosniff"),
    )


HEADERS = _headers()
"""The headers of the page's data."""
_STREAM = (("Content-Type", "text/event-stream"), ("X-Accel-Buffering", "no"), *HEADERS)

type ViewKey = tuple[str, tuple[tuple[str, str], ...]]
"""The key of a cached view: (the viewer's visibility, the view's name and parameters)."""


class _Stream(msgspec.Struct):
    principal: str
    query: dict[str, str]
    cursor: str
    """The state of the tiles that the browser has."""
    once: bool
    sent: dict[str, bytes] = {}
    """The digest of each part that the browser has. The parts themselves could take gigabytes."""
    output: OutputReader | None = None


def event(name: str, data: bytes) -> bytes:
    """Frame JSON as a server-sent event. Encoded JSON has no line breaks."""
    return b"event: %b\ndata: %b\n\n" % (name.encode(), data)


class _Part:
    """A named JSON value as an event, and its digest. Both are computed once for all streams."""

    __slots__ = ("data", "digest", "event")

    def __init__(self, name: str, value: object) -> None:
        self.data = msgspec.json.encode(value)
        self.digest = hashlib.blake2b(self.data, digest_size=16).digest()
        self.event = event(name, self.data)


_TOO_LARGE = {"view": _Part("view", {"failure": "The open pages are too large together. Close some."})}


class _Built(msgspec.Struct):
    """A view's encoded parts, and when they are out of date."""

    parts: dict[str, _Part] = {}
    due_us: int = 0
    followed: FollowedTask | None = None

    @property
    def size_bytes(self) -> int:
        return sum(len(part.data) for part in self.parts.values())


class Page:
    """The server of the web page, which serves `files` (path -> content) and the streams of updates. The actor calls
    `start`, `handle_answer`, `gone` and `refused`, and composes this part, `polls` and `reads`. Only the cluster's data
    needs credentials. Without `change_requests`, the page is read-only. For `origins`, see `failover`.
    """

    def __init__(
        self,
        feed: Feed,
        change_requests: ChangeRequests | None,
        files: Mapping[str, bytes],
        origins: Origins = lambda: (),
    ) -> None:
        self._actions = Actions(feed.mirror, change_requests)
        self.polls = Polls(feed, self._wake)
        self.streams: dict[int, _Stream] = {}
        self._feed = feed
        self._files = files
        self._origins = origins
        self._tiles = Tiles()
        self._usage = Usage()
        self._built: dict[ViewKey, _Built] = {}
        self._budget = Budget()
        self._ticked_us = 0
        self._lookups = Lookups()
        self.reads = Reads(feed, self._budget, HEADERS, self._make_scene)
        self._led_us = 0
        """When the mirror last had a leader."""
        self.routes = {
            "": routes.Route(self._on_root, "", of_master=False, reads_cluster=False),
            "/page": routes.Route(self._on_file, "", reads_cluster=False),
            "/page/stream": routes.Route(self._on_stream),
            "/page/view": routes.Route(self._on_stream),
            "/page/read": routes.Route(self.reads.on_request),
            "/page/action": routes.Route(self._actions.on_request, routes.READWRITE),
        }
        if not files:
            self.routes = {}

    def start(self, ctx: Context) -> None:
        if self._files:
            ctx.set_timer("page-sample", SECOND_US)

    # -- requests

    def _on_root(self, ctx: Context, request: HttpRequest) -> None:
        answer(ctx, request, 302, "", (("Location", "page/"),))

    def _on_file(self, ctx: Context, request: HttpRequest) -> None:
        if request.method not in ("GET", "HEAD"):
            raise WrongMethod(request.method, "GET")
        _, slash, name = request.path.partition("/page/")
        name = name or "index.html"
        if not slash:
            self._on_root(ctx, request)
        elif name not in self._files:
            answer(ctx, request, 404)
        else:
            kind = MEDIA_TYPES.get(name.rpartition(".")[2], "text/plain")
            headers = (("Content-Type", f"{kind}; charset=utf-8"), *_headers(self._origins()))
            ctx.send(HTTP, HttpResponse(request.exchange, 200, headers, self._files[name]))

    def _on_stream(self, ctx: Context, request: HttpRequest) -> None:
        """Only note the request. The work is done by the timer, within the limits that all pages share."""
        check_method(request, "GET")
        if len(request.query) > MAX_QUERY_CHARS:
            raise CallError(400, f"The query has {len(request.query)} characters; at most {MAX_QUERY_CHARS} are read")
        query = routes.query_of(request)
        if query.get("view") not in VIEWS:
            raise CallError(400, f"view: {query.get('view')!r} is not one of {', '.join(VIEWS)}")
        own = sum(stream.principal == request.principal for stream in self.streams.values())
        if len(self.streams) >= MAX_STREAMS or own >= MAX_STREAMS_PER_PRINCIPAL:
            raise CallError(503, f"{len(self.streams)} pages are open, {own} of them yours; close one")
        once = request.path.rstrip("/").endswith("/view")
        if once and not self._feed.is_current:
            raise CallError(503, "No leading master answers")
        cursor = query.pop("hosts", "")
        stream = _Stream(request.principal, query, cursor, once)
        self.streams[request.exchange] = stream
        self._expire_view(stream)
        if not once:
            ctx.send(HTTP, HttpResponse(request.exchange, 200, _STREAM, more=True))
        if len(self.streams) == 1 or self._budget.allows(request.principal, ctx.now_us):
            self._budget.spend(request.principal, ROWS_PER_REQUEST, ctx.now_us)
            self._wake(ctx)

    def _expire_view(self, stream: _Stream) -> None:
        """What was built for other pages may lack a write that this reader has just made."""
        _, view_key = self._keys(stream)
        if view_key in self._built:
            self._built[view_key].parts = {}
            self._built[view_key].due_us = 0

    def _wake(self, ctx: Context) -> None:
        ctx.set_timer("page", 0)

    def gone(self, exchange: int) -> None:
        """Forget the stream of a browser that has disconnected."""
        self.streams.pop(exchange, None)

    # -- answers of agents and masters

    def handle_answer(self, ctx: Context, sender: Address, message: Message) -> bool:
        """Take `message` if it answers a read or a lookup, and return whether it does."""
        return self.reads.handle_answer(ctx, sender, message) or self._lookups.handle_answer(ctx, sender, message)

    @handles(FileData, sender=Sender.ASKED)
    def on_file_data(self, ctx: Context, sender: Address, message: FileData) -> None:
        number = message.operation_id.removeprefix(PREFIX).partition("-")[0]
        stream = self.streams.get(int(number)) if number.isascii() and number.isdigit() else None
        if stream is None or stream.output is None:
            return
        if piece := stream.output.handle_answer(sender, message):
            ctx.send(HTTP, HttpChunks(int(number), (event("output", msgspec.json.encode(piece)),)))

    def refused(self, ctx: Context, sender: Address, message: Refused) -> bool:
        """Handle a refusal and return whether it concerns the page. A refused poll is repeated in its time."""
        if not message.operation_id.startswith(PREFIX):
            return False
        self.on_file_data(ctx, sender, FileData(message.operation_id, 0, 0, error=message.text))
        return True

    # -- time

    @timer("page-sample")
    def sample(self, ctx: Context, _rest: str) -> None:
        """Record the use by role, also while no page is open."""
        mirror = self._feed.mirror
        if mirror.whole and self._feed.leader:
            self._tiles.refresh(mirror.state, ctx.now_us)
            self._led_us = ctx.now_us
            if not _is_recovering(mirror.state, ctx.now_us):
                self._usage.sample(ctx.now_us, mirror.state, self._tiles)
        ctx.set_timer("page-sample", SAMPLE_US if self._usage.measured_since_us else SECOND_US)

    @timer("page")
    def tick(self, ctx: Context, _rest: str) -> None:
        """Send every stream what has changed for it."""
        if not self.streams:
            self._built.clear()
            return
        ctx.set_timer("page", TICK_US)
        mirror = self._feed.mirror
        self.polls.ask(ctx, any(stream.query["view"] == "masters" for stream in self.streams.values()))
        is_second = ctx.now_us // SECOND_US != self._ticked_us // SECOND_US
        self._ticked_us = ctx.now_us
        if mirror.whole:
            self._tiles.refresh(mirror.state, ctx.now_us)
            self._build(ctx)
            self._lookups.ask(ctx, self._feed.leader)
        self._led_us = ctx.now_us if self._feed.leader else self._led_us
        clock = event("clock", msgspec.json.encode({"now_us": ctx.now_us, "led_us": self._led_us}))
        hosts: dict[tuple[str, str], bytes] = {}
        bodies: dict[ViewKey, bytes] = {}
        for exchange, stream in list(self.streams.items()):
            if stream.once:
                self._answer_once(ctx, exchange, stream, bodies)
                continue
            chunks = [clock] if is_second or not stream.sent else []
            if mirror.whole:
                chunks += self._news(ctx, exchange, stream, hosts)
            if chunks:
                ctx.send(HTTP, HttpChunks(exchange, tuple(chunks)))

    def _visibility(self, stream: _Stream) -> Visibility:
        return Visibility(self._feed.mirror.state, stream.principal)

    def _make_scene(self, principal: str, now_us: int) -> Scene:
        visibility = Visibility(self._feed.mirror.state, principal)
        mirror = self._feed.mirror
        finder = Finder(visibility, self._lookups, now_us, mirror.principal if mirror.question.as_client else principal)
        return Scene(visibility, self._tiles, self._usage, self.polls, finder, now_us)

    def _keys(self, stream: _Stream) -> tuple[ViewKey, ViewKey]:
        who = self._visibility(stream).asker_key
        # The page of a job or a task also says what its viewer may read.
        reader = f"{who} {stream.principal}" if stream.query["view"] in ("framework", "task") else who
        return (who, ()), (reader, tuple(sorted(stream.query.items())))

    def _build(self, ctx: Context) -> None:
        """Rebuild the summaries and views that are due, the longest waiting first, as far as the budget allows."""
        readers: dict[ViewKey, list[_Stream]] = {}
        for stream in self.streams.values():
            for key in self._keys(stream):
                readers.setdefault(key, []).append(stream)
        self._built = {key: self._built.get(key) or _Built() for key in readers}
        kept_bytes = sum(built.size_bytes for built in self._built.values())
        for key, built in sorted(self._built.items(), key=lambda pair: pair[1].due_us):
            payers = (
                reader for reader in readers[key] if not key[1] or self._budget.allows(reader.principal, ctx.now_us)
            )
            if built.due_us > ctx.now_us or (payer := next(payers, None)) is None:
                continue
            kept_bytes -= built.size_bytes
            if key[1] and kept_bytes > MAX_VIEWS_BYTES:
                built.parts = _TOO_LARGE
                built.due_us = ctx.now_us + SECOND_US
                built.followed = None
            else:
                self._rebuild(ctx, built, payer, is_view=bool(key[1]))
            kept_bytes += built.size_bytes

    def _rebuild(self, ctx: Context, built: _Built, payer: _Stream, is_view: bool) -> None:
        scene = self._make_scene(payer.principal, ctx.now_us)
        parts = _view(ctx, scene, payer.query) if is_view else summary(scene)
        built.parts = {name: _Part(name, part) for name, part in parts.items()}
        built.followed = scene.followed
        pause_us = max(SECOND_US, scene.scanned * SECOND_US // VIEW_ROWS_PER_S)
        # Until the leader has answered, cheap views are built again at once.
        is_answered = self.polls.is_fresh(ctx.now_us) and scene.finder.obstacle != ASKING
        built.due_us = ctx.now_us + pause_us - (0 if is_answered else SECOND_US)
        self._budget.spend(payer.principal, scene.scanned, ctx.now_us)

    def _answer_once(self, ctx: Context, exchange: int, stream: _Stream, bodies: dict[ViewKey, bytes]) -> None:
        """Answer with the view, once it is built. `bodies` shares the answers among the requests of one tick."""
        built = self._built[key := self._keys(stream)[1]]
        if built.parts:
            del self.streams[exchange]
            whole = {name: msgspec.Raw(part.data) for name, part in built.parts.items()}
            body = bodies[key] = bodies.get(key) or msgspec.json.encode(whole)
            ctx.send(HTTP, HttpResponse(exchange, 200, (("Content-Type", JSON), *HEADERS), body))

    def _news(self, ctx: Context, exchange: int, stream: _Stream, hosts: dict[tuple[str, str], bytes]) -> list[bytes]:
        """Return the events that the stream lacks. `hosts` shares the encoded tiles among the streams of one tick."""
        visibility = self._visibility(stream)
        chunks = []
        cursor = self._tiles.cursor(visibility)
        if stream.cursor != cursor:
            if (visibility.key, stream.cursor) not in hosts and self._budget.allows(stream.principal, ctx.now_us):
                data, count = self._tiles.since(stream.cursor, visibility)
                hosts[visibility.key, stream.cursor] = event("hosts", data)
                self._budget.spend(stream.principal, count * (ROWS_PER_TILE if visibility.key else 1), ctx.now_us)
            if (visibility.key, stream.cursor) in hosts:
                chunks.append(hosts[visibility.key, stream.cursor])
                stream.cursor = cursor
        own = {"rights": _Part("rights", self._actions.rights(stream.principal))}
        if "origins" not in stream.sent:
            own["origins"] = _Part("origins", self._origins())
        for parts in (own, *(self._built[key].parts for key in self._keys(stream))):
            for name, part in parts.items():
                if stream.sent.get(name) != part.digest:
                    stream.sent[name] = part.digest
                    chunks.append(part.event)
        view = self._built[self._keys(stream)[1]]
        if view.followed is not None:
            stream.output = stream.output or OutputReader(f"{PREFIX}{exchange}")
            if notice := stream.output.ask(ctx, visibility, view.followed, self._feed.leader):
                chunks.append(event("output", msgspec.json.encode(notice)))
        return chunks


def _is_recovering(state: MirroredState, now_us: int) -> bool:
    """Whether a new leader has yet to hear from some agents. It knows none of their tasks, which still run."""
    is_new = state.master is not None and now_us - state.master.elected_us < MAX_RECOVERY_US
    return is_new and any(agent.row.state == "recovering" for agent in state.agents.values())


def _view(ctx: Context, scene: Scene, query: dict[str, str]) -> Parts:
    """Build a view. A bug in one is logged and shown: the gateway's exit would disconnect its frameworks."""
    try:
        return VIEWS[query["view"]](scene, query)
    except Exception as error:  # noqa: BLE001
        ctx.warn("page_view_failed", view=query["view"], kind=type(error).__name__, text=str(error))
        return {"view": {"failure": "This view has failed. The log of the page's server has the reason."}}


# -- following a task's output, by reading it from the agent -----------------------------------------------------------

READ_BYTES = 64 << 10
"""The size of one read of a task's output. A page first gets this much of the beginning and of the end of each file."""
MAX_LAG_BYTES = 4 * READ_BYTES
"""How far a page may fall behind a task's output before it skips to the end."""
READ_US = SECOND_US // 2
"""The least time between two reads of a task's output."""
WAIT_MS = 4_000
"""How long the agent may hold such a read until the task prints. That is within `TIMEOUT_US`."""
TIMEOUT_US = 5 * SECOND_US
"""The time after which an unanswered read of a task's output is repeated."""


class _File(msgspec.Struct):
    cursor: FileCursor = msgspec.field(default_factory=FileCursor)
    untold_bytes: int = 0
    """What was skipped after the file's head. A gap is reported with the bytes that follow it."""
    asked: str = ""
    """The id of the read that is under way."""
    asked_us: int = 0
    is_last: bool = False
    """Whether the task had ended when that read was sent."""
    is_at_end: bool = False
    is_over: bool = False


class OutputReader:
    """A reader that follows one task's output for a web page. It makes the data of `output` events: `file` with `text`
    (a character for each byte), `skipped_bytes` and `end`; or a `notice`, which replaces the previous one. `name`
    begins the ids of its reads.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._files: dict[str, _File] = {}
        self._container = ""
        self._agent = Address("")
        self._notice = ""
        self._direct_paths: dict[str, str] = {}
        self._warning = ""

    def ask(
        self, ctx: Context, visibility: Visibility, followed: FollowedTask, leader: Address
    ) -> dict[str, Any] | None:
        """Send the reads that are due. Returns a notice if there is a new one. The right is checked for each read."""
        task = followed.task
        if self._container != task.container_id:  # a framework may use a task's id again
            self._container = task.container_id
            self._notice = ""
            self._direct_paths = {}
            self._files = {"stdout": _File(), "stderr": _File()}
        self._agent = Address(visibility.state.holder_of_files(task, leader))
        if not visibility.may_read_sandbox(followed.job, task.role):
            for file in self._files.values():
                file.asked = ""  # the agent may hold a read from before
            return self._tell("Only the task's owner, its team and operators may read its output.")
        if not (task.container_id and self._agent) or task.state is TaskState.STAGING:
            return self._tell("The task has no sandbox." if task.state in TERMINAL else "The task has not started yet.")
        is_late = False
        for path, file in self._files.items():
            if file.is_over or ctx.now_us - file.asked_us < (TIMEOUT_US if file.asked else READ_US):
                continue
            is_late |= bool(file.asked)
            file.asked = f"{self._name}-{path}-{ctx.now_us}"
            file.asked_us = ctx.now_us
            file.is_last = task.state in TERMINAL
            where = (task.container_id, task.framework_id, path, file.cursor.offset_bytes, READ_BYTES)
            read = ReadFile(*where, OperationId(file.asked), agent_id=task.agent_id)
            if file.is_at_end and not file.is_last:
                read = msgspec.structs.replace(read, wait_ms=WAIT_MS, task_id=task.task_id)
            ctx.send(self._agent, read)
        return self._tell("The task's agent does not answer; trying again.") if is_late else None

    def handle_answer(self, sender: Address, answer: FileData) -> dict[str, Any] | None:
        """Return the event for an agent's answer, or None if it has no news."""
        path = next((path for path, file in self._files.items() if file.asked == answer.operation_id), None)
        if path is None or sender != self._agent:
            return None
        file = self._files[path]
        file.asked = ""
        if answer.error:
            file.is_over = file.is_last
            return self._tell(f"The output cannot be read: {answer.error}")
        self._warning = answer.warning
        if answer.direct:
            file.is_over = True
            self._direct_paths[path] = answer.direct.path
            return self._tell(self._lasting_notice())

        is_first_read = file.cursor.offset_bytes == 0
        piece = file.cursor.advance(answer)
        data = piece.data
        skipped_bytes = file.untold_bytes + piece.skipped_bytes
        file.untold_bytes = 0
        if piece.was_truncated:
            file.cursor.skip_to_last(READ_BYTES)
        elif is_first_read and file.cursor.lag_bytes > READ_BYTES:
            data = head_of(data)
            file.untold_bytes = len(piece.data) - len(data) + file.cursor.skip_to_last(READ_BYTES)
        elif file.cursor.lag_bytes > MAX_LAG_BYTES:
            skipped_bytes += len(data) + file.cursor.skip_to_last(READ_BYTES)
            data = b""

        file.is_at_end = piece.is_at_end
        file.is_over = file.is_last and piece.is_at_end
        if not (piece.data or file.is_over or self._notice != self._lasting_notice()):
            return None
        self._notice = self._lasting_notice()
        news = {"file": path, "text": data.decode("latin-1"), "skipped_bytes": skipped_bytes, "end": file.is_over}
        return news | {"notice": self._notice} if self._notice else news

    def _lasting_notice(self) -> str:
        paths = " and ".join(self._direct_paths.values())
        place = paths and f"The output goes directly to {paths}; mesos-actor logs prints it."
        return f"{place} Warning: {self._warning}".lstrip() if self._warning else place

    def _tell(self, notice: str) -> dict[str, Any] | None:
        is_new = notice != self._notice
        self._notice = notice
        return {"notice": notice} if is_new else None
