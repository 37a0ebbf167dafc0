"""The estimate of decoded memory, compared with what Python allocates."""

import tracemalloc
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
import pytest

from mesos_actor.actors.task_summary import TaskSummary
from mesos_actor.features.mesos_api.encoding.codec import read_json
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.ids import ExecutorId, TaskId
from mesos_actor.protocol.messages.values import (
    Command,
    Discovery,
    ExecutorInfo,
    NamedPort,
    RLimit,
    Status,
    Task,
    Uri,
)
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.task_state import Source, TaskState

NAMES = tuple(f"{number:x}" for number in range(256, 1_256))
PAIRS = tuple((name, "ab") for name in NAMES)
RANGES = tuple((number, number) for number in range(1_000, 3_000, 2))


def message(value: msgspec.Struct) -> Callable[[], Any]:
    return partial(msgspec.msgpack.Decoder(type(value)).decode, msgspec.msgpack.encode(value))


def task(command: Command) -> Callable[[], Any]:
    return message(Task(TaskId("t"), Resources.of(cpus=1, mem=32), executor=ExecutorInfo(ExecutorId("e"), command)))


def call(**fields: object) -> Callable[[], Any]:
    return partial(read_json, "FrameworkInfo", msgspec.json.encode({"user": "", "name": "", **fields}))


DECODERS = {
    "data": message(Task(TaskId("t"), Resources(), data=bytes(100_000))),
    "arguments": task(Command(NAMES)),
    "variables": task(Command((), env=dict(PAIRS))),
    "uris": task(Command((), uris=tuple(map(Uri, NAMES)))),
    "rlimits": task(Command((), rlimits=tuple(RLimit(name, 1, 1) for name in NAMES))),
    "ranges after a scalar": message(Resources((Resource("cpus", 1), Resource("ports", ranges=RANGES)))),
    "ports": message(TaskSummary(discovery=Discovery(ports=tuple(NamedPort(8_000, name) for name in NAMES)))),
    "labels of a later port": message(Discovery(ports=(NamedPort(1), NamedPort(2, labels=PAIRS)))),
    "labels of an update": message(Status(TaskId("t"), TaskState.RUNNING, Source.EXECUTOR, labels=PAIRS)),
    "roles of a call": call(roles=NAMES),
    "labels of a call": call(labels={"labels": [{"key": key, "value": value} for key, value in PAIRS]}),
    "empty objects of a call": call(capabilities=[{}] * 1_000),
}


@pytest.mark.parametrize("name", DECODERS)
def test_the_estimate_is_between_half_and_three_times_the_allocated_memory(name: str) -> None:
    earlier = [DECODERS[name]() for _ in range(3)]  # they fill caches, and use up Python's lists of free objects
    tracemalloc.start()
    value, (true_bytes, _) = DECODERS[name](), tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert value == earlier[0]
    assert true_bytes / 2 < decoded_bytes(value) < 3 * true_bytes
