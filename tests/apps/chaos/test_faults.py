"""Which process a fault may hit."""

from __future__ import annotations

import asyncio
import random
import signal
from pathlib import Path

import pytest

from mesos_actor.apps.chaos.faults import Fault, Faults, pick_bit
from mesos_actor.apps.chaos.processes import Kind, Lead, Leads, ManagedProcess, Trouble


class Still(ManagedProcess):
    """A part that only remembers what was done to it."""

    def __init__(self, kind: Kind, name: str, directory: Path) -> None:
        super().__init__(kind, name, directory, [], {})
        self.away = False
        self.alive = True
        self.signals: list[int] = []

    def is_alive(self) -> bool:
        return self.alive

    def signal(self, number: int) -> None:
        self.signals.append(number)

    def start(self, *arguments: str) -> None:
        self.alive = True

    async def until_ready(self) -> None:
        self.away = False


def faults(directory: Path, chosen: list[tuple[Fault, Kind]], masters: int = 3) -> Faults:
    parts = [Still("master", f"master-{n}", directory) for n in range(masters)]
    parts += [Still("agent", "agent-0", directory), Still("framework", "ledger-0", directory)]
    leads = Leads([])
    leads.all = [Lead(1, 1, "master-0")]
    return Faults(parts, leads, random.Random(0), chosen, {}, {})


@pytest.mark.parametrize(("masters", "minority"), [(1, 1), (3, 1), (5, 2)])
def test_no_more_than_a_minority_of_the_masters_is_stopped_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, masters: int, minority: int
) -> None:
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.BETWEEN_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.TRY_LIMIT_S", 0)
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.STOPPED_S", (0.05, 0.05))
    made = faults(tmp_path, [("pause", "master")], masters)

    async def run() -> int:
        with monkeypatch.context() as clock:  # it stands still, so that no pause ends meanwhile
            clock.setattr(asyncio.get_running_loop(), "time", lambda: 0.0)
            for _ in range(10):
                await made.one()
        away = sum(part.away for part in made.masters)
        await made.repaired()
        return away

    assert asyncio.run(run()) == minority == made.done["pause master"]
    assert not any(part.away for part in made.parts)
    assert sum(part.signals == [signal.SIGSTOP, signal.SIGCONT] for part in made.parts if isinstance(part, Still)) == (
        minority
    )


def test_an_unexpected_process_exit_is_a_violation(tmp_path: Path) -> None:
    made = faults(tmp_path, [("kill", "agent")])
    made.check_processes()
    framework = made.parts[-1]
    assert isinstance(framework, Still)
    framework.alive = False
    (tmp_path / "ledger-0.history").touch()
    made.check_processes()
    (tmp_path / "ledger-0.history").unlink()

    with pytest.raises(Trouble, match="ledger-0 ended by itself"):
        made.check_processes()


@pytest.mark.parametrize("lives", [True, False])
def test_a_process_that_exits_on_a_full_disk_is_a_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lives: bool
) -> None:
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.BETWEEN_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.STOPPED_S", (0, 0))
    made = faults(tmp_path, [("disk-full", "agent")])
    agent = next(part for part in made.parts if part.kind == "agent")
    assert isinstance(agent, Still)
    made.disk_of["agent-0"] = tmp_path

    def fill(disk: Path) -> int:
        agent.log.write_text("StorageError: no space")
        agent.alive = lives
        return 0

    monkeypatch.setattr("mesos_actor.apps.chaos.hosts.fill", fill)

    async def run() -> None:
        await made.one()
        await made.repaired()

    if lives:
        asyncio.run(run())
        assert not agent.away
    else:
        with pytest.raises(Trouble, match=r"ended because its disk was full:\nStorageError: no space"):
            asyncio.run(run())


@pytest.mark.parametrize(
    ("said", "well"), [("agent/state.sqlite3: is damaged", True), ("Traceback", False), ("", True)]
)
def test_a_flipped_bit_may_keep_a_process_from_starting_that_names_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str, well: bool
) -> None:
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.BETWEEN_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.AWAY_S", (0, 0))
    made = faults(tmp_path, [("bit-rot", "agent")])
    agent = next(part for part in made.parts if part.kind == "agent")
    assert isinstance(agent, Still)
    kept = tmp_path / "agent-0" / "agent" / "state.sqlite3"
    kept.parent.mkdir(parents=True)
    kept.write_bytes(bytes(99))

    async def until_ready() -> None:
        if said and any(kept.read_bytes()):
            agent.log.write_text(said)
            agent.alive = False
            raise Trouble
        agent.away = False

    monkeypatch.setattr(agent, "until_ready", until_ready)

    async def run() -> None:
        await made.one()
        await made.repaired()

    if well:
        asyncio.run(run())
        assert (made.refused_rot, agent.away, agent.alive) == (bool(said), False, True)
        assert any(kept.read_bytes()) == (not said)
    else:
        with pytest.raises(Trouble, match=r"does not name the file with a flipped bit: FlippedBit"):
            asyncio.run(run())


def test_bits_are_flipped_only_in_files_that_are_read_after_a_restart(tmp_path: Path) -> None:
    for name in ("agent/state.sqlite3", "agent/launcher/exits.log", "agent/sandboxes/f/t/stdout", "agent/lock"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"x")
    drawn = {pick_bit(tmp_path, random.Random(seed)) for seed in range(20)}

    assert {one.path.name for one in drawn if one is not None} == {"state.sqlite3"}


def test_an_agent_is_copied_once_and_its_copy_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.BETWEEN_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.AWAY_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.TRY_LIMIT_S", 0)
    started: list[str] = []

    def begin(part: ManagedProcess, *_: str) -> None:
        started.append(part.name)
        part.away = False

    monkeypatch.setattr("mesos_actor.apps.chaos.faults.ManagedProcess.start", begin)
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.ManagedProcess.is_alive", lambda part: True)

    async def ready(_: ManagedProcess) -> None:
        """At once."""

    monkeypatch.setattr("mesos_actor.apps.chaos.faults.ManagedProcess.until_ready", ready)
    made = faults(tmp_path, [("clone", "agent")])
    agents = [part.name for part in made.parts if part.kind == "agent"]
    for name in agents:
        (tmp_path / name / "agent" / "sandboxes").mkdir(parents=True)
        (tmp_path / name / "agent" / "state.sqlite3").write_bytes(b"kept")

    async def run() -> None:
        for _ in range(20 * len(agents)):
            await made.one()
            await made.repaired()

    asyncio.run(run())

    assert sorted(started) == sorted(f"{name}-copy" for name in agents)
    for copy in made.copies:
        assert [path.name for path in (tmp_path / copy.name / "agent").iterdir()] == ["state.sqlite3"]


def test_a_clone_has_a_disk_to_fill_and_a_host_to_cut_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.BETWEEN_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.AWAY_S", (0, 0))
    monkeypatch.setattr("mesos_actor.apps.chaos.hosts.make_disk", Path.mkdir)
    monkeypatch.setattr("mesos_actor.apps.chaos.faults.ManagedProcess", lambda *given: Still(*given[:3]))
    made = faults(tmp_path, [("clone", "agent")])
    made.disk_of["agent-0"], made.host_of["agent-0"] = tmp_path / "disk", 4
    (tmp_path / "disk" / "agent").mkdir(parents=True)

    async def run() -> None:
        await made.one()
        await made.repaired()

    asyncio.run(run())

    assert (made.disk_of["agent-0-copy"] / "agent").is_dir()
    assert made.host_of["agent-0-copy"] == 4
