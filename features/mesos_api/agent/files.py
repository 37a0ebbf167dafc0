"""Sandbox files over HTTP: `/files/*`, LIST_FILES and READ_FILE.

A path is a sandbox's real path or `/frameworks/F/executors/E/runs/latest` (or `runs/<container id>`), followed by a
path in the sandbox. The port `files` resolves that last part and keeps it inside. Source: Mesos src/files/files.cpp.
"""

import re
import stat
from collections.abc import Callable
from urllib.parse import quote

from msgspec import Raw
from msgspec.json import encode
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.client_requests import MAX_READ_BYTES, may_read
from mesos_actor.features.gateway.answers import HTTP, STATUS_TEXTS, CallError, refuse
from mesos_actor.features.gateway.routes import query_of
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.master.process_endpoints import Reply, answer_json
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal, local
from mesos_actor.protocol.messages.http import (
    AbortResponse,
    AwaitDrain,
    HttpChunks,
    HttpRequest,
    HttpResponse,
    InspectPath,
    PathContents,
)
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.output_limit import gap_line

FILES = local("files")
"""The address of the port that reads sandbox files."""
PAGE_BYTES = 64 << 10
"""Limit on one answer of `/files/read` and READ_FILE (Mesos: 16 pages)."""
MAX_READS = 256
"""Limit on reads and downloads in progress."""
MAX_DOWNLOADS_PER_PRINCIPAL = 32
"""Limit on streamed downloads, which last for as long as their client does not read."""
MAX_TIME_S = 9_000_000_000
"""The latest modification time that is reported: about what 64 bits of nanoseconds hold."""
VIRTUAL_PATH = re.compile(r"/frameworks/([^/]+)/executors/([^/]+)/runs/([^/]+)(?:/(.*))?", re.DOTALL)
"""The pattern of Mesos' virtual path to a sandbox, with its framework, executor, run and the path inside."""

type Then = Callable[[Context, PathContents], None]


class FileServer:
    """The part of an agent that serves sandbox files over HTTP. Every method that takes an HTTP request raises
    CallError if the request is refused at once.
    """

    def __init__(self, view: AgentView) -> None:
        self._view = view
        self._reads: dict[int, tuple[HttpRequest, Then]] = {}
        #: exchange -> (the next read, the file's size when the download began, the client)
        self._downloads: dict[int, tuple[InspectPath, int, Principal]] = {}

    def _locate(self, request: HttpRequest, path: str, missing: str = "") -> InspectPath:
        container: str | None = None
        framework = inner = ""
        if path.startswith(f"{self._view.sandboxes}/"):
            framework, _, rest = path.removeprefix(f"{self._view.sandboxes}/").partition("/")
            container, _, inner = rest.partition("/")
        elif found := VIRTUAL_PATH.fullmatch(path):
            framework, executor, run, inner = found.groups("")
            container = self._view.latest(FrameworkId(framework), executor) if run == "latest" else run
        if not container:
            raise CallError(404, missing)
        if not may_read(self._view.workload, request.principal, FrameworkId(framework), ContainerId(container)):
            raise CallError(403)
        return InspectPath(request.exchange, FrameworkId(framework), ContainerId(container), inner.strip("/"))

    def _inspect(
        self, ctx: Context, request: HttpRequest, path: str, question: InspectPath, then: Then, missing: str = ""
    ) -> None:
        def checked(ctx: Context, found: PathContents) -> None:
            if found.kind == "missing":
                raise CallError(404, missing)
            if found.kind == "inaccessible":
                raise CallError(400, f"'{path}' is inaccessible.\n")
            then(ctx, found)

        owners = [
            *(pending.principal for pending, _ in self._reads.values()),
            *(download[2] for download in self._downloads.values()),
        ]
        if self._view.workload.access.is_full_for(request.principal, len(owners), MAX_READS, owners):
            raise CallError(503, f"The agent is reading {len(owners)} files already; try again")
        self._reads[request.exchange] = (request, checked)
        ctx.send(FILES, question)

    def _read(self, ctx: Context, request: HttpRequest, path: str, offset: int, length: int, then: Then) -> None:
        def checked(ctx: Context, found: PathContents) -> None:
            if found.kind == "directory":
                raise CallError(400, "Cannot read a directory.\n")
            then(ctx, found)

        question = replace(self._locate(request, path), offset_bytes=offset, length_bytes=min(length, PAGE_BYTES))
        self._inspect(ctx, request, path, question, checked)

    @handles(PathContents, sender=Sender.PORT)
    def on_contents(self, ctx: Context, _sender: Address, found: PathContents) -> None:
        if found.exchange in self._downloads:
            self._continue_download(ctx, found)
        elif found.exchange in self._reads:
            request, then = self._reads.pop(found.exchange)
            try:
                then(ctx, found)
            except CallError as error:
                refuse(ctx, request, error)

    def on_gone(self, exchange: int) -> None:
        """End the download of a client that has disconnected. A read counts as in progress until the port answers."""
        self._downloads.pop(exchange, None)
        if exchange in self._reads:
            self._reads[exchange] = (self._reads[exchange][0], lambda _ctx, _found: None)

    # -- the operator API ---------------------------------------------------------------------------------------------

    def list_files(self, ctx: Context, request: HttpRequest, call: Json, reply: Reply) -> None:
        """Answer LIST_FILES."""
        path = call["path"]

        def then(ctx: Context, found: PathContents) -> None:
            infos = [
                _file_info(path, entry, entry.mode, {"nanoseconds": min(max(0, entry.modified_s), MAX_TIME_S) * 10**9})
                for entry in found.entries
            ]
            reply(ctx, {"file_infos": infos} if infos else {})

        self._inspect(ctx, request, path, self._locate(request, path), then)

    def read_file(self, ctx: Context, request: HttpRequest, call: Json, reply: Reply) -> None:
        """Answer READ_FILE."""

        def then(ctx: Context, found: PathContents) -> None:
            reply(ctx, {"size": found.size_bytes, "data": found.data})

        self._read(ctx, request, call["path"], call["offset"], call.get("length", PAGE_BYTES), then)

    # -- the endpoints ------------------------------------------------------------------------------------------------

    def browse(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/files/browse`."""
        path = _path_of(request)

        def then(ctx: Context, found: PathContents) -> None:
            infos = [
                _file_info(path, entry, stat.filemode(entry.mode), float(entry.modified_s)) for entry in found.entries
            ]
            answer_json(ctx, request, infos)

        self._inspect(ctx, request, path, self._locate(request, path), then)

    def read(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/files/read`. Without an offset, or with -1, the answer's offset is the file's size."""
        path = _path_of(request)
        offset = _number(request, "offset")
        length = _number(request, "length")

        def then(ctx: Context, found: PathContents) -> None:
            # As in Mesos the bytes pass unchanged, valid UTF-8 or not: clients add their count to the offset.
            data = encode(found.data.decode("latin-1")).decode().encode("latin-1")
            begin = found.size_bytes if offset < 0 else found.offset_bytes
            answer_json(ctx, request, {"data": Raw(data), "offset": begin})

        if offset < 0:
            wanted = 0
        elif length < 0:
            wanted = PAGE_BYTES
        else:
            wanted = length
        self._read(ctx, request, path, max(0, offset), wanted, then)

    def debug(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/files/debug`: each path under which a sandbox is served, with the real path."""
        paths: dict[str, str] = {}
        for executor in self._view.executors(request.principal):
            real = self._view.directory(executor)
            runs = f"/frameworks/{executor.framework_id}/executors/{executor.executor_id}/runs"
            paths |= dict.fromkeys((f"{runs}/{executor.container_id}", f"{runs}/latest", real), real)
        answer_json(ctx, request, paths)

    def download(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/files/download`. A large file is streamed at the client's pace."""
        path = _path_of(request)
        question = replace(self._locate(request, path, STATUS_TEXTS[404]), length_bytes=MAX_READ_BYTES)
        headers = (
            ("Content-Type", "application/octet-stream"),
            ("Content-Disposition", f"attachment; filename={quote(question.path.rpartition('/')[2])}"),
        )

        def then(ctx: Context, found: PathContents) -> None:
            if found.kind == "directory":
                raise CallError(400, "Cannot download a directory.\n")
            if found.offset_bytes + len(found.data) >= found.size_bytes:
                ctx.send(HTTP, HttpResponse(request.exchange, 200, headers, found.data))
                return
            own = sum(client == request.principal for _, _, client in self._downloads.values())
            if own >= MAX_DOWNLOADS_PER_PRINCIPAL:
                raise CallError(503, f"'{request.principal}' has {MAX_DOWNLOADS_PER_PRINCIPAL} downloads open; end one")
            ctx.send(HTTP, HttpResponse(request.exchange, 200, headers, more=True))
            if request.method == "HEAD":
                ctx.send(HTTP, AbortResponse(request.exchange))
                return
            self._downloads[request.exchange] = (question, found.size_bytes, request.principal)
            self._continue_download(ctx, found)

        self._inspect(ctx, request, path, question, then, STATUS_TEXTS[404])

    def _continue_download(self, ctx: Context, found: PathContents) -> None:
        question, size_bytes, client = self._downloads.pop(found.exchange)
        if not found.data:
            ctx.send(HTTP, AbortResponse(found.exchange))  # removed or truncated: the client must not see a clean end
            return
        end_bytes = found.offset_bytes + len(found.data)
        data = found.data
        if 0 < question.offset_bytes < found.offset_bytes:
            data = gap_line(found.offset_bytes - question.offset_bytes) + data
        ctx.send(HTTP, HttpChunks(found.exchange, (data,), last=end_bytes >= size_bytes))
        if end_bytes < size_bytes:
            self._downloads[found.exchange] = (replace(question, offset_bytes=end_bytes), size_bytes, client)
            ctx.send(HTTP, AwaitDrain(found.exchange))

    def on_drained(self, ctx: Context, exchange: int) -> None:
        """Continue the download of this exchange, if it is one."""
        if exchange in self._downloads:
            ctx.send(FILES, self._downloads[exchange][0])


def _path_of(request: HttpRequest) -> str:
    path = query_of(request).get("path")
    if not path:
        raise CallError(400, "Expecting 'path=value' in query.\n")
    return path


def _number(request: HttpRequest, name: str) -> int:
    text = query_of(request).get(name, "-1")
    if not re.fullmatch(r"-?[0-9]{1,18}", text):
        raise CallError(400, f"Failed to parse {name}: Failed to convert '{text}' to number.\n")
    if int(text) < -1:
        raise CallError(400, f"Negative {name} provided: {text}.\n")
    return int(text)


def _file_info(directory: str, entry: DirectoryEntry, mode: int | str, modified: Json | float) -> Json:
    return {
        "gid": entry.group,
        "mode": mode,
        "mtime": modified,
        "nlink": entry.links,
        "path": f"{directory.rstrip('/')}/{entry.name}",
        "size": entry.size_bytes,
        "uid": entry.user,
    }
