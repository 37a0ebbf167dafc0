"""When a team is frozen for a killed container that does not end, with directories for cgroups."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import pytest

from mesos_actor.isolation.cgroups import lock_holders
from mesos_actor.isolation.cgroups.lock_holders import LockHoldersIsolator
from mesos_actor.protocol.ids import ContainerId
from tests.isolation.network.test_isolator import Log

STUCK, HOLDER = ContainerId("stuck"), ContainerId("holder")


class Host(Log):
    """lab has a waiting container, a running one and one that is starting; ads has one."""

    def __init__(self, top: Path, monkeypatch: pytest.MonkeyPatch, is_only_team: bool = False) -> None:
        super().__init__()
        self.teams: dict[str, str] = {}
        self.paused: set[str] = set()
        monkeypatch.setattr(lock_holders, "_state_of", lambda thread: "D" if thread == 1 else "S")
        monkeypatch.setattr(lock_holders, "WAITS_S", (0, 0))
        self.top, self.isolator = top, self.agent(top)
        for name, team in ((STUCK, "lab"), (HOLDER, "lab"), ("starting", "lab"), ("other", "ads")):
            (top / name).mkdir()
            (top / name / "cgroup.threads").write_text(f"0\n{int(name == STUCK)}\n")
            self.teams[name] = "" if is_only_team else team
            if name != "starting":
                self.isolator.started(ContainerId(name), 1)

    def agent(self, top: Path) -> LockHoldersIsolator:
        isolator = LockHoldersIsolator(lambda name: str(top / name), self.teams.__getitem__, self.paused.__contains__)
        isolator.start(self)
        return isolator

    async def frozen(self) -> set[str]:
        """After all timers that are due."""
        for _ in range(10):
            await asyncio.sleep(0)
        return {path.parent.name for path in self.top.glob("*/cgroup.freeze") if path.read_text() == "1"}


def test_only_the_started_containers_of_a_waiting_ones_team_are_frozen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        host = Host(tmp_path, monkeypatch)
        host.isolator.killing(HOLDER, 0)
        host.isolator.killing(STUCK, 3_600_000)
        assert await host.frozen() == set()
        host.isolator.killing(STUCK, 0)
        assert (await host.frozen(), host.events) == ({STUCK, HOLDER}, ["team_frozen"])

        restarted = host.agent(tmp_path)
        restarted.recover((STUCK, HOLDER))
        assert await host.frozen() == set()
        restarted.killing(STUCK, 0)
        assert await host.frozen() == {STUCK, HOLDER}
        restarted.close()
        assert await host.frozen() == set()

    monkeypatch.setattr(lock_holders, "FROZEN_S", 3_600)
    asyncio.run(run())


@pytest.mark.parametrize(("is_only_team", "has_ended", "freezes"), [(0, 0, True), (1, 0, False), (0, 1, False)])
def test_a_freeze_ends_and_is_not_repeated_for_ever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_only_team: int, has_ended: int, freezes: bool
) -> None:
    async def run() -> None:
        host = Host(tmp_path, monkeypatch, bool(is_only_team))
        host.isolator.killing(STUCK, 0)
        if has_ended:
            host.isolator.ended(STUCK)
        assert await host.frozen() == set()
        host.isolator.killing(STUCK, 0)
        assert await host.frozen() == set()
        assert len(host.events) in ((1, 2) if freezes else (0,))

    monkeypatch.setattr(lock_holders, "FROZEN_S", 0)
    asyncio.run(run())


def test_an_executor_that_waits_for_memory_is_not_thawed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        host = Host(tmp_path, monkeypatch)
        host.paused.add(HOLDER)
        host.isolator.killing(STUCK, 0)
        assert await host.frozen() == {HOLDER}

    monkeypatch.setattr(lock_holders, "FROZEN_S", 0)
    asyncio.run(run())


def test_a_stopping_agent_freezes_all_teams_if_its_own_thread_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        host = Host(tmp_path, monkeypatch)
        monkeypatch.setattr(lock_holders, "_state_of", lambda _: "D")
        host.isolator.close()
        assert (host.events, len(list(tmp_path.glob("*/cgroup.freeze"))), await host.frozen()) == (
            ["teams_frozen"],
            3,
            set(),
        )

    for name in ("STOP_WAIT_S", "FROZEN_S"):
        monkeypatch.setattr(lock_holders, name, 0)
    asyncio.run(run())


def test_the_state_of_a_thread_is_read() -> None:
    assert lock_holders._state_of(threading.get_native_id()) == "R"
