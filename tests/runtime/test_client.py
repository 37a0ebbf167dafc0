"""Which master a client asks: the leader is found by hints, and one that is silent is not asked twice in a row."""

import asyncio
import itertools
from collections.abc import Mapping
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Leader, QueryResult
from mesos_actor.protocol.messages.jobs import MAX_CHUNK_BYTES, SubmitJob
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.runtime.client import BUSY_LIMIT_S, Client

A, B, C = (Address(f"tcp://10.0.0.{n}:5050/master") for n in (1, 2, 3))
ANSWER = Leader(address=C)


def refers_to(leader: str = "") -> Refused:
    return Refused(reason="not-leading", text="", leader=Address(leader))


def asked_by(client: Client, answers: Mapping[Address, Message | None]) -> tuple[list[Address], Message | None]:
    """Who was asked, and what came of it, when each master always answers the same."""
    asked: list[Address] = []

    async def ask(master: Address, _wait_s: float) -> Message | None:
        asked.append(master)
        return answers[master]

    master, answer = asyncio.run(client.first_answer(ask))
    assert answer is None or master == asked[-1]
    return asked, answer


def test_a_hint_is_followed_and_remembered() -> None:
    client = Client((A, B, C), None)
    answers = {A: refers_to(C), B: refers_to(C), C: ANSWER}

    assert asked_by(client, answers) == ([A, C], ANSWER)
    assert asked_by(client, answers) == ([C], ANSWER)


def test_a_search_for_the_leader_is_counted_and_a_plain_answer_is_not() -> None:
    client = Client((A, B, C), None)
    counts = []
    for leader in (A, A, C, C, B):
        asked_by(client, dict.fromkeys((A, B, C), refers_to(leader)) | {leader: ANSWER})
        counts.append(client.leader_searches)

    assert counts == [0, 0, 1, 1, 2]


def test_a_leader_that_is_silent_is_passed_over_though_others_name_it() -> None:
    client = Client((A, B, C), None)
    asked_by(client, {A: ANSWER})

    assert asked_by(client, {A: None, B: refers_to(A), C: ANSWER}) == ([A, B, C], ANSWER)


def test_a_silent_master_is_asked_ever_more_rarely() -> None:
    waits_s: list[float] = []

    async def ask(_master: Address, wait_s: float) -> Message | None:
        waits_s.append(wait_s)
        return ANSWER if len(waits_s) == 5 else None

    asyncio.run(Client((A,), None, timeout_s=1_000).first_answer(ask))

    assert waits_s == [0.3, 1, 2, 4, 4]


def test_the_leader_may_stand_in_no_list() -> None:
    assert asked_by(Client((A,), None), {A: refers_to(B), B: ANSWER}) == ([A, B], ANSWER)


@pytest.mark.parametrize("reason", ["unavailable", "unauthorized"])
def test_another_refusal_is_an_answer(reason: str) -> None:
    refused = Refused(reason=reason, text="")

    assert asked_by(Client((A, B), None), {A: refused}) == ([A], refused)


def test_without_a_leader_all_are_asked_until_the_time_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    readings_s = itertools.count(step=0.02)
    monkeypatch.setattr("mesos_actor.runtime.client.time", SimpleNamespace(monotonic=lambda: next(readings_s)))

    asked, answer = asked_by(Client((A, B), None, timeout_s=0.1), {A: refers_to(), B: refers_to(B)})

    assert answer is None
    assert {A, B} == set(asked)


@pytest.mark.parametrize(
    ("answers", "said"),
    [
        ({A: None, B: refers_to(A), C: refers_to(A)}, "10.0.0.1:5050 leads, but is slow"),
        ({A: None, B: refers_to(A), C: refers_to()}, "10.0.0.1:5050 leads, but is slow"),
        ({A: refers_to(C), B: None, C: None}, "10.0.0.3:5050 leads, but is slow"),
        ({A: None, B: refers_to(), C: None}, "does a majority run?"),
        ({A: refers_to(), B: refers_to(A), C: None}, "does a majority run?"),
    ],
)
def test_a_slow_leader_is_not_called_a_missing_majority(
    monkeypatch: pytest.MonkeyPatch, answers: Mapping[Address, Message | None], said: str
) -> None:
    readings_s = itertools.count(step=0.1)
    monkeypatch.setattr("mesos_actor.runtime.client.time", SimpleNamespace(monotonic=lambda: next(readings_s)))
    channel = Mock(sleep=AsyncMock(), is_absent=lambda _node: False)
    client = Client((A, B, C), None, timeout_s=2, channel=lambda *_: channel)

    asked_by(client, answers)

    assert said in client.hint()


def test_a_large_job_is_uploaded_once_and_only_to_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    uploads: list[Address] = []

    async def ask(_self: Client, to: Address, message: Message, name: OperationId, wait_s: float) -> Message | None:
        if not isinstance(message, SubmitJob):
            return QueryResult(name) if to == C else refers_to(C)
        uploads.append(to)
        assert wait_s > 20
        return OperationResult(name, ok=True)

    monkeypatch.setattr(Client, "ask", ask)
    job = SubmitJob(OperationId("o"), "batch", FrameworkInfo("b"), (bytes(MAX_CHUNK_BYTES),) * 30, "digest")
    asyncio.run(Client((A, B, C), None).request(job))

    assert uploads == [C]


@pytest.mark.parametrize("answer_s", [0, 4])
@pytest.mark.parametrize("refusals", [10, 1_000])
def test_a_submission_waits_for_a_leader_that_is_behind(
    monkeypatch: pytest.MonkeyPatch, refusals: int, answer_s: float
) -> None:
    told: list[str] = []
    pauses_s: list[float] = []

    def now_s() -> float:
        return sum(pauses_s) + answer_s * len(pauses_s)

    async def ask(_self: Client, _to: Address, _message: Message, name: OperationId, _wait_s: float) -> Message:
        if len(pauses_s) < refusals:
            return Refused("unavailable", "The leader is behind", operation_id=name, about="SubmitJob")
        return OperationResult(name, ok=True)

    async def sleep(_self: Client, seconds: float) -> None:
        pauses_s.append(seconds)

    monkeypatch.setattr(Client, "ask", ask)
    monkeypatch.setattr(Client, "sleep", sleep)
    monkeypatch.setattr("mesos_actor.runtime.client.tell_once", told.append)
    monkeypatch.setattr("mesos_actor.runtime.client.time", SimpleNamespace(monotonic=now_s))
    submitting = Client((A,), None).request(SubmitJob(OperationId("o"), "batch", FrameworkInfo("b"), (b"",), "digest"))

    if refusals == 10:
        assert asyncio.run(submitting).ok
        assert "the leader is behind" in told[0]
    else:
        with pytest.raises(Unavailable, match="is behind"):
            asyncio.run(submitting)
        assert now_s() == pytest.approx(BUSY_LIMIT_S, abs=5 + answer_s)
    assert pauses_s[:3] == [0.1, 0.2, 0.4]


@pytest.mark.parametrize("cause", ["handshakes_failed", "refused.by-peer"])
@pytest.mark.parametrize("consequence", ["link_ended", "dropped.not-a-master", "dropped.full"])
def test_a_later_warning_does_not_hide_that_the_key_is_wrong(cause: str, consequence: str) -> None:
    async def hint() -> str:
        async with Client([Address("tcp://127.0.0.1:1/master")], None) as client:
            client._on_report(cause, {})
            client._on_report(consequence, {})
            return client.hint()

    assert "key" in asyncio.run(hint())
