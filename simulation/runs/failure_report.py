"""The report of a failing run: the violation, the faults, and the events of the affected task, offer or agent; as text,
or as a sequence diagram in Mermaid or SVG."""

import re
from collections.abc import Iterable, Sequence
from enum import Enum
from html import escape
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.protocol.ids import Address, node_of
from mesos_actor.protocol.messages.lane import LaneFrame
from mesos_actor.protocol.messages.scheduler import Accept, Update
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.world.callbacks import Callback
from mesos_actor.simulation.world.faults import AnyFault, Counted
from mesos_actor.simulation.world.schedule import START_US
from mesos_actor.simulation.world.trace import HUMBLE, OFTEN, Event
from mesos_actor.simulation.world.world import World
lazy from mesos_actor.simulation.runs.actor_calls import CallReader

MAX_LINES = 8
"""The most events that a report shows. With the other limits, a report fits one screen."""
MAX_FAULTS = 3
"""The most faults that a report lists before it abbreviates, and the most sentences about failed tasks."""
MAX_TASKS = 4
"""The most tasks that one sentence of a report names."""
MAX_COLUMNS = 120
"""The width of a report's lines."""
_WORD = re.compile(r"[\w.:\-]+")
_WELL = (TaskState.STAGING, TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING, TaskState.FINISHED)
_UNTOLD = ("operation_id", "filters", "origin", "timestamp_us", "incarnation")
_LONGEST = 48
MAX_ARROWS = 150
"""The most arrows in a sequence diagram. Only the latest are drawn, to keep the diagram readable."""
_LANE = 210
_ROW = 26
_TOP = 60
_LEFT = 110


class Told(msgspec.Struct, frozen=True):
    """One event in the report of a failing simulation: source host, destination host (the same for a local event) and
    text.
    """

    time_us: int
    source: str
    target: str
    text: str
    fault: bool = False
    telling: bool = False
    """Whether the event is a likely cause of the failure."""

    def line(self) -> str:
        who = self.source if self.source == self.target else f"{self.source} -> {self.target}"
        mark = "!!" if self.fault else "  "
        elapsed_us = self.time_us - START_US
        return f"{mark} {elapsed_us // 1_000_000:>5}.{elapsed_us % 1_000_000:06d} {who:26} {self.text}"


def subjects(world: World, text: str) -> list[str]:
    """Return the ids in an error's text that also occur in messages, most specific (longest) first."""
    words = [word.rstrip(".:") for word in _WORD.findall(text)]
    words = sorted({word for word in words if word and word not in world.hosts}, key=lambda word: (-len(word), word))
    quoted = {f"_id='{word}'": word for word in words}
    found: dict[str, None] = {}
    for event in world.history():
        if event.message is not None and quoted:
            shown = repr(event.message)
            for needle in [needle for needle in quoted if needle in shown]:
                found[quoted.pop(needle)] = None
    return sorted(found, key=lambda word: (-len(word), word))


def concerning(world: World, text: str) -> list[Told]:
    """Return the events about the ids in an error's text, and the faults between them. If there are none, return the
    events of the hosts that the text names."""
    text = text.partition("\n")[0]
    about = subjects(world, text)
    named = [host for host in world.hosts if re.search(rf"\b{re.escape(host)}\b", text)]
    if not about and not named:
        named = [host for host in world.hosts if not host.startswith(("master", "agent"))]
    told: list[Told] = []
    frames: list[Event] = []
    authors = {callback.host for callback in world.callbacks.newest}
    for event in world.history():
        if isinstance(event.message, Update) and event.host in authors:
            continue  # its driver may have dropped it; the callbacks below tell
        if isinstance(event.message, LaneFrame):
            frames.append(event)
        elif event.kind == "fault":
            told.append(Told(event.time_us, event.host, event.host, event.detail, fault=True, telling=True))
        elif event.message is not None:
            told += _message(world, event, about, named)
        elif event.host in named and event.kind in ("start", "exit", "failed", "crash", "stop"):
            told.append(Told(event.time_us, event.host, event.host, f"{event.kind} {event.detail}".strip()))

    if frames:
        told += _calls_of_actors(world, frames, about)
    for callback in world.callbacks.newest:
        is_about_it = any(f"'{word}'" in repr(callback.arguments) for word in about)
        if is_about_it or (not about and callback.host in named):
            told.append(_callback(callback))
    return sorted(told, key=lambda entry: entry.time_us)


def _calls_of_actors(world: World, frames: Iterable[Event], about: Sequence[str]) -> Iterable[Told]:
    reader = CallReader()
    for event in frames:
        assert isinstance(event.message, LaneFrame)
        source = world.nodes.get(node_of(Address(event.sender)), event.host)
        for call in reader.read(event.message):
            if not about or call.task_id in about:
                yield Told(event.time_us, source, event.host, call.text, telling=call.is_result)


def _callback(callback: Callback) -> Told:
    words = []
    is_bad_news = callback.name in ("on_error", "ask")
    for argument in callback.arguments:
        if isinstance(argument, Status):
            words += [argument.task_id, argument.state.value, argument.reason.value]
            is_bad_news = argument.state not in _WELL
        elif isinstance(argument, msgspec.Struct):
            words.append(brief(argument))
        elif callback.name == "on_inverse_offers":
            words += [offer.agent_id for offer in argument]
        else:
            words.append(str(argument))
    text = f"{callback.name}({', '.join(filter(None, words))})"
    return Told(callback.time_us, callback.host, callback.host, text, telling=is_bad_news)


def _message(world: World, event: Event, about: Sequence[str], named: Sequence[str]) -> list[Told]:
    kind = type(event.message).__name__
    source = world.nodes.get(node_of(Address(event.sender)), event.host)
    if about:
        shown = repr(event.message)
        if not any(f"'{word}'" in shown for word in about):
            return []
    elif kind in HUMBLE or kind in OFTEN or source == event.host or not {source, event.host} & set(named):
        return []
    is_bad_news = isinstance(event.message, Update) and event.message.status.state not in _WELL
    return [Told(event.time_us, source, event.host, brief(event.message), telling=is_bad_news)]


def brief(message: Any) -> str:
    """A message in a few words: its class and its short fields."""
    fields = list(_short_fields(message))
    if any(name in ("task", "container") for name, _ in fields):
        fields = [(name, value) for name, value in fields if name not in ("framework", "agent", "source", "principal")]
    parts = [f"{name} {value}" for name, value in fields]
    return f"{type(message).__name__}({', '.join(parts[:5])})" if parts else type(message).__name__


def _short_fields(struct: Any, depth: int = 0) -> Iterable[tuple[str, str]]:
    for field in msgspec.structs.fields(type(struct)):
        value = getattr(struct, field.name)
        if value == field.default or value in ("", (), b"", None) or field.name in _UNTOLD:
            continue
        name = field.name.removesuffix("_id")
        if isinstance(value, Enum):
            yield name, str(value.value)
        elif isinstance(value, str | int) and not isinstance(value, bool):
            if len(str(value)) <= _LONGEST:
                yield name, str(value)
        elif isinstance(value, msgspec.Struct) and depth < 1:
            yield from _short_fields(value, depth + 1)
        elif isinstance(value, tuple) and depth < 2:
            yield from _listed(name, value, depth)


def _listed(name: str, values: tuple[Any, ...], depth: int) -> Iterable[tuple[str, str]]:
    if all(isinstance(value, str) for value in values):
        text = " ".join(values)
        yield name, text if len(text) <= _LONGEST else f"{len(values)} of them"
        return
    for value in values:
        ids = [
            getattr(value, key) for key in ("task_id", "offer_id", "agent_id", "container_id") if hasattr(value, key)
        ]
        if ids:
            yield name.rstrip("s"), str(ids[0])
        elif isinstance(value, msgspec.Struct):
            yield from _short_fields(value, depth + 1)


def last_bad_news(world: World) -> list[str]:
    """Return a sentence for each scheduler whose last news of some tasks was that they are lost or have failed."""
    heard: dict[str, dict[str, tuple[int, TaskState]]] = {}
    launched_us: dict[str, int] = {}
    for callback in world.callbacks.newest:
        if callback.name == "on_update":
            (status,) = callback.arguments
            heard.setdefault(callback.host, {})[status.task_id] = (callback.time_us, status.state)
    history = world.history()
    for event in history:
        if isinstance(event.message, Accept) and event.message.operations:
            launched_us[world.nodes.get(node_of(Address(event.sender)), "")] = event.time_us
    sentences = []
    for host, tasks in heard.items():
        if bad := {task: news for task, news in tasks.items() if news[1] not in _WELL}:
            names = ", ".join(list(bad)[:MAX_TASKS])
            if len(bad) > MAX_TASKS:
                names += f" and {len(bad) - MAX_TASKS} more"
            states = " or ".join(sorted({state.value for _, state in bad.values()}))
            last_us = max(time_us for time_us, _ in bad.values())
            is_traced = history[0].time_us <= last_us  # else a later launch may have left the trace
            idle = " It launched nothing after that." if is_traced and launched_us.get(host, 0) < last_us else ""
            sentences.append(f"{host} last heard of {names}: {states}, at {(last_us - START_US) / 1e6:.1f} s.{idle}")
    return sentences


def tell(
    world: World,
    text: str,
    faults: Sequence[AnyFault],
    *,
    drawn: int | None = None,
    workload: Sequence[str] = (),
    again: Sequence[str] = (),
    file: Path | None = None,
    lists_all_faults: bool = False,
) -> str:
    """Return a report that begins with the answer, and write it without omissions to `file`. The report fits one
    screen, apart from `workload`, the lines about job files and steps.
    `drawn` is the number of faults before shrinking, or None unless each of `faults` was shown to be needed; `again`
    holds the replay commands."""
    first = text.partition("\n")[0].removesuffix("; the last events:")
    about = subjects(world, first)
    told = concerning(world, text)
    news = [] if about else last_bad_news(world)
    head = [first, *news[:MAX_FAULTS], "", _verdict(len(faults), drawn)]
    # Timed faults have more effect.
    causes = [f"  {fault.text()}" for fault in sorted(faults, key=lambda fault: isinstance(fault, Counted))]
    title = ["", *workload] if workload else []
    if told:
        title += ["", f"What happened to {', '.join(about[:MAX_TASKS])}:" if about else "What happened:"]
    end = [f"again: {command}" for command in again]
    if file is not None:
        try:
            file.write_text("\n".join([*head, *causes, *title, *(entry.line() for entry in told), "", *end, ""]))
            end.append(f"the whole report: {file}")
        except OSError as error:
            end.append(f"{file}: cannot be written: {error.strerror}")
    if len(causes) > MAX_FAULTS + 1 and not lists_all_faults:
        causes[MAX_FAULTS:] = [f"  and {len(causes) - MAX_FAULTS} more"]
    excerpt = _excerpt(told, MAX_LINES if news else MAX_LINES // 2)
    if end:
        excerpt.append("")
    return "\n".join([*head, *causes, *title, *excerpt, *end])


def _verdict(count: int, drawn: int | None) -> str:
    if not count:
        return "No fault was needed."
    noun = "fault" if max(count, drawn or 0) == 1 else "faults"
    if drawn is None:
        return f"{count} {noun} occurred; the failure may need fewer:"

    verb = "was" if count == 1 else "were"
    share = f"{count} of {drawn}" if drawn > count else str(count)
    return f"{share} {noun} {verb} needed:"


def _excerpt(told: Sequence[Told], max_telling: int) -> list[str]:
    """Return at most MAX_LINES events in their order: the latest faults, the latest bad news, and, unless these may
    take all lines, the last events."""
    telling = [place for place, entry in enumerate(told) if entry.telling]
    places = dict.fromkeys(sorted(telling, key=lambda place: told[place].fault)[-max_telling:])
    for place in reversed(range(len(told) if max_telling < MAX_LINES or not places else 0)):
        if len(places) < MAX_LINES:
            places[place] = None
    lines = [told[place].line() for place in sorted(places)]
    lines = [line if len(line) <= MAX_COLUMNS else f"{line[: MAX_COLUMNS - 1]}…" for line in lines]
    if len(told) > len(lines):
        lines.append(f"   ({len(told) - len(lines)} other events left out)")
    return lines


def first_difference(trace: Sequence[str], other: Sequence[str], around: int = 5) -> str:
    """Show where two traces diverge: the last common lines, then both versions. Empty if one is a prefix of the
    other."""
    for place, (mine, theirs) in enumerate(zip(trace, other, strict=False)):
        if mine != theirs:
            common = [f"  {line}" for line in trace[max(0, place - around) : place]]
            return "\n".join([f"event {place + 1} differs:", *common, f"- {mine}", f"+ {theirs}"])
    if len(trace) == len(other):
        return ""
    longer, mark = (trace, "-") if len(trace) > len(other) else (other, "+")
    place = min(len(trace), len(other))
    return f"the shorter ends after {place} events; the other goes on:\n{mark} {longer[place]}"


def _lanes(told: Sequence[Told]) -> list[str]:
    return sorted({host for entry in told for host in (entry.source, entry.target)})


def mermaid(told: Sequence[Told]) -> str:
    """A `sequenceDiagram`."""
    told = told[-MAX_ARROWS:]
    lines = ["sequenceDiagram"]
    lines += [f"    participant {lane}" for lane in _lanes(told)]
    for entry in told:
        text = _plain(f"{(entry.time_us - START_US) / 1e6:.6f} {entry.text}")
        if entry.source == entry.target:
            lines.append(f"    Note over {entry.source}: {text}")
        else:
            lines.append(f"    {entry.source}->>{entry.target}: {text}")
    return "\n".join(lines) + "\n"


def _plain(text: str) -> str:
    """Remove characters that are Mermaid syntax."""
    text = text.replace(";", ",")
    return "".join(character if character.isprintable() and character not in "#<>{}" else " " for character in text)


def svg(told: Sequence[Told]) -> str:
    """Return an SVG with one lane per host, time downwards, faults in red."""
    told = told[-MAX_ARROWS:]
    lanes = {lane: _LEFT + _LANE // 2 + _LANE * place for place, lane in enumerate(_lanes(told))}
    width = _LEFT + _LANE * max(1, len(lanes)) + 20
    height = _TOP + _ROW * (len(told) + 1)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="monospace" '
        'font-size="11">',
        '<defs><marker id="tip" markerWidth="8" markerHeight="8" refX="7" refY="3" orient="auto">'
        '<path d="M0,0 L7,3 L0,6 z" fill="#225"/></marker></defs>',
        f'<rect width="{width}" height="{height}" fill="white"/>',
    ]
    for lane, x in lanes.items():
        parts.append(f'<text x="{x}" y="24" text-anchor="middle" font-weight="bold">{escape(lane)}</text>')
        parts.append(f'<line x1="{x}" y1="34" x2="{x}" y2="{height - 10}" stroke="#bbb" stroke-dasharray="3,3"/>')
    for row, entry in enumerate(told):
        parts += _row(entry, lanes, _TOP + _ROW * row)
    return "\n".join([*parts, "</svg>"]) + "\n"


def _row(entry: Told, lanes: dict[str, int], y: int) -> list[str]:
    time = f'<text x="4" y="{y}" fill="#666">{(entry.time_us - START_US) / 1e6:.6f}</text>'
    colour = "#b00" if entry.fault else "#225"
    text = escape(entry.text if len(entry.text) <= 60 else f"{entry.text[:59]}…")
    begin = lanes[entry.source]
    end = lanes[entry.target]
    if begin == end:
        dot = f'<circle cx="{begin}" cy="{y - 4}" r="4" fill="{colour}"/>'
        return [time, dot, f'<text x="{begin + 8}" y="{y}" fill="{colour}">{text}</text>']
    line = f'<line x1="{begin}" y1="{y}" x2="{end}" y2="{y}" stroke="{colour}" marker-end="url(#tip)"/>'
    middle = (begin + end) // 2
    return [time, line, f'<text x="{middle}" y="{y - 4}" text-anchor="middle" fill="{colour}">{text}</text>']
