"""Generates random messages from their class declarations: valid, unusual or corrupt, using real ids.

They are built from plain maps and lists, so they can hold values that our own classes would reject.
"""

import random
from collections import defaultdict, deque
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import inspect

from mesos_actor.protocol.messages import MESSAGES
from mesos_actor.protocol.resources.bundle import Resources

KNOWN_IDS = 50
"""Number of ids remembered per kind."""
KNOWN = 0.7
"""Probability that a field gets a previously seen value, if there is one."""
MAX_ITEMS, MAX_CHARS = 3_000, 200_000
"""The longest list, and text, that is drawn: most are far shorter."""
MAX_LIST_BYTES = 20 << 20
"""The longest encoded list or map: above the limit of a message. Nested lists would otherwise reach gigabytes."""
DEPTH = 5
ODD_INTEGERS = (0, 1, -1, 255, 1 << 31, (1 << 63) - 1, -(1 << 63), (1 << 64) - 1)
ODD_TEXTS = ("", "*", "/", "..", "\0", "a b;c", "\N{SNOWMAN}", "-1", "None", "master")
SPOILED = 0.05
"""Probability that an encoded message has a byte changed or is truncated."""

_encoder = msgspec.msgpack.Encoder()
_kinds = dict(zip(MESSAGES, inspect.multi_type_info(list(MESSAGES.values())), strict=True))


class DrawnMessages:
    """A message generator. `learn` records ids and other values by field name."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._known: defaultdict[str, deque[Any]] = defaultdict(lambda: deque(maxlen=KNOWN_IDS))
        for cpus in ("0.1", "1", "1000"):
            self.learn("resources", msgspec.to_builtins(Resources.of(cpus=cpus, mem=32)))

    def learn(self, field: str, value: Any) -> None:
        self._known[field].append(value)

    def message(self, name: str) -> dict[str, Any]:
        """Generate a message of class `name`, as its wire-format map."""
        drawn: dict[str, Any] = self._value(_kinds[name], name, 0)
        return drawn

    def envelope(self, to: str, sender: str, message: dict[str, Any]) -> bytes:
        """Encode `message` in an envelope, occasionally corrupted."""
        data = bytearray(_encoder.encode((to, sender, "", message)))
        if self._rng.random() < SPOILED:
            place = self._rng.randrange(len(data))
            if self._rng.random() < 0.5:
                data[place] ^= 1 << self._rng.randrange(8)
            else:
                del data[place:]
        return bytes(data)

    def _length(self, most: int) -> int:
        """Draw a length, usually short: ten times the length is about a quarter as likely."""
        return min(most, int(10 ** self._rng.expovariate(1.4)))

    def _struct(self, kind: inspect.StructType, depth: int) -> Any:
        fields = [f for f in kind.fields if f.required or self._rng.random() < 0.5]
        if kind.array_like:
            return [self._field(f, depth) for f in kind.fields]
        drawn = {f.encode_name: self._field(f, depth) for f in fields}
        return {kind.tag_field: kind.tag, **drawn} if kind.tag_field else drawn

    def _field(self, field: inspect.Field, depth: int) -> Any:
        known = self._known.get(field.name)
        if known and self._rng.random() < KNOWN:
            return self._rng.choice(known)
        return self._value(field.type, field.name, depth + 1)

    def _value(self, kind: inspect.Type, name: str, depth: int) -> Any:
        rng = self._rng
        match kind:
            case inspect.StructType():
                return self._struct(kind, depth)
            case inspect.VarTupleType(item_type=item):
                return self._items(lambda: self._item(item, name, depth), depth)
            case inspect.TupleType(item_types=items):
                return [self._item(item, name, depth) for item in items]
            case inspect.DictType():
                return dict.fromkeys(self._items(self._text, depth), self._text())
            case inspect.UnionType(types=types):
                return self._value(rng.choice(types), name, depth)
            case inspect.EnumType(cls=cls):
                return rng.choice([member.value for member in cls])
            case inspect.BoolType():
                return rng.random() < 0.5
            case inspect.IntType():
                return rng.choice(ODD_INTEGERS) if rng.random() < 0.3 else rng.randrange(100_000)
            case inspect.BytesType():
                return rng.randbytes(self._length(MAX_CHARS))
            case inspect.NoneType():
                return None
            case _:
                return self._text()

    def _item(self, kind: inspect.Type, name: str, depth: int) -> Any:
        """Draw a list item. Items of `task_ids` are drawn like a `task_id`."""
        known = self._known.get(name.removesuffix("s"))
        if known and isinstance(kind, inspect.StrType) and self._rng.random() < KNOWN:
            return self._rng.choice(known)
        return self._value(kind, name, depth + 1)

    def _items(self, draw: Callable[[], Any], depth: int) -> list[Any]:
        """Draw distinct items or one repeated item; either may be the most expensive case."""
        count = self._length(MAX_ITEMS) if depth < DEPTH else 0
        if count > 20:
            few = [draw() for _ in range(3)]
            count = min(count, MAX_LIST_BYTES // max(len(_encoder.encode(item)) for item in few))
            return [self._rng.choice(few) for _ in range(count)]
        return [draw() for _ in range(count)]

    def _text(self) -> str:
        if self._rng.random() < 0.3:
            return self._rng.choice(ODD_TEXTS)
        return f"{self._rng.getrandbits(32):x}" * (1 + self._length(MAX_CHARS) // 8)
