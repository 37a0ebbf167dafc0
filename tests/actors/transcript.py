"""Transcripts: text files with what a master is told and what it answers, which people can read as its protocol.

    a> RegisterAgent(AgentInfo("a", "tcp://a:1/agent", "cpus:4"), "reg-a", term=1)
      a < Registered(agent_id="c-S0", cluster_id="c", term=1, ...)
    wait 5000 ms

A line with `>` is told to the master by that party; indented lines are what it sends. `a` and `b` are agents,
`operator` holds the cluster's key, all others are frameworks and clients of one user. Ids are shortened: `c` is the
cluster, `m` the master in its present term. After etcd's raft/testdata.
"""

import ast
import re
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any

import msgspec

from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages import MESSAGES, values
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.master_world import World

TOKEN = re.compile(r"(-\d{4})-[0-9a-f]{10}\b")
"""The part of a framework's id that nobody can guess."""


class Transcript:
    """Plays the told lines of a text; `played` is the whole text as it should be."""

    def __init__(self, settings: MasterSettings | None = None) -> None:
        self._world = World(settings)
        self._world.inbox.clear()
        self._real: dict[str, str] = {}

    def played(self, text: str) -> str:
        """The text with the answers that the master really gives."""
        return "\n".join(line for block in text.split("\n") for line in self._line(block)) + "\n"

    def _line(self, line: str) -> Iterator[str]:
        if line.startswith("  "):
            return
        yield line
        if found := re.fullmatch(r"wait (\d+) ms", line):
            self._world.advance(int(found[1]))
        elif found := re.fullmatch(r"(\w+)> (.*)", line):
            principal = "cluster" if found[1] in ("a", "b", "operator") else "alice"
            self._world.deliver(_mailbox(found[1]), self._message(found[2]), principal)
        elif line and not line.startswith("#"):
            raise ValueError(f"{line!r} is neither told (`a> ...`), nor a wait, nor a comment")
        else:
            return
        for where, messages in self._world.inbox.items():
            for message in messages:
                yield f"  {_party(where)} < {self._short(shown(message))}"
        self._world.inbox.clear()

    def _message(self, text: str) -> Message:
        for short, real in sorted(self._real.items(), key=lambda pair: -len(pair[0])):
            text = re.sub(rf'(?<=["/]){re.escape(short)}(?=")', real, text)
        built = _built(ast.parse(text, mode="eval").body)
        assert isinstance(built, Message), text
        return built

    def _short(self, text: str) -> str:
        facts = self._world.master.led.facts
        for real, short in ((facts.cluster_id, "c"), (facts.master_id, "m")):
            for name in re.findall(rf"{real}[\w-]*", text):
                shortened = TOKEN.sub(r"\1", name.replace(real, short))
                self._real[shortened] = name
                text = text.replace(name, shortened)
        return text


def _mailbox(party: str) -> Address:
    return Address(f"tcp://{party}:1/agent" if party in ("a", "b") else f"peer:{party}/framework")


def _party(where: Address) -> str:
    found = re.search(r"(?:tcp://|peer:)(\w+)", where)
    return found[1] if found else where


def shown(value: Any) -> str:
    """A message as the constructor call that makes it, without what is left at its default."""
    if isinstance(value, Resources):
        return f'"{value}"'
    if isinstance(value, Enum):
        return f'"{value.value}"'
    if isinstance(value, msgspec.Struct):
        told = []
        for field in msgspec.structs.fields(type(value)):
            own = getattr(value, field.name)
            default = field.default_factory() if field.default_factory is not msgspec.NODEFAULT else field.default
            if own != default and field.name not in ("time_us", "timestamp_us"):
                told.append(f"{field.name}={shown(own)}")
        return f"{type(value).__name__}({', '.join(told)})"
    if isinstance(value, tuple | list):
        return f"[{', '.join(map(shown, value))}]"
    return f'"{value}"' if isinstance(value, str) else repr(value)


def _built(node: ast.expr) -> Any:
    """What `shown` wrote, read back without running it."""
    if isinstance(node, ast.List):
        return tuple(_built(one) for one in node.elts)
    if not isinstance(node, ast.Call):
        return ast.literal_eval(node)
    name = ast.unparse(node.func)
    kind: Any = MESSAGES.get(name) or getattr(values, name)
    fields = dict(zip(kind.__struct_fields__, map(_built, node.args), strict=False))
    fields |= {str(keyword.arg): _built(keyword.value) for keyword in node.keywords}
    hints = typing.get_type_hints(kind)
    for field, value in fields.items():
        if hints[field] is Resources:
            fields[field] = Resources.parse(value)
        elif isinstance(hints[field], type) and issubclass(hints[field], Enum):
            fields[field] = hints[field](value)
    return kind(**fields)
