"""What the agent says again to a launcher that it has found again."""

import fcntl
import os
import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgpack
import pytest

from mesos_actor.isolation.launcher.client import MAX_LAUNCH_BYTES, LauncherClient
from mesos_actor.isolation.launcher.program import FIELDS, Program
from mesos_actor.isolation.launcher.wire import (
    LATE_PROBES,
    LISTING_CHUNK,
    LOCK_NAME,
    MAX_FRAME_BYTES,
    PROBE_US,
    SILENT_PROBES,
    pack,
)
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import Lease, ReportCondition

TRUE = Program(["true"], {}, "/")


@pytest.fixture
def client(tmp_path: Path) -> LauncherClient:
    """One that is not connected: what it says waits."""
    return LauncherClient(tmp_path, lambda _event: None, lambda _listing: None)


def said(client: LauncherClient) -> list[dict[str, Any]]:
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(client._unsent)
    return list(unpacker)


def test_the_launch_of_a_killed_container_is_not_sent_again(client: LauncherClient) -> None:
    client.launch("a", TRUE)
    client.launch("b", TRUE)
    client.kill("a", 0)

    client._on_all_listed()

    assert [(message["k"], message["id"]) for message in said(client)] == [("launch", "b"), ("kill", "a")]


def test_an_oversized_launch_is_never_sent(client: LauncherClient) -> None:
    assert MAX_LAUNCH_BYTES < MAX_FRAME_BYTES
    with pytest.raises(ValueError, match="arguments and environment are too long"):
        client.launch("a", TRUE._replace(argv=["x" * MAX_LAUNCH_BYTES]))

    client._on_all_listed()

    assert said(client) == []


def test_a_forget_waits_for_the_next_request_or_its_timer(client: LauncherClient) -> None:
    ours, theirs = socket.socketpair()
    client._loop, client._socket, client._listed = (loop := Mock()), ours, True
    forget = pack({"k": "forget", "ids": ["a"]})
    with ours, theirs:
        client.forget(["a"], may_wait=True)
        client.flush_urgent()
        assert client._unsent == forget

        client.kill("b", 0)
        client.flush_urgent()
        assert theirs.recv(1_000) == forget + pack({"k": "kill", "id": "b", "grace_ms": 0})

        loop.reset_mock()
        client.forget(["a"], may_wait=True)
        loop.call_later.call_args.args[1]()
        assert theirs.recv(1_000) == forget


def test_many_are_forgotten_in_pieces(client: LauncherClient, monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[bytes] = []
    monkeypatch.setattr(client, "_send", lambda packed, may_wait: told.append(packed))
    ids = [f"c{number}" for number in range(LISTING_CHUNK + 1)]

    client.forget(ids)

    assert told == [pack({"k": "forget", "ids": ids[:-1]}), pack({"k": "forget", "ids": ids[-1:]})]


# -- a launcher that does not answer, a directory that is gone


class Outlet:
    """Notes what is sent; time passes by `go_on`."""

    def __init__(self) -> None:
        self.sent: list[Message] = []
        self.behind_us = 0
        self._later: list[Callable[[], None]] = []

    def now_us(self) -> int:
        return time.time_ns() // 1_000 - self.behind_us

    def send(self, _to: Address, message: Message) -> None:
        self.sent.append(message)

    def call_later(self, _delay_us: int, call: Callable[[], None]) -> None:
        self._later.append(call)

    def go_on(self) -> list[tuple[str, str]]:
        """The next probe; the conditions that were told by it."""
        self.sent = []
        later, self._later = self._later, []
        for call in later:
            call()
        return [(m.kind, m.text) for m in self.sent if isinstance(m, ReportCondition)]


def connected(tmp_path: Path, events: list[dict[str, Any]]) -> tuple[LauncherClient, Outlet, socket.socket]:
    """A client whose launcher is the other end of a pair of sockets, and has listed nothing."""
    client, outlet = LauncherClient(tmp_path, events.append, lambda _listing: None), Outlet()
    client._outlet = outlet
    client._loop = Mock()
    client._descriptor = os.open(tmp_path, os.O_RDONLY)
    client._socket, launcher = socket.socketpair()
    client.pid = 77
    client._on_all_listed()
    outlet.call_later(0, client._probe)
    return client, outlet, launcher


def test_a_launcher_gets_no_field_that_it_does_not_know(tmp_path: Path) -> None:
    events: list[dict[str, Any]] = []
    client = LauncherClient(tmp_path, events.append, lambda _listing: None)
    client._loop = client._outlet = Mock()
    elsewhere = TRUE._replace(chdir="/tmp")
    client.launch("early", elsewhere)
    client.launch("ordinary", TRUE)

    client._on_message({"k": "welcome", "pid": 77, "fields": sorted(FIELDS - {"chdir"})})
    client._on_all_listed()
    with pytest.raises(ValueError, match=r"^chdir: .* earlier release .* drain the host") as refusal:
        client.launch("late", elsewhere)

    assert events == [{"k": "failed", "id": "early", "reason": "spawn", "text": str(refusal.value)}]
    assert [message["id"] for message in said(client)] == ["ordinary"]


@pytest.mark.parametrize("is_old", [True, False])
def test_only_an_old_launcher_is_replaced_and_only_when_it_is_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_old: bool
) -> None:
    client, outlet, launcher = connected(tmp_path, [])
    monkeypatch.setattr(client, "_connect", connect := Mock())
    client._on_message({"k": "welcome", "pid": 77, "fields": sorted(FIELDS - {"chdir"} if is_old else FIELDS)})

    def is_told_to_exit() -> bool:
        client._unanswered = 0
        outlet.go_on()
        return pack({"k": "shutdown"}) in launcher.recv(10_000)

    client.launch("a", TRUE)
    assert not is_told_to_exit()
    for kind in ("started", "exited"):  # the launcher keeps an exit status until the agent has stored it
        client._on_message({"k": kind, "id": "a"})
        assert not is_told_to_exit()
    client.forget(["a"])
    assert is_told_to_exit() == is_old

    if is_old:
        client.launch("meanwhile", TRUE)
        outlet.go_on()
        connect.assert_called_once()
        client._on_message({"k": "welcome", "pid": 78, "fields": sorted(FIELDS)})
        client._on_all_listed()
        assert [message["id"] for message in said(client)] == ["meanwhile"]
        assert [(m.kind, m.text) for m in outlet.sent if isinstance(m, ReportCondition)] == [("old-launcher", "")]
    client.close()
    launcher.close()


def test_a_launcher_that_names_no_fields_gets_no_launch(client: LauncherClient) -> None:
    client._loop = client._outlet = Mock()
    client._on_message({"k": "welcome", "version": 1, "pid": 77, "damage": ""})
    client._on_all_listed()

    with pytest.raises(ValueError, match=r"earlier release .* drain the host"):
        client.launch("ordinary", TRUE)


def test_a_launcher_that_does_not_answer_is_told_and_its_launches_go_elsewhere(tmp_path: Path) -> None:
    events: list[dict[str, Any]] = []
    client, outlet, launcher = connected(tmp_path, events)
    client.launch("a", TRUE)

    for _ in range(SILENT_PROBES):
        assert outlet.go_on() == []
    for _ in range(LATE_PROBES - SILENT_PROBES):
        assert events == []
        ((kind, text),) = outlet.go_on()
        assert kind == "launcher" and "kill -CONT 77" in text
    outlet.go_on()
    client.flush()

    assert [(event["k"], event["reason"]) for event in events] == [("failed", "host")]
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(launcher.recv(65_536))
    assert [message["k"] for message in unpacker] == ["launch", "ping", "kill"]  # it reads both before it launches
    launcher.send(pack({"k": "pong"}))
    client._read()
    assert outlet.go_on() == [("launcher", "")]
    assert outlet.go_on() == []
    client.close()
    launcher.close()


@pytest.mark.parametrize("cause", ["silent launcher", "new admission"])
def test_launches_that_were_given_up_get_no_later_lease(tmp_path: Path, cause: str) -> None:
    client, outlet, launcher = connected(tmp_path, [])
    client.flush = Mock()
    until_us = outlet.now_us() + 3_600_000_000
    client.use_lease(Lease(1, until_us))
    client.launch("early", TRUE)
    lease, *_, early = said(client)
    assert early["lease"] == lease["number"]
    assert lease["until_s"] <= time.monotonic() + LATE_PROBES * PROBE_US / 1_000_000

    if cause == "new admission":
        client.use_lease(Lease(2, until_us))
    else:
        for _ in range(LATE_PROBES + 1):
            outlet.go_on()
        launcher.send(pack({"k": "pong"}))
        client._read()
    client.launch("late", TRUE)

    *_, lease, late = said(client)
    assert late["lease"] == lease["number"] != early["lease"]
    assert lease["until_s"] > time.monotonic()
    client.close()
    launcher.close()


def test_a_launcher_that_has_not_said_a_word_is_named_too(tmp_path: Path) -> None:
    """The agent was started again while it stood still."""
    client, outlet, launcher = connected(tmp_path, [])
    client.pid = 0
    lock = tmp_path / LOCK_NAME
    lock.write_text("4711\n")
    with lock.open() as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        said_then = [outlet.go_on() for _ in range(SILENT_PROBES + 1)]
    ((kind, text),) = said_then[-1]
    assert kind == "launcher"
    assert "kill -CONT 4711" in text
    assert "does not start" in outlet.go_on()[0][1], "it is gone, and its number is still there"
    client.close()
    launcher.close()


def test_a_work_directory_that_was_moved_away_is_told_until_it_is_back(tmp_path: Path) -> None:
    directory = tmp_path / "launcher"
    directory.mkdir()
    client, outlet, launcher = connected(directory, [])
    directory.rename(tmp_path / "moved")
    ((kind, text),) = outlet.go_on()
    assert kind == "work_directory" and "No such file or directory" in text
    directory.mkdir()
    assert "another directory is in the place" in outlet.go_on()[0][1]
    directory.rmdir()
    (tmp_path / "moved").rename(directory)
    launcher.send(pack({"k": "pong"}))
    client._read()
    assert outlet.go_on() == [("work_directory", "")]
    client.close()
    launcher.close()


def test_a_clock_that_was_set_is_told_and_keeps_nobody_from_launching(tmp_path: Path) -> None:
    client, outlet, launcher = connected(tmp_path, [])
    assert outlet.go_on() == []
    outlet.behind_us = -7_200_000_000
    ((kind, text),) = outlet.go_on()
    assert kind == "clock" and "was set 7200 s back since this agent began" in text
    assert not any(message.blocks_launches for message in outlet.sent if isinstance(message, ReportCondition))
    outlet.behind_us = 0
    launcher.send(pack({"k": "pong"}))
    client._read()
    assert outlet.go_on() == [("clock", "")]
    client.close()
    launcher.close()
