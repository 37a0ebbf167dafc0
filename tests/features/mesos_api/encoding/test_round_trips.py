"""Whatever the schema allows survives JSON and protobuf; whatever a client sends is read or refused, never a crash."""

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
from mesos_actor.features.mesos_api.encoding.schema import normal
from tests.features.mesos_api.encoding.message_strategies import messages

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


@pytest.mark.slow
@laws
@given(ANY_MESSAGE)
def test_the_slow_and_fast_json_readers_agree(drawn: tuple[str, dict[str, Any]]) -> None:
    kind, value = drawn
    body = write_json(kind, value)
    unknown = body[:-1] + b"," * (len(body) > 2) + b'"unheard_of":1}'

    assert json_reader.read(kind, unknown) == json_reader.read(kind, body)


@pytest.mark.slow
@laws
@given(st.sampled_from(KINDS), ANY_JSON.map(json.dumps).map(str.encode) | st.binary())
def test_any_json_is_read_or_refused(kind: str, body: bytes) -> None:
    with contextlib.suppress(CallError):
        read_json(kind, body)


@pytest.mark.slow
@laws
@given(ANY_MESSAGE, st.data())
def test_any_protobuf_is_read_or_refused(drawn: tuple[str, dict[str, Any]], data: st.DataObject) -> None:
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
def test_the_encoding_matches_googles_protobuf(kind: str, protobuf: str, text: str) -> None:
    """protobuf.txt has captured messages, in Base64 as Google's own library wrote them by Apache's .proto files."""
    value = read_json(kind, text.encode())

    assert read_protobuf(kind, b64decode(protobuf)) == value
    assert wire.write(kind, value) == b64decode(protobuf)
