"""Declared files stay until they are fetched or deleted, and `status` names the old and the lost ones."""

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.results import saver
from mesos_actor.features.results.shell import port
from mesos_actor.simulation.cluster.agents import DISK_BYTES
from mesos_actor.testing import InvariantViolation, SimCluster
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.job_cluster import rows
from tests.features.results.saved_files import read, until_gone
from tests.simulation.cluster.drain_scene import drain, fail_over

KEPT_S = 20


@pytest.fixture(autouse=True)
def in_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(port, "PRUNE_US", 5_000_000)


def with_result(place: str = "host", masters: int = 1) -> tuple[SimCluster, Any]:
    """Return a cluster with Ann's unfetched output, on its host or on the masters, and the row of the task."""
    agent = {"gc_delay_ms": KEPT_S * 1_000, "gc_interval_ms": 5_000}
    sim = team_cluster(masters, master={"results_max_age_ms": KEPT_S * 1_000}, agent=agent)
    assert type_command(sim, "submit --stdout log -- echo 42").status == 0
    sim.run(5)
    (task,) = rows(sim, "tasks")
    if place == "masters":
        drain(sim, mark_gone=True)
        until_gone(sim)
    return sim, task


def reminders(sim: SimCluster, principal: str = "ann") -> list[Any]:
    return [row for row in rows(sim, "problems", principal) if row["kind"].startswith("results-")]


def is_anywhere(sim: SimCluster, task: Any) -> bool:
    is_on_host = bool(sim.leader.cluster.agents and sim.agents[0].survivors.files)
    return is_on_host or isinstance(read(sim, task, "stdout"), bytes)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["host", "masters"])
@pytest.mark.parametrize("key", ["command", "remedy"])
def test_an_old_result_stays_until_a_command_of_status_is_run(place: str, key: str) -> None:
    sim, task = with_result(place)
    assert not reminders(sim)
    sim.run(2 * KEPT_S)
    fail_over(sim)
    sim.run(2 * KEPT_S)

    (reminder,) = reminders(sim)
    assert reminder["title"] == "Nobody has fetched the output files of job 0"
    assert not reminders(sim, "bob")
    assert type_command(sim, reminder[key].partition("mesos-actor ")[2]).status == 0
    assert [log.read_text() for log in Path().glob("log")] == (["42\n"] if key == "command" else [])

    sim.run(10)
    assert not reminders(sim)
    sim.run(KEPT_S)
    assert not is_anywhere(sim, task)


@pytest.mark.slow
def test_an_old_result_outlasts_its_first_fetch_since_others_may_be_copying_it() -> None:
    sim, _ = with_result()
    sim.run(3 * KEPT_S)
    assert type_command(sim, "wait 0").status == 0

    sim.run(KEPT_S // 2)

    assert type_command(sim, "files cat 0 stdout").text.strip() == "42"


def test_an_agent_that_lets_unfetched_results_expire_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saver.Saver, "unfetched", lambda _: {})
    sim, _ = with_result()

    with pytest.raises(InvariantViolation, match="unfetched-results-stay"):
        sim.run(2 * KEPT_S)


def test_show_says_that_unfetched_files_outlast_their_date() -> None:
    sim, _ = with_result()

    shown = type_command(sim, "show 0").text

    assert "stay until they are fetched" in shown and "kept until" not in shown


@pytest.mark.parametrize("place", ["host", "masters"])
@pytest.mark.parametrize(("user", "may"), [("ann", True), ("cluster", True), ("abe", False)])
def test_only_the_owner_and_an_operator_delete(place: str, user: str, may: bool) -> None:
    sim, task = with_result(place)

    typed = type_command(sim, "files delete 0", user)

    assert (typed.status == 0) == may
    assert is_anywhere(sim, task) != may
    assert ("deleted the files of" if may else "may not delete") in typed.text


def test_a_deletion_is_explained_to_readers_and_spares_a_job_that_runs() -> None:
    sim, _ = with_result()
    type_command(sim, "submit -- sleep 1000")
    sim.run(2)

    assert "has not ended" in type_command(sim, "files delete 1").text
    assert type_command(sim, "files delete 0").status == 0
    assert "has deleted the job's files" in type_command(sim, "logs 0").text


@pytest.mark.slow
def test_a_deletion_says_that_a_master_has_missed_it_and_reaches_that_later() -> None:
    sim, _ = with_result("masters", masters=3)
    absent = next(master for master in sim.masters if master is not sim.leading_host())
    absent.crash()

    assert "1 master did not answer" in type_command(sim, "files delete 0").text
    sim.run(120)
    absent.start()
    sim.run(3 * KEPT_S)
    assert not reminders(sim)
    assert "and of 0 on the masters" in type_command(sim, "files delete 0").text


@pytest.mark.parametrize("place", ["host", "masters"])
def test_a_deletion_is_explained_after_the_host_has_left(place: str) -> None:
    sim, _ = with_result(place)
    assert type_command(sim, "files delete 0").status == 0
    if place == "host":
        drain(sim, mark_gone=True)
        until_gone(sim)

    for line in ("logs 0", "files ls 0", "files cat 0 stdout"):
        assert "has deleted the job's files" in type_command(sim, line).text


def test_the_owner_hears_of_what_a_full_disk_has_taken() -> None:
    sim, task = with_result()
    sim.agents[0].survivors.written_bytes[task["container_id"]] = DISK_BYTES
    disk: Any = sim.agents[0].host.port("disk")
    disk.look()
    sim.until(lambda: not sim.agents[0].survivors.files)
    sim.run(1)
    sim.agents[0].crash(machine=False)
    sim.agents[0].start()
    sim.run(5)

    (reminder,) = reminders(sim)
    assert reminder["kind"] == "results-lost"
    assert reminder["command"] == "mesos-actor submit --again 0"
    assert type_command(sim, "files delete 0").status == 0
    assert not reminders(sim)
