"""The audit log's rules: the text of a request, and which lines are kept."""

from bisect import bisect_left
from collections.abc import Collection, Iterable
from operator import attrgetter

import msgspec

from mesos_actor.protocol.messages.access import AccessTable, ApplyTeams, AuditLine, OrderServed, SecretValue
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.validation.quotas import amounts_text

MAX_LINES = 20_000
"""The most audit lines kept for all principals together. Above this, the principal with the most lines loses its
oldest.
"""
MAX_OWN_LINES = 2_000
"""The most audit lines kept for one principal, so that no principal can evict those of another."""
MAX_REFUSED_LINES = 200
"""The most refused requests among a principal's audit lines, so that it cannot evict its own effective requests with
refused ones.
"""
SUBMISSION_VERBS = ("Subscribe ", "SubmitJob ")
"""The prefixes of the audit lines that record the submission of a job or framework."""
CONTAINER_ENTRY_VERBS = ("StartExec ", "AttachContainer ", "StartForward ", "SignalContainer ")
"""The prefixes of the audit lines that record access to a running container."""
MAX_ROUTINE_LINES = 500
"""The most submissions, and separately requests to containers, among a principal's audit lines, so that daily work
evicts no other request.
"""
MAX_CHARS = 400
"""The most characters of a text in the audit log; longer texts are truncated."""
MAX_ITEMS = 20
"""The most items of a list that an audit line describes."""
OK = "ok"
"""The answer in the audit line of a request that has succeeded."""


def merged(before: Iterable[AuditLine], new: Collection[AuditLine]) -> tuple[AuditLine, ...]:
    """Return one principal's lines in order and within the limits, as `before` must be. A line with an answer replaces
    that without. A master that starts replays thousands of these, so old lines are read only if a limit needs it."""
    lines = list(before)
    for line in new:
        at = bisect_left(lines, line.position, key=attrgetter("position"))
        if at == len(lines) or lines[at].position != line.position:
            lines.insert(at, line)
        elif line.answer:
            lines[at] = line
    if any(line.answer not in ("", OK) for line in new):
        refused = [at for at, line in enumerate(lines) if line.answer not in ("", OK)]
        for at in reversed(refused[:-MAX_REFUSED_LINES]):
            del lines[at]
    for verbs in (SUBMISSION_VERBS, CONTAINER_ENTRY_VERBS):
        if any(line.order.startswith(verbs) for line in new):
            routine = [at for at, line in enumerate(lines) if line.order.startswith(verbs)]
            for at in reversed(routine[:-MAX_ROUTINE_LINES]):
                del lines[at]
    return tuple(lines[-MAX_OWN_LINES:])


def shortened(text: str) -> str:
    """Return `text` as ASCII of at most MAX_CHARS characters."""
    escaped = text[: MAX_CHARS + 1].encode("ascii", "backslashreplace").decode()
    return escaped if len(escaped) <= MAX_CHARS else f"{escaped[: MAX_CHARS - 3]}..."


def request_text(request: Message) -> str:
    """Describe a request by its class and the fields that are not empty. Bytes may be secret, so only their size is
    given."""
    return f"{type(request).__name__} {_fields(request)}"


def teams_text(request: ApplyTeams, before: AccessTable) -> str:
    """Describe the request by what it changes in the access table. All teams would not fit in a line."""
    after = request.teams.table
    old_entries = _entries_of(before)
    new_entries = _entries_of(after)
    fields = {
        "dry_run": request.dry_run,
        "force": request.force,
        "adds": tuple(sorted(new_entries - old_entries)),
        "removes": tuple(sorted(old_entries - new_entries)),
        "quotas": request.teams.quotas,
        "weights": request.teams.weights,
        "time_limits": request.teams.time_limits,
    }
    return " ".join(["ApplyTeams", *(f"{name}={_text(value)}" for name, value in fields.items() if value)])


def _entries_of(table: AccessTable) -> set[str]:
    """Everything that a table says, as words such as `@lab.members:ann`."""
    entries = {"enforced"} if table.enforced else set()
    for rule in table.rules:
        for field in rule.__struct_fields__[1:]:
            value = getattr(rule, field)
            items = value if isinstance(value, tuple) else (value,)
            entries.update(f"{rule.name}.{field}:{item}" for item in items if item)
    return entries


def served(principal: str, source: str, text: str, refusal: str = "") -> OrderServed:
    """Return a port's report of the request described by `text`. `refusal` is empty if the request was carried out."""
    return OrderServed(principal, shortened(source), shortened(text), shortened(refusal) or OK)


def _fields(value: msgspec.Struct) -> str:
    fields = ((name, getattr(value, name)) for name in value.__struct_fields__ if name != "operation_id")
    return " ".join(f"{name}={_text(item)}" for name, item in fields if item not in ("", (), None, -1))


def _text(value: object) -> str:
    if isinstance(value, SecretValue):
        return value.name
    if isinstance(value, Quota):  # its amounts are thousandths
        guarantees = amounts_text(value.guarantees, ";")
        limits = amounts_text(value.limits, ";")
        if value.user_limits:
            limits += f" user_limits={amounts_text(value.user_limits, ';')}"
        return f"(role={value.role} guarantees={guarantees} limits={limits})"[:MAX_CHARS]
    if isinstance(value, bytes):
        return f"({len(value)} bytes)"
    if isinstance(value, tuple):
        return ",".join(map(_text, value[:MAX_ITEMS])) + (",..." if len(value) > MAX_ITEMS else "")
    if isinstance(value, msgspec.Struct) and type(value).__str__ is object.__str__:
        return f"({_fields(value)})"
    return str(value)[:MAX_CHARS]
