"""Reads the calls of users' actors, and their results, from the frames in a trace."""

import reprlib
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from mesos_actor.features.user_actors.api import error_of
from mesos_actor.features.user_actors.frames import REPLIES, REQUESTS, Outcome, Reply, Request, split_layout
from mesos_actor.protocol.messages.lane import LaneFrame


class CallEvent(NamedTuple):
    """An event in a simulation's trace: a call has reached the incarnation `task_id` of a user's actor, or the call's
    result has reached the caller.
    """

    task_id: str
    text: str
    is_result: bool = False


class _CallId(NamedTuple):
    task_id: str
    channel: str
    session: int
    position: int


class CallReader:
    """A parser that extracts calls of users' actors, and their results, from frames in the order of their arrival. A
    retransmission is reported only once.
    """

    def __init__(self) -> None:
        self._texts: dict[_CallId, str] = {}
        self._answered: set[_CallId] = set()

    def read(self, message: LaneFrame) -> list[CallEvent]:
        """Return what is new in the frame; nothing for a frame that is not between actors."""
        try:
            if message.is_reply:
                return list(self._read_results(REPLIES.decode(message.frame)))
            return list(self._read_calls(REQUESTS.decode(message.frame)))
        except msgspec.DecodeError:
            return []

    def _read_calls(self, request: Request) -> Iterator[CallEvent]:
        for position, (handler, arguments, _number, _epoch) in enumerate(request.calls, request.first):
            call = _CallId(request.task_id, request.channel, request.session, position)
            if handler and call not in self._texts:
                self._texts[call] = f"{_actor_of(call)}.{handler}({_arguments_text(arguments)})"
                yield CallEvent(call.task_id, f"calls {self._texts[call]}")

    def _read_results(self, reply: Reply) -> Iterator[CallEvent]:
        for position, outcome, data in reply.results:
            call = _CallId(reply.task_id, reply.channel, reply.session, position)
            if call in self._texts and call not in self._answered:
                self._answered.add(call)
                yield CallEvent(call.task_id, f"{self._texts[call]} {_result_text(outcome, data)}", is_result=True)


def _actor_of(call: _CallId) -> str:
    """A task's id is the actor's name, its life and its incarnation."""
    return call.task_id.rsplit(".", 2)[0]


def _arguments_text(data: bytes) -> str:
    _, data = split_layout(data)
    try:
        args, kwargs = msgspec.msgpack.decode(data, type=tuple[list[object], dict[str, object]], ext_hook=_elide)
    except msgspec.DecodeError:
        return "…"  # large arguments travel apart from their call
    return ", ".join([*map(reprlib.repr, args), *(f"{name}={reprlib.repr(value)}" for name, value in kwargs.items())])


def _result_text(outcome: Outcome, data: bytes) -> str:
    if outcome is Outcome.PIECE:
        return "returned a large value"
    if outcome is Outcome.OK:
        return f"returned {reprlib.repr(msgspec.msgpack.decode(split_layout(data)[1], ext_hook=_elide))}"
    last_line = data.decode(errors="replace").strip().rpartition("\n")[2]
    return f"raised {type(error_of(outcome, data)).__name__}: {last_line}"


def _elide(_code: int, _data: memoryview) -> str:
    """Stands for a reference, an array or another value that msgpack has no type for."""
    return "…"
