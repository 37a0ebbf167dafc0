"""What clients send is read as leniently as Apache Mesos does, and refused in its words; each is a measured answer."""

import json
from typing import Any

import pytest

from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.encoding import codec, wire
from mesos_actor.features.mesos_api.encoding.schema import MAX_ITEMS
from mesos_actor.protocol.errors import LocalError

FRAMEWORK = {"user": "root", "name": "n"}
ACCEPT = {"type": "ACCEPT", "framework_id": {"value": "f"}}
PARSE = "Failed to parse body into JSON: "
CONVERT = "Failed to convert JSON into Call protobuf: "
VALIDATE = "Failed to validate scheduler::Call: "


def _subscribe(**framework: object) -> dict[str, Any]:
    return {"type": "SUBSCRIBE", "subscribe": {"framework_info": {**FRAMEWORK, **framework}}}


def _launch(**task: object) -> dict[str, Any]:
    whole = {"name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"}, **task}
    task = {name: value for name, value in whole.items() if value is not None}
    return {**ACCEPT, "accept": {"operations": [{"type": "LAUNCH", "launch": {"task_infos": [task]}}]}}


def _acknowledge(uuid: object) -> dict[str, Any]:
    payload = {"agent_id": {"value": "a"}, "task_id": {"value": "t"}, "uuid": uuid}
    return {**ACCEPT, "type": "ACKNOWLEDGE", "acknowledge": payload}


@pytest.mark.parametrize(
    ("kind", "body", "text"),
    [
        ("scheduler.Call", "", PARSE + "syntax error at line 1 near: "),
        ("scheduler.Call", '{"type":', PARSE + "syntax error at line 1 near: "),
        ("scheduler.Call", "x", PARSE + "syntax error at line 1 near: x"),
        ("scheduler.Call", '{"type":\n NaN}\n', PARSE + "syntax error at line 2 near: NaN}"),
        ("scheduler.Call", '{"type":"X"} x', PARSE + "Parsed JSON included non-whitespace trailing characters: x"),
        ("scheduler.Call", "[]", CONVERT + "Expecting a JSON object"),
        ("scheduler.Call", _subscribe(id="x"), CONVERT + "Not expecting a JSON string for field 'id'"),
        ("scheduler.Call", _subscribe(user=1), CONVERT + "Not expecting a JSON number for field 'user'"),
        ("scheduler.Call", _subscribe(user=True), CONVERT + "Not expecting a JSON boolean for field 'user'"),
        ("scheduler.Call", _subscribe(user=["a"]), CONVERT + "Not expecting a JSON array for field 'user'"),
        ("scheduler.Call", _subscribe(user={}), CONVERT + "Not expecting a JSON object for field 'user'"),
        ("scheduler.Call", {"type": 1}, CONVERT + "Not expecting a JSON number for field 'type'"),
        (
            "scheduler.Call",
            {"type": "SUBSCRIBE", "subscribe": {"framework_info": {}}},
            CONVERT + "Missing required fields: subscribe.framework_info.user, subscribe.framework_info.name",
        ),
        (
            "scheduler.Call",
            _launch(name=None, resources=[{"name": "cpus"}]),
            CONVERT + "Missing required fields: accept.operations[0].launch.task_infos[0].name, "
            "accept.operations[0].launch.task_infos[0].resources[0].type",
        ),
        (
            "scheduler.Call",
            _acknowledge("!!!"),
            CONVERT + "Failed to base64 decode bytes field 'uuid': Invalid character '!'",
        ),
        ("scheduler.Call", _acknowledge({"value": ""}), CONVERT + "Not expecting a JSON object for field 'uuid'"),
        ("scheduler.Call", {}, VALIDATE + "Expecting 'type' to be present"),
        ("scheduler.Call", {"type": "subscribe"}, VALIDATE + "Expecting 'type' to be present"),
        ("scheduler.Call", {**ACCEPT, "type": "KILL"}, VALIDATE + "Expecting 'kill' to be present"),
        ("scheduler.Call", {"type": "REVIVE"}, VALIDATE + "Expecting 'framework_id' to be present"),
        ("executor.Call", {}, CONVERT + "Missing required fields: executor_id, framework_id"),
        (
            "executor.Call",
            {"type": "SUBSCRIBE", "executor_id": {"value": "e"}, "framework_id": {"value": "f"}},
            "Failed to validate Executor::Call: Expecting 'subscribe' to be present",
        ),
        (
            "master.Call",
            {"type": "SET_LOGGING_LEVEL", "set_logging_level": {"level": 1}},
            CONVERT + "Missing required fields: set_logging_level.duration",
        ),
        (
            "agent.Call",
            {"type": "SET_LOGGING_LEVEL", "set_logging_level": {"level": 1}},
            "Missing required fields: set_logging_level.duration",
        ),
        ("agent.Call", {"type": "READ_FILE"}, "Failed to validate agent::Call: Expecting 'read_file' to be present"),
    ],
)
def test_what_cannot_be_read_is_refused_in_the_words_of_mesos(kind: str, body: object, text: str) -> None:
    with pytest.raises(CallError) as caught:
        codec.read_json(kind, (body if isinstance(body, str) else json.dumps(body)).encode())

    assert caught.value.status == 400
    assert caught.value.text == text


@pytest.mark.parametrize(
    ("framework", "read"),
    [
        ({"unknown": {"a": [1]}}, {}),
        ({"id": None}, {}),
        ({"failover_timeout": "10"}, {"failover_timeout": 10.0}),
        ({"failover_timeout": 10}, {"failover_timeout": 10.0}),
        ({"checkpoint": "true"}, {"checkpoint": True}),
        ({"roles": "a"}, {"roles": ["a"]}),
        ({"roles": []}, {"roles": []}),
        ({"capabilities": {"type": "MULTI_ROLE"}}, {"capabilities": [{"type": "MULTI_ROLE"}]}),
        ({"capabilities": [{"type": "OF_TOMORROW"}, None]}, {"capabilities": [{}]}),
    ],
)
def test_what_mesos_lets_pass_is_read(framework: dict[str, object], read: dict[str, object]) -> None:
    call = codec.read_json("scheduler.Call", json.dumps(_subscribe(**framework)).encode())

    defaults = {"failover_timeout": 0.0, "checkpoint": False}
    assert call == {"type": "SUBSCRIBE", "subscribe": {"framework_info": {**FRAMEWORK, **defaults, **read}}}


@pytest.mark.parametrize(
    ("text", "data"),
    [("aGk=", b"hi"), ("aGk", b"hi"), ("a G\nk=!", b"hi"), ("aGkh", b"hi!"), ("aGkhx", b"hi!"), ("", b"")],
)
def test_base64_is_read_leniently(text: str, data: bytes) -> None:
    call = codec.read_json("scheduler.Call", json.dumps(_acknowledge(text)).encode())

    assert call["acknowledge"]["uuid"] == data


def test_json_is_compact_ascii_in_the_order_of_the_proto_files() -> None:
    status = {
        "uuid": b"\0\xff",
        "timestamp": 1.0,
        "message": 'é "𝄞"',
        "state": "TASK_RUNNING",
        "task_id": {"value": "t"},
    }

    written = codec.write_json("scheduler.Event", {"update": {"status": status}, "type": "UPDATE"})

    assert written == (
        b'{"type":"UPDATE","update":{"status":{"task_id":{"value":"t"},"state":"TASK_RUNNING",'
        rb'"message":"\u00e9 \"\ud834\udd1e\"","timestamp":1.0,"uuid":"AP8="}}}'
    )


def test_defaults_are_written_where_fields_are_absent() -> None:
    written = codec.write_json("FrameworkInfo", {"user": "u", "name": "n"})

    assert written == b'{"user":"u","name":"n","failover_timeout":0.0,"checkpoint":false}'


@pytest.mark.parametrize(
    "value", [{"typ": "UPDATE"}, {"type": "SUBSCRIBE"}, {"update": 1}, {"update": {"status": {"state": 1}}}]
)
def test_a_value_of_the_wrong_message_type_is_not_encoded(value: dict[str, object]) -> None:
    with pytest.raises(LocalError, match=r"scheduler\.Event"):
        codec.write_json("scheduler.Event", value)


@pytest.mark.parametrize(
    ("added", "read"),
    [
        (b"\x8a\x7d\x03abc", {}),  # field 2001: bytes, a number, a double, a float
        (b"\x88\x7d\x80\x01", {}),
        (b"\x89\x7d12345678", {}),
        (b"\x8d\x7d1234", {}),
        (b"\x0a\x01x", {}),  # `type` as text
        (b"\x08\x63", {}),  # a type that nobody knows
        (b"\x08\x03\x08\x08", {"type": "HEARTBEAT"}),  # the last one counts
        (b"\x3a\x02\x18\x05\x3a\x04\x0a\x02\x0a\x00", {"failure": {"status": 5, "agent_id": {"value": ""}}}),
    ],
)
def test_protobuf_of_other_versions_is_read(added: bytes, read: dict[str, object]) -> None:
    body = codec.write_protobuf("scheduler.Event", {"type": "UPDATE"})

    assert codec.read_protobuf("scheduler.Event", body + added) == {"type": "UPDATE", **read}


@pytest.mark.parametrize(
    "body", [b"\x08", b"\x12\x05a", b"\x00\x00", b"\x0b", b"\x1a\x00", b"\x08" + b"\xff" * 11, b"\x11123"]
)
def test_broken_protobuf_is_refused_in_the_words_of_mesos(body: bytes) -> None:
    with pytest.raises(CallError, match=r"^Failed to parse body into Call protobuf$"):
        codec.read_protobuf("scheduler.Call", body)


def _inside_each_other(containers: int) -> dict[str, Any]:
    container: dict[str, Any] = {"value": "c"}
    for _ in range(containers - 1):
        container = {"value": "c", "parent": container}
    return {"type": "WAIT_CONTAINER", "wait_container": {"container_id": container}}


def test_containers_are_read_only_so_deep_as_any_reader_can_follow() -> None:
    call = _inside_each_other(11)
    deeper = json.dumps(_inside_each_other(12)).encode()

    assert codec.read_json("agent.Call", codec.write_json("agent.Call", call)) == call
    with pytest.raises(CallError, match="parent"):
        codec.read_json("agent.Call", deeper)
    with pytest.raises(LocalError, match="parent"):
        codec.write_protobuf("agent.Call", json.loads(deeper))


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        (b" " * (codec.MAX_BODY_BYTES + 1), 413, "The body has 16777217 bytes, more than 16777216"),
        (b'{"type":"SUPPRESS","suppress":{"roles":[' + b'"",' * 500_000, 413, "The body has more than 500000 values"),
        (b"[" * 100_000, 400, PARSE + "nested too deeply"),
        (b'{"a":' + b"1" * 5_000 + b"}", 400, PARSE + "syntax error at line 1 near: "),
        (
            b'{"type":"SUPPRESS","suppress":{"roles":[' + b'"",' * 100_000 + b'""]}}',
            400,
            CONVERT + "Expected `array` of length <= 100000 - at `$.suppress.roles`",
        ),
    ],
    ids=["bytes", "values", "depth", "digits", "items"],
)
def test_oversized_json_is_refused(body: bytes, status: int, text: str) -> None:
    with pytest.raises(CallError) as caught:
        codec.read_json("scheduler.Call", body)

    assert caught.value.status == status
    assert caught.value.text == text


def test_oversized_protobuf_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wire, "MAX_VALUES", 10)
    roles = codec.write_protobuf("scheduler.Call.Suppress", {"roles": [""]})

    assert codec.read_protobuf("scheduler.Call.Suppress", roles * 10) == {"roles": [""] * 10}
    with pytest.raises(CallError):
        codec.read_protobuf("scheduler.Call.Suppress", roles * 11)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("Offer.Operation", lambda count: {"reserve": {"resources": [{"name": "", "type": "SET"}] * count}}),
        ("quota.QuotaConfig", lambda count: {"role": "", "limits": {f"{n}": {"value": 1.0} for n in range(count)}}),
    ],
)
def test_values_inside_messages_and_maps_count_too(monkeypatch: pytest.MonkeyPatch, kind: str, value: Any) -> None:
    monkeypatch.setattr(wire, "MAX_VALUES", 10)

    assert codec.read_protobuf(kind, codec.write_protobuf(kind, value(2)))
    with pytest.raises(CallError):
        codec.read_protobuf(kind, codec.write_protobuf(kind, value(4)))


def test_protobuf_strings_that_are_not_utf_8_are_repaired() -> None:
    assert codec.read_protobuf("TaskID", b"\x0a\x03a\xffb") == {"value": "a\ufffdb"}


def test_bytes_that_are_not_utf_8_do_not_spoil_the_rest() -> None:
    body = json.dumps(_subscribe(name="NAME")).encode().replace(b"NAME", b"a\xffb")

    assert codec.read_json("scheduler.Call", body)["subscribe"]["framework_info"]["name"] == "a\ufffdb"


@pytest.mark.parametrize("number", [str(10**400), f'"{-(10**400)}"'], ids=["number", "text"])
def test_an_integer_beyond_a_double_is_refused(number: str) -> None:
    with pytest.raises(CallError, match="out of range for field 'refuse_seconds'"):
        codec.read_json("Filters", f'{{"refuse_seconds": {number}}}'.encode())


def test_output_may_have_longer_lists_than_input() -> None:
    command = {"arguments": [""] * (MAX_ITEMS + 1)}

    for write, read in ((codec.write_json, codec.read_json), (codec.write_protobuf, codec.read_protobuf)):
        written = write("CommandInfo", command)
        with pytest.raises(CallError):
            read("CommandInfo", written)


def test_a_key_that_is_not_utf_8_is_refused() -> None:
    body = codec.write_protobuf("quota.QuotaConfig", {"role": "r", "limits": {key: {"value": 1.0} for key in "KL"}})

    with pytest.raises(CallError):
        codec.read_protobuf("quota.QuotaConfig", body.replace(b"K", b"\xff"))
