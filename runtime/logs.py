"""Structured logging: one line per decision, as text for terminals or as JSON.

An event is a constant name with fields (`actor`, `cause`, `task`, `agent`, `offer`, ...), so that lines can be counted
and searched. Writing never raises: a full disk or a closed pipe must not stop a cluster. Lines that could not be
written are counted in `lost`. In a program that embeds us, the lines go to Python's `logging` instead (`ProgramLog`).
"""

import logging
import os
import string
import sys
import time
import traceback
from collections import Counter, OrderedDict
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Literal, TextIO

import msgspec
from msgspec import Struct

from mesos_actor.protocol.errors import ConfigError
lazy from mesos_actor.runtime.chosen_cluster import with_options

Level = Literal["debug", "info", "warning", "error"]
LogStyle = Literal["text", "json", "sentences"]

BURST = 5
"""The most identical events that are logged in one window. The rest are counted and reported when the window ends."""
WINDOW_S = 10.0
"""The length of the fixed window by which log lines are rate-limited."""
BURST_OF_KIND = 1_000
"""The most lines per event name and window, regardless of fields, so that a client with ever-changing errors cannot
fill the disk. The rest are counted and reported as `left_out`.
"""
MAX_WATCHED = 1_024
"""The most distinct events that are tracked for rate limiting. Above it, the least recently seen is evicted and its
count reported.
"""
MAX_FIELD_CHARS = 4_096
"""The longest value of a log field; a longer one is cut, with a mark. A traceback may be four times as long."""

_RANK = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
_SYSLOG_LEVELS = {"debug": 7, "info": 6, "warning": 4, "error": 3}
_COLOURS = {"debug": "\033[2m", "info": "", "warning": "\033[33m", "error": "\033[31m"}


class Log:
    """A structured, rate-limited log that writes to `stream` (default: stderr as it is at each write).

    `json=True`: one JSON object a line. Otherwise text, in colour when the stream is a terminal. Events below `level`
    are dropped. `wall_s` is the clock. Raises ConfigError for a level that does not exist.
    """

    def __init__(
        self,
        stream: TextIO | None = None,
        *,
        json: bool = False,
        level: str = "info",
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        if level not in _RANK:
            raise ConfigError(f"log level {level!r}: must be one of {', '.join(_RANK)}")
        self._stream = stream
        self._is_journal = _is_journal(stream or sys.stderr)
        self._json = json
        self._threshold = _RANK[level]
        self._wall_s = wall_s
        #: event identity -> [end of its window, count in the window, parts of its line]
        self._seen: OrderedDict[str, _Seen] = OrderedDict()
        #: The same, keyed only by level, event and actor. Our code defines these names, so there are few.
        self._kinds: dict[tuple[str, str, str], _Seen] = {}
        self._swept_s = 0.0
        self.lost = 0
        """Lines that could not be written."""
        self.problems: Counter[tuple[str, str]] = Counter()
        """The number of warnings and errors by level and event, for metrics."""

    def event(
        self, level: str, event: str, fields: Mapping[str, Any] | None = None, *, actor: str = "", cause: str = ""
    ) -> None:
        """Write one line. Never raises. The exception in a field `error` is printed with its traceback.

        Args:
            level: `debug`, `info`, `warning` or `error`.
            event: The event's name.
            fields: Its values by name.
            actor: The actor that reports it.
            cause: The id of the request that led to it.
        """
        rank = _RANK.get(level, logging.ERROR)
        if rank >= _RANK["warning"]:
            self.problems[level, event] += 1
        if rank < self._threshold:
            return
        try:
            self._event(level, event, fields or {}, actor, cause)
        except Exception:  # noqa: BLE001 a log line must never stop what it tells about
            self.lost += 1

    def set_level(self, level: Level) -> None:
        """Drop events below `level` from now on."""
        self._threshold = _RANK[level]

    def close(self) -> None:
        """Report the pending counts of suppressed lines. The stream belongs to the caller and stays open."""
        for seen in self._seen.values():
            self._report_suppressed(seen)
        for seen in self._kinds.values():
            self._report_suppressed_kind(seen)
        self._seen.clear()
        self._kinds.clear()

    def _event(self, level: str, event: str, fields: Mapping[str, Any], actor: str, cause: str) -> None:
        now_s = self._wall_s()
        plain = {name: _plain(value) for name, value in fields.items()}
        if now_s - self._swept_s >= WINDOW_S:
            self._sweep(now_s)
        key = f"{level}|{event}|{actor}|{plain}"
        seen = self._seen.get(key)
        if seen is not None and now_s >= seen.until_s:
            self._report_suppressed(self._seen.pop(key))
            seen = None
        if seen is None:
            if len(self._seen) >= MAX_WATCHED:
                self._report_suppressed(self._seen.popitem(last=False)[1])
            seen = self._seen[key] = _Seen(now_s + WINDOW_S, level, event, actor)
        seen.count += 1
        if seen.count <= BURST:
            self._write_some(now_s, level, event, actor, cause, plain)

    def _sweep(self, now_s: float) -> None:
        self._swept_s = now_s
        for key in [key for key, seen in self._seen.items() if now_s >= seen.until_s]:
            self._report_suppressed(self._seen.pop(key))
        for kind in [kind for kind, seen in self._kinds.items() if now_s >= seen.until_s]:
            self._report_suppressed_kind(self._kinds.pop(kind))

    def _report_suppressed(self, seen: _Seen) -> None:
        if seen.count > BURST:
            fields = {"event": seen.event, "count": seen.count - BURST, "window_s": int(WINDOW_S)}
            self._write_some(self._wall_s(), seen.level, "repeated", seen.actor, "", fields)

    def _report_suppressed_kind(self, seen: _Seen) -> None:
        if seen.count > BURST_OF_KIND:
            fields = {"event": seen.event, "count": seen.count - BURST_OF_KIND, "window_s": int(WINDOW_S)}
            self._write(self._wall_s(), seen.level, "left_out", seen.actor, "", fields)

    def _write_some(
        self, now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any]
    ) -> None:
        """Write the line, unless its event has reached BURST_OF_KIND."""
        # Numbered actors count as one, because a client can start any number. One principal's flood must not keep
        # another's audit lines out of the log.
        family = actor.rstrip(string.digits)
        key = (level, event, f"{family} {fields.get('principal')}" if event == "order" else family)
        kind = self._kinds.get(key)
        if kind is not None and now_s >= kind.until_s:
            self._report_suppressed_kind(self._kinds.pop(key))
            kind = None
        if kind is None:
            kind = self._kinds[key] = _Seen(now_s + WINDOW_S, level, event, family)
        kind.count += 1
        if kind.count <= BURST_OF_KIND:
            self._write(now_s, level, event, actor, cause, fields)

    def _write(self, now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any]) -> None:
        stream = self._stream or sys.stderr
        try:
            text = (
                _json_line(now_s, level, event, actor, cause, fields)
                if self._json
                else _text_line(now_s, level, event, actor, cause, fields, stream.isatty())
            )
            stream.write(_with_syslog_level(text, level) if self._is_journal else text)
            stream.flush()
        except OSError, ValueError:  # a full disk, a closed pipe, a closed stream
            self.lost += 1


_SENTENCES = {
    "registered": "connected: this host takes tasks from the cluster",
    "master_lost": "the master does not answer; tasks keep running, and this host keeps trying",
}
"""Event -> what a person at the terminal is told, for the few routine events that such a person waits for."""


class SentenceLog(Log):
    """A log in plain sentences for a person at a terminal: the errors, the warnings that have a `text`, and the events
    of `_SENTENCES`.
    """

    def _write(self, now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any]) -> None:
        if event in _SENTENCES:
            sentence = _SENTENCES[event]
        elif event == "condition_over":
            sentence = f"the trouble {fields['kind']!r} is over"
        elif level in ("warning", "error") and fields.get("text") and "error" not in fields:
            sentence = f"{level}: {_escaped(str(fields['text']))}"
        elif level == "error":
            sentence = f"error: {_message(event, cause, fields)}"
        else:
            return

        try:
            print(sentence, file=self._stream or sys.stderr, flush=True)
        except OSError, ValueError:  # the terminal has closed
            self.lost += 1


def make_log(style: LogStyle, level: str) -> Log:
    """Return a daemon's log, which writes to standard error. Raises ConfigError for a level that does not exist."""
    if style == "sentences":
        return SentenceLog(level=level)
    return Log(json=style == "json", level=level)


_DAEMONS_SENTENCES = ("clock_jumped",)
"""Warnings whose `text` is meant for an operator. A laptop's clock jumps after each sleep."""


class ProgramLog(Log):
    """A log that passes events to Python's logger `mesos_actor`, so that the user's program chooses their level, format
    and place.

    Each record also has the attributes `event` and `fields`. Floods are limited as in any `Log`.

    Python prints warnings unasked. So a warning keeps its level only if it has a `text`, which is a sentence for the
    user. The others, such as `slow_callback`, describe our own workings, and are passed on as information.
    `cluster_options` are added to the commands that a text suggests.
    """

    def __init__(self, cluster_options: Mapping[str, str] | None = None) -> None:
        super().__init__(level="debug")
        self._on_cluster = partial(with_options, cluster_options or {})
        self._logger = logging.getLogger("mesos_actor")

    def event(
        self, level: str, event: str, fields: Mapping[str, Any] | None = None, *, actor: str = "", cause: str = ""
    ) -> None:
        if level == "warning" and (event in _DAEMONS_SENTENCES or not (fields and fields.get("text"))):
            level = "info"
        elif level == "info" and event == "actor_stopped":  # every program ends so; its own log need not say that
            level = "debug"
        if self._logger.isEnabledFor(_RANK.get(level, logging.ERROR)):
            super().event(level, event, fields, actor=actor, cause=cause)

    def _write(self, now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any]) -> None:
        rank = _RANK.get(level, logging.ERROR)
        # Python's handler of last resort prints the bare message, which must then say whose it is.
        prefix = "" if self._logger.hasHandlers() else "mesos-actor: "
        message = _message(event, cause, fields)
        if level == "warning" and fields.keys() == {"text"}:
            message = "\n  ".join(map(_escaped, str(fields["text"]).split("\n")))
        self._logger.log(rank, prefix + self._on_cluster(message), extra={"event": event, "fields": fields})


class MemoryLog(Log):
    """A log for tests that keeps its lines in `lines`, each a dictionary. Nothing is limited or dropped."""

    def __init__(self) -> None:
        super().__init__(level="debug")
        self.lines: list[dict[str, Any]] = []

    def event(
        self, level: str, event: str, fields: Mapping[str, Any] | None = None, *, actor: str = "", cause: str = ""
    ) -> None:
        self.lines.append({"level": level, "event": event, "actor": actor, "cause": cause, **(fields or {})})

    def events(self, event: str) -> list[dict[str, Any]]:
        """The lines of this event.

        Args:
            event: The event's name.
        """
        return [line for line in self.lines if line["event"] == event]


class _Seen(Struct, eq=False):
    """A count of how often an event was logged in its window."""

    until_s: float
    level: str
    event: str
    actor: str
    count: int = 0


def _is_journal(stream: TextIO) -> bool:
    """Whether systemd's journal reads the stream. A process with another stream may have inherited the variable."""
    journal = os.environ.get("JOURNAL_STREAM")
    if not journal:
        return False

    try:
        found = os.fstat(stream.fileno())
    except OSError, ValueError:  # a stream in memory, or a closed one
        return False
    return journal == f"{found.st_dev}:{found.st_ino}"


def _with_syslog_level(text: str, level: str) -> str:
    """Begin each line with the prefix of sd-daemon(3), which the journal takes off."""
    number = _SYSLOG_LEVELS.get(level, _SYSLOG_LEVELS["error"])
    return "".join(f"<{number}>{line}\n" for line in text.removesuffix("\n").split("\n"))


def _plain(value: Any) -> Any:
    if isinstance(value, bool | int | float) or value is None:
        return value
    if isinstance(value, BaseException):
        text = "".join(traceback.format_exception(value)).rstrip()
        return text if len(text) <= 4 * MAX_FIELD_CHARS else f"{text[: 4 * MAX_FIELD_CHARS]}... (cut)"
    text = value if isinstance(value, str) else repr(value)
    return text if len(text) <= MAX_FIELD_CHARS else f"{text[:MAX_FIELD_CHARS]}... (cut)"


_ESCAPES_BEYOND_JSON = {code: f"\\u{code:04x}" for code in (*range(0x7F, 0xA0), 0x2028, 0x2029)}
"""The characters that JSON may leave as they are, although they control a terminal or end a line for some readers."""


def _json_line(now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any]) -> str:
    line = {"time": _stamp(now_s), "level": level, "event": event, "actor": actor, "cause": cause}
    line.update((name if name not in line else f"field_{name}", value) for name, value in fields.items())
    kept = {name: value for name, value in line.items() if value != "" or name == "event"}
    return msgspec.json.encode(_encodable(kept)).decode().translate(_ESCAPES_BEYOND_JSON) + "\n"


def _encodable(line: dict[str, Any]) -> dict[str, Any]:
    """Replace unencodable values: lone surrogates (possible in file names) and integers above msgspec's 64 bits."""
    out = {}
    for name, value in line.items():
        if isinstance(value, str):
            value = value.encode("utf-8", "backslashreplace").decode()
        elif isinstance(value, int) and not -(2**63) <= value < 2**64:
            value = str(value)
        out[name] = value
    return out


def _text_line(
    now_s: float, level: str, event: str, actor: str, cause: str, fields: Mapping[str, Any], colour: bool
) -> str:
    clock = time.strftime("%H:%M:%S", time.localtime(now_s)) + f".{int(now_s * 1000) % 1000:03d}"
    line = f"{clock} {level:<7} {actor or '-':<13} {_message(event, cause, fields)}"
    if colour and _COLOURS.get(level):
        line = f"{_COLOURS[level]}{line}\033[0m"
    return line + "\n"


def _message(event: str, cause: str, fields: Mapping[str, Any]) -> str:
    """Return `event name=value …`. Values of several lines, such as tracebacks, follow indented."""
    words = [f"{name}={_word(value)}" for name, value in fields.items() if not _long(value)]
    if cause:
        words.append(f"cause={_word(cause)}")

    message = " ".join([event, *words])
    for name, value in fields.items():
        if _long(value):
            message += f"\n  {name}: " + "\n  ".join(map(_escaped, value.split("\n")))
    return message.encode("utf-8", "backslashreplace").decode()


def _long(value: Any) -> bool:
    return isinstance(value, str) and "\n" in value


def _word(value: Any) -> str:
    text = str(value)
    quoted = not text or not text.isprintable() or " " in text or '"' in text or "=" in text
    return _escaped(msgspec.json.encode(text.encode("utf-8", "backslashreplace").decode()).decode()) if quoted else text


def _escaped(text: str) -> str:
    """Escape control characters: a client's text must not control the terminal of whoever reads the log."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else f"\\u{ord(character):04x}" for character in text)


def _stamp(now_s: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now_s)) + f".{int(now_s * 1_000_000) % 1_000_000:06d}Z"
