"""Whatever the schema allows survives JSON and protobuf; whatever a client sends is read or refused, never a crash."""

from __future__ import annotations

import contextlib
import json
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.encoding import json_reader, wire
from mesos_actor.features.mesos_api.encoding.codec import read_json, read_protobuf, write_json
from mesos_actor.features.mesos_api.encoding.schema import INTEGERS, Enum, Field, Message, message, normal

TEXT = st.text(st.characters(codec="utf-8"), max_size=5)
SCALARS: dict[str, st.SearchStrategy[Any]] = {
    "string": TEXT,
    "bytes": st.binary(max_size=5),
    "bool": st.booleans(),
    "double": st.floats(allow_nan=False, allow_infinity=False),
    **{name: st.integers(lowest, highest) for name, (lowest, highest) in INTEGERS.items()},
}


@st.composite
def messages(draw: st.DrawFn, kind: str, fields: int = 3) -> dict[str, Any]:
    """A message with all that it must have and at most `fields` more, those inside it with fewer."""
    known = tuple(message(kind).by_name.values())
    chosen = draw(st.lists(st.sampled_from(known or (None,)), max_size=fields, unique=True))
    wanted = {field for field in (*(one for one in known if one.required), *chosen) if field is not None}
    return {field.name: draw(_field(field, max(fields - 1, 0))) for field in wanted}


def _field(field: Field, fields: int) -> st.SearchStrategy[Any]:
    if field.is_map:
        return st.dictionaries(TEXT, _value(field, fields), min_size=1, max_size=2)
    # Protobuf knows no difference between an empty list and none.
    return st.lists(_value(field, fields), min_size=1, max_size=2) if field.repeated else _value(field, fields)


def _value(field: Field, fields: int) -> st.SearchStrategy[Any]:
    if isinstance(field.target, Message):
        return messages(field.type, fields)
    return st.sampled_from(sorted(field.target.numbers)) if isinstance(field.target, Enum) else SCALARS[field.type]


laws = settings(deadline=None, max_examples=40)
KINDS = ["scheduler.Call", "scheduler.Event", "executor.Call", "executor.Event", "master.Call", "master.Response"]
KINDS += ["master.Event", "agent.Call", "agent.Response", "mesos.scheduler.Call", "mesos.internal.StatusUpdateMessage"]
ANY_MESSAGE = st.sampled_from(KINDS).flatmap(lambda kind: st.tuples(st.just(kind), messages(kind, 4)))
ANY_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: (
        st.lists(inner) | st.dictionaries(st.sampled_from(["type", "subscribe", "framework_info", "id"]), inner)
    ),
)


@pytest.mark.slow
@laws
@given(ANY_MESSAGE)
def test_json_and_protobuf_say_the_same(drawn: tuple[str, dict[str, Any]]) -> None:
    kind, value = drawn
    whole = normal(kind, value)

    assert json_reader.read(kind, write_json(kind, value)) == whole
    assert wire.read(kind, wire.write(kind, value)) == whole


@laws
@given(ANY_MESSAGE)
def test_the_long_way_of_reading_json_ends_where_the_short_one_does(drawn: tuple[str, dict[str, Any]]) -> None:
    kind, value = drawn
    body = write_json(kind, value)
    unknown = body[:-1] + b"," * (len(body) > 2) + b'"unheard_of":1}'

    assert json_reader.read(kind, unknown) == json_reader.read(kind, body)


@laws
@given(st.sampled_from(KINDS), ANY_JSON.map(json.dumps).map(str.encode) | st.binary())
def test_no_json_does_more_than_be_refused(kind: str, body: bytes) -> None:
    with contextlib.suppress(CallError):
        read_json(kind, body)


@laws
@given(ANY_MESSAGE, st.data())
def test_no_protobuf_does_more_than_be_refused(drawn: tuple[str, dict[str, Any]], data: st.DataObject) -> None:
    kind, value = drawn
    body = bytearray(wire.write(kind, value) or b"\0")
    at = data.draw(st.integers(0, len(body) - 1))
    body[at : at + data.draw(st.integers(0, 3))] = data.draw(st.binary(max_size=3))

    with contextlib.suppress(CallError):
        read_protobuf(kind, bytes(body))


@pytest.mark.parametrize(
    ("kind", "protobuf", "text"),
    [line.split(" ", 2) for line in Path(__file__).with_name("protobuf.txt").read_text(encoding="utf-8").splitlines()],
)
def test_protobuf_is_that_of_google(kind: str, protobuf: str, text: str) -> None:
    """protobuf.txt has captured messages, in Base64 as Google's own library wrote them by Apache's .proto files."""
    value = read_json(kind, text.encode())

    assert read_protobuf(kind, b64decode(protobuf)) == value
    assert wire.write(kind, value) == b64decode(protobuf)
