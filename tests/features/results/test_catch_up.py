"""Masters copy the saved results that they lack, and bring back nothing that was deleted or has expired."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from mesos_actor.features.history.shell.port import Retention
from mesos_actor.features.results.shell import changes, port
from mesos_actor.features.results.shell.catch_up import CatchUp
from mesos_actor.features.results.shell.store import FULL, ResultStore
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.results import ReadPieces, ResultPiece
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, SimCluster, cluster
from tests.features.results.saved_files import CONTENT, ID, leave_results, read, until_gone
from tests.features.results.small_store import AGENT, JOB, has, save
from tests.raft.changes import Administrator
from tests.simulation.cluster.drain_scene import drain

Stores = tuple[ResultStore, ResultStore]


@pytest.fixture
def stores() -> Iterator[Stores]:
    with (
        closing(sqlite3.connect(":memory:", isolation_level=None)) as first,
        closing(sqlite3.connect(":memory:", isolation_level=None)) as second,
    ):
        yield ResultStore(first), ResultStore(second)


def follow(store: ResultStore, other: ResultStore, before_us: int = 0, max_bytes: int = 48_000) -> list[str]:
    """Return the outcome of each copy that `store` makes."""
    wanted = store.compare(other.list_changes(0), before_us)
    outcomes = []
    for one in wanted:
        pieces = other.read_pieces(ReadPieces(ID, one)).pieces
        outcomes.append(store.copy(one, pieces, max_bytes, 1 << 30))
    return outcomes


def test_a_copy_keeps_its_age_and_its_fetch(stores: Stores) -> None:
    old, new = stores
    for name in ("unfetched", "fetched", "fetched later", "log"):
        save(old, name, now_us=5)
    old.mark_fetched(JOB, [ContainerId("fetched")])
    assert follow(new, old) == [""] * 4
    old.mark_fetched(JOB, [ContainerId("fetched later")])
    assert follow(new, old) == follow(old, new) == []

    new.prune(before_us=6, now_us=10)

    assert [has(new, name) for name in ("unfetched", "fetched", "fetched later", "log")] == [True, False, False, False]
    assert [job.tasks for job in new.find_old_jobs(before_us=6)] == [1]


@pytest.mark.parametrize("end", ["deleted", "expired"])
def test_a_master_that_has_missed_an_end_brings_nothing_back(stores: Stores, end: str) -> None:
    present, away = stores
    for store in stores:
        save(store, "a", now_us=5)
    if end == "deleted":
        present.delete_job(JOB, now_us=10)
    else:
        present.mark_fetched(JOB, [ContainerId("a")])
        present.prune(before_us=6, now_us=10)

    assert follow(present, away, before_us=6) == follow(away, present, before_us=6) == []
    away.prune(before_us=6, now_us=10)
    assert not has(present, "a") and not has(away, "a")


def test_an_expiry_spares_what_a_later_drain_has_saved_again(stores: Stores) -> None:
    present, away = stores
    save(away, "a", now_us=5, may_expire=True)
    save(present, "a", now_us=8, may_expire=True)
    away.prune(before_us=6, now_us=10)

    assert follow(present, away, before_us=6) == [] and follow(away, present, before_us=6) == [""]
    assert has(present, "a") and has(away, "a")


def test_masters_that_have_missed_different_pieces_complete_each_other(stores: Stores) -> None:
    for offset_bytes, store in zip((10, 20), stores, strict=True):
        data = FileData(OperationId(""), offset_bytes, 30, bytes(10))
        store.save(AGENT, [ResultPiece(JOB, ContainerId("a"), "f", offset_bytes, data, FrameworkInfo(""))], 5, 48_000)

    assert follow(*stores) == follow(*stores[::-1]) == [""]
    assert all(has(store, "a", offset_bytes) for store in stores for offset_bytes in (10, 20))


def test_what_does_not_fit_is_refused(stores: Stores) -> None:
    old, new = stores
    save(old, "a")

    assert follow(new, old, max_bytes=5_000)[0].startswith(FULL)


def test_results_of_an_earlier_release_are_listed_and_ends_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "MAX_ENDED", 1)
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        for name in "abc":
            save(ResultStore(db), name, may_expire=True)
        db.execute("DROP TABLE changes")

        store = ResultStore(db)
        assert sorted(sandbox.container_id for sandbox in store.list_changes(0)) == ["a", "b", "c"]
        store.prune(before_us=1, now_us=2)
        assert len(store.list_changes(0)) == len(db.execute("SELECT * FROM expiring").fetchall()) == 1


def change_masters(sim: SimCluster, administrator: Administrator, member: str, adds: bool) -> None:
    administrator.wishes.append((member, adds))
    sim.until(
        lambda: (leader := sim.leading_host()) is not None and (member in leader.replica.members.names) == adds, 60
    )
    sim.run(5)


@pytest.mark.slow
@pytest.mark.parametrize("catches_up", [True, False], ids=["as it is", "planted bug"])
def test_results_outlive_all_masters_that_they_were_saved_on(catches_up: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not catches_up:
        monkeypatch.setattr(CatchUp, "begin", lambda *_: None)
    sim = cluster(
        1, masters=3, master={"results_max_age_ms": 20_000}, plan=SeededPlan(1, Chances(drop=0.02, double=0.05))
    )
    task = min(leave_results(sim), key=lambda task: task["task_id"])
    drain(sim, mark_gone=True)
    until_gone(sim)

    administrator = Administrator(sim, [])
    for old in list(sim.masters):
        change_masters(sim, administrator, sim.add_master().member, adds=True)
        sim.run(30)
        change_masters(sim, administrator, old.member, adds=False)

    assert (read(sim, task, "r00") == CONTENT) == catches_up


@pytest.mark.slow
def test_a_master_without_space_says_so_until_it_has_the_results() -> None:
    sim = cluster(1, masters=3)
    leave_results(sim)
    drain(sim, mark_gone=True)
    until_gone(sim)
    new = sim.add_master()
    change_masters(sim, Administrator(sim, []), new.member, adds=True)
    results: Any = new.host.port("results")
    assert isinstance(results, port.ResultsPort)

    for max_bytes, problem in ((1 << 20, FULL), (1 << 30, "")):
        results.retention = Retention(results.retention.max_age_us, max_bytes)
        request = OperationId(str(max_bytes))
        sim.until(lambda request=request: results._catch_up.progress_of(request).has_ended)  # type: ignore[misc]
        assert results._catch_up.progress_of(request).problem.partition(":")[0] == problem
