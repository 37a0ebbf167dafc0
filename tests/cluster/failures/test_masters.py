"""Three real masters: killed, stopped, wiped, damaged, restarted one by one; nothing is forgotten."""

import asyncio
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from mesos_actor.protocol.ids import Role, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import KillByOperator, SetRoleWeight
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.raft.membership import removal_text
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.credentials import credentials
from mesos_actor.runtime.local_processes import LocalProcess
from tests.cluster.failures.small_disks import fill_up, small_disk
from tests.cluster.real_cluster import LIMIT_S, gate, is_alive, until
from tests.cluster.real_masters import Masters, flip
from tests.patience import UNTIL_REFUSED

__all__ = ["small_disk"]


@pytest.fixture
def bare_masters(tmp_path: Path, cluster_keys: Path) -> Iterator[Masters]:
    """Three masters, none of them started."""
    made = Masters(tmp_path / "masters", cluster_keys)
    yield made
    made.close()


@pytest.fixture
def masters(bare_masters: Masters) -> Masters:
    """Three masters, one of which leads."""
    bare_masters.form()
    return bare_masters


def pid_in(path: Path) -> int:
    """What a task has written of itself."""
    until(lambda: path.exists() and path.read_text().endswith("\n"), f"{path.name} is written")
    return int(path.read_text())


# -- one of them goes -------------------------------------------------------------------------------------------------


def test_the_leader_is_killed_while_tasks_run(masters: Masters, tmp_path: Path) -> None:
    masters.start_agent("h1")
    masters.start_agent("h2")
    leader = masters.until_leader()
    masters.set_weight("ads", 2_500)
    scheduler, away = masters.own_batch({"name": "away", "task": [{"name": "a", "shell": "exec sleep 86409"}]})
    scheduler.kill()
    until(lambda: masters.framework(away)["state"] == "disconnected", "the framework is missed")
    deadline_us = masters.framework(away)["deadline_us"]
    line = f"echo $$ > {tmp_path}/pid; {gate(tmp_path / 'go')}; exit 0"
    long = masters.batch("long", shell=line, group="long")
    meanwhile = masters.batch("meanwhile", shell=f"{gate(tmp_path / 'now')}; touch {tmp_path}/gone; exit 4", group="m")
    pid = pid_in(tmp_path / "pid")
    masters.until_task("m.0", "RUNNING")
    agents = masters.active_agents()
    (before,) = masters.rows("status")

    masters.kill(leader)
    (tmp_path / "now").touch()
    until((tmp_path / "gone").exists, "a task ends meanwhile")
    other = masters.until_leader(leader)

    assert other != leader
    until(lambda: masters.active_agents() == agents, "the agents are with the new leader")
    assert masters.weights()["ads"] == 2_500
    assert masters.framework(away)["deadline_us"] == deadline_us > 0
    (after,) = masters.rows("status")
    assert after["cluster_id"] == before["cluster_id"]
    assert after["term"] > before["term"]
    until(lambda: masters.framework(meanwhile).get("state") in ("active", "removed"), "its framework is back")
    words = "failed: m.0: Command exited with status 4"
    assert masters.cli("wait", meanwhile).out == f"{meanwhile} {words}\n"
    assert is_alive(pid) and masters.pids_with("sleep 86409")
    masters.start_one(leader)
    assert masters.state(leader) == "follower"
    (tmp_path / "go").touch()
    assert masters.cli("wait", long).status == 0
    assert masters.cli("run", "--", "echo", "new work").out == "new work\n"


@pytest.mark.thorough
def test_a_follower_is_killed_and_nobody_notices(masters: Masters) -> None:
    masters.start_agent()
    leader = masters.until_leader()
    follower = masters.followers()[0]
    (before,) = masters.rows("status")
    registrations = masters.registrations("h1")

    masters.kill(follower)
    masters.set_weight("ads", 1_234)
    done = masters.cli("run", "--", "echo", "on")

    # on which agent it ran
    assert done.status == 0, done
    assert done.out == "on\n", done
    assert len(done.err.splitlines()) == 1, done
    (after,) = masters.rows("status")
    assert masters.leader() == leader
    assert after["term"] == before["term"]
    assert masters.registrations("h1") == registrations
    masters.start_one(follower)
    assert masters.weights(of=follower) == {"ads": 1_234}


@pytest.mark.thorough
def test_a_leader_that_was_stopped_steps_down_and_its_requests_count_no_more(masters: Masters, tmp_path: Path) -> None:
    masters.start_agent()
    batch = masters.batch("on", shell=f"echo $$ > {tmp_path}/pid; {gate(tmp_path / 'go')}")
    pid = pid_in(tmp_path / "pid")
    masters.until_task("t.0", "RUNNING")
    masters.set_weight("ads", 1_000)
    old = masters.until_leader()
    addresses, keys = credentials(masters.names[old - 1], str(masters.key_dir), False)

    async def ask_the_stopped_one() -> list[Message | None]:
        """Requests that wait in its sockets until it goes on, when it still believes to lead."""
        async with Client(addresses, keys) as connected:
            await connected.query("status")
            masters.stop(old)
            requests = SetRoleWeight(new_id(), Role("ads"), 6_666), KillByOperator(new_id(), TaskId("t.0"))
            answers = [
                asyncio.create_task(connected.ask(addresses[0], request, request.operation_id, LIMIT_S))
                for request in requests
            ]
            await asyncio.to_thread(masters.until_leader, old)
            await asyncio.to_thread(masters.set_weight, "ads", 2_000)
            await asyncio.to_thread(until, masters.active_agents, "the agent has found the new leader")
            masters.go_on(old)
            return list(await asyncio.gather(*answers))

    weight, _ = asyncio.run(ask_the_stopped_one())

    assert not (isinstance(weight, OperationResult) and weight.ok), weight
    until(lambda: masters.state(old) == "follower", "the old leader follows")
    masters.until_caught_up(old)
    assert masters.weights() == masters.weights(of=old) == {"ads": 2_000}
    assert masters.leader() != old
    masters.until_task("t.0", "RUNNING")
    assert is_alive(pid)
    (tmp_path / "go").touch()
    assert masters.cli("wait", batch).status == 0


# -- all of them ------------------------------------------------------------------------------------------------------


@pytest.mark.thorough
def test_all_are_killed_and_everything_is_there_again(masters: Masters, tmp_path: Path) -> None:
    masters.start_agent()
    batch = masters.batch("long", shell=f"{gate(tmp_path / 'go')}; exit 0")
    masters.until_task("t.0", "RUNNING")
    for number in range(20):
        masters.set_weight(f"r{number}", 1_000 + number)
    agents = masters.active_agents()
    (before,) = masters.rows("status")

    for n in masters.numbers:
        masters.kill(n)
    for n in masters.numbers:
        masters.spawn_one(n)
    masters.until_leader()

    assert masters.rows("status")[0]["cluster_id"] == before["cluster_id"]
    assert masters.weights() == {f"r{number}": 1_000 + number for number in range(20)}
    until(lambda: masters.active_agents() == agents, "the agent is back")
    until(lambda: masters.framework(batch).get("state") == "active", "the framework is back")
    masters.until_task("t.0", "RUNNING")
    (tmp_path / "go").touch()
    assert masters.cli("wait", batch).status == 0


@pytest.mark.thorough
def test_a_rolling_restart_while_tasks_are_launched(masters: Masters, tmp_path: Path) -> None:
    masters.start_agent()
    instances = 400
    held = f"until [ $MESOS_ACTOR_INDEX -lt 300 -o -e {tmp_path}/restarted ]; do sleep 0.1; done"  # on a slow host
    line = f"echo $MESOS_ACTOR_INDEX >> {tmp_path}/ran; sleep 0.1; {held}"
    run = masters.spawn_cli("run", "--cpus", "0.2", "--mem", "1", "--instances", str(instances), "--shell", "--", line)
    until(lambda: (tmp_path / "ran").exists(), "some have run")
    during = []
    for n in masters.numbers:
        masters.processes[n].signal(signal.SIGTERM)
        assert masters.processes[n].ended().status == 0
        masters.start_one(n)
        during.append(run.is_alive())
        (tmp_path / "restarted").touch()
    ended = run.ended(60)

    assert ended.status == 0, ended
    assert sorted(int(n) for n in (tmp_path / "ran").read_text().split()) == list(range(instances))
    assert during[0], "the tasks were too few to be disturbed"


@pytest.mark.thorough
def test_a_cluster_begins_only_when_all_its_masters_were_initialized(bare_masters: Masters) -> None:
    masters = bare_masters
    for n in (1, 2):
        masters.spawn_one(n, "--initialize")
    until(lambda: masters.state(1) == masters.state(2) == "founding", "two wait")
    shown = masters.cli("masters")

    assert shown.status == 69, shown
    assert f"waits for {masters.names[2]}" in shown.err
    assert "no master leads now" in shown.err
    assert "a master answers but does not lead" in masters.cli("status", *UNTIL_REFUSED).err
    masters.spawn_one(3, "--initialize")
    assert masters.until_leader()


# -- disks ------------------------------------------------------------------------------------------------------------


@pytest.mark.thorough
def test_a_wiped_master_joins_when_told_so_and_its_old_disk_is_refused(masters: Masters) -> None:
    masters.set_weight("ads", 1_111)
    leader = masters.until_leader()
    wiped, other = masters.followers()
    masters.until_caught_up(wiped)
    masters.kill(wiped)
    lost = masters.directory / "lost"
    shutil.move(masters.work_dirs[wiped], lost)

    status, said = masters.refused(wiped)
    assert status == 2, said
    assert "initialize: there is no registry in this work directory" in said and "--replace" in said
    status, said = masters.refused(wiped, "--initialize")
    assert status == 1, said
    assert "is a master of the existing cluster" in said and "--replace" in said
    shutil.rmtree(masters.work_dirs[wiped])
    masters.start_one(wiped, "--replace")
    assert masters.weights(of=wiped) == {"ads": 1_111}
    # Its vote counts: with one of the others it is a majority.
    masters.kill(leader)
    masters.until_leader(leader)
    masters.set_weight("ads", 2_222)
    masters.start_one(leader)

    masters.kill(wiped)
    masters.work_dirs[wiped] = lost
    status, said = masters.refused(wiped)
    assert status == 1, said
    assert f"speaks for master {masters.names[wiped - 1]} now" in said and "was replaced" in said
    assert masters.weights(of=other) == {"ads": 2_222}


def refused_after(masters: Masters, n: int, damage: Callable[[Path], Path]) -> None:
    """Kill master `n`, damage its disk: it must say which file and end; the others go on. Then all is repaired."""
    masters.kill(n)
    whole = masters.directory / "whole"
    shutil.copytree(masters.registry(n), whole)
    path = damage(masters.registry(n))
    status, said = masters.refused(n)

    assert status == 1, said
    assert path.name in said, said
    masters.set_weight("ads", 3_000)
    shutil.rmtree(masters.registry(n))
    shutil.move(whole, masters.registry(n))
    masters.start_one(n)


@pytest.mark.thorough
def test_a_flipped_byte_is_told_and_the_others_go_on(masters: Masters) -> None:
    for number in range(50):
        masters.set_weight("ads", 1_000 + number)
    follower = masters.followers()[0]
    masters.until_caught_up(follower)

    def in_the_log(registry: Path) -> Path:
        (path,) = registry.glob("log-*")
        flip(path, path.stat().st_size // 2)
        return path

    def in_its_head(registry: Path) -> Path:
        (path,) = registry.glob("log-*")
        flip(path, 20)
        return path

    def in_the_identity(registry: Path) -> Path:
        path = registry / "identity"
        flip(path, path.stat().st_size // 2)
        return path

    for damage in (in_the_log, in_its_head, in_the_identity):
        refused_after(masters, follower, damage)
    assert masters.weights(of=follower) == {"ads": 3_000}


@pytest.mark.thorough
def test_export_import_and_a_flipped_byte_in_the_snapshot(masters: Masters) -> None:
    masters.start_agent()
    masters.set_weight("ads", 1_717)
    (before,) = masters.rows("status")
    agents = masters.active_agents()
    saved = str(masters.directory / "saved.json")
    exported = masters.cli("registry", "export", saved)
    assert exported.status == 0, exported
    for n in masters.numbers:
        masters.kill(n)
    offline = masters.cli("registry", "export", "--work-dir", str(masters.work_dirs[1]))
    assert offline.status == 0 and "warning: this is what one disk has" in offline.err, offline
    for n in masters.numbers:
        masters.work_dirs[n] = masters.directory / f"imported-{n}"
        options = ("--work-dir", str(masters.work_dirs[n]), "--port", masters.names[n - 1].rpartition(":")[2])
        masters.ok("registry", "import", saved, *options)
        masters.spawn_one(n)
    masters.until_leader()

    assert masters.rows("status")[0]["cluster_id"] == before["cluster_id"]
    assert masters.weights() == {"ads": 1_717}
    until(lambda: masters.active_agents() == agents, "the agent is with the restored cluster")
    assert masters.cli("run", "--", "echo", "restored").out == "restored\n"

    def in_the_snapshot(registry: Path) -> Path:
        (path,) = registry.glob("snapshot-*")
        flip(path, path.stat().st_size // 2)
        return path

    follower = masters.followers()[0]
    masters.until_caught_up(follower)
    refused_after(masters, follower, in_the_snapshot)


@pytest.mark.thorough
def test_a_leader_with_a_full_disk_hands_over_and_stays(bare_masters: Masters, small_disk: Path) -> None:
    masters = bare_masters
    masters.work_dirs[1] = small_disk
    masters.form()
    masters.start_agent()
    if masters.until_leader() != 1:
        assert masters.ok("masters", "transfer", masters.names[0]) == f"{masters.names[0]} leads\n"
    fill = small_disk / "fill"
    fill_up(fill)
    until(lambda: masters.until_leader() != 1, "another master leads")

    last = 1_019
    for number in range(1_000, last + 1):
        masters.set_weight("ads", number)
    assert masters.weights() == {"ads": last}
    assert masters.cli("run", "--", "echo", "on").out == "on\n"
    assert masters.processes[1].is_alive()
    fill.unlink()
    until(lambda: masters.weights(of=1) == {"ads": last}, "the one with space again has caught up")


# -- started wrongly --------------------------------------------------------------------------------------------------


@pytest.mark.thorough
def test_a_master_with_the_keys_of_another_cluster_takes_no_part(masters: Masters) -> None:
    follower = masters.followers()[0]
    masters.until_caught_up(follower)
    masters.kill(follower)
    other = masters.directory / "other-keys"
    masters.ok("init", "--key-dir", str(other))
    log = masters.directory / f"master-{follower}.err"
    before = len(log.read_text())
    stranger = masters.spawn_one(follower, "--key-dir", str(other))

    until(lambda: not stranger.is_alive(), "it ends")
    assert "start it with the cluster's own --key-dir" in log.read_text()[before:]
    masters.set_weight("ads", 4_000)
    assert masters.leader(follower)
    masters.start_one(follower)
    assert masters.weights(of=follower) == {"ads": 4_000}


@pytest.mark.thorough
def test_lists_and_directories_that_do_not_fit(bare_masters: Masters) -> None:
    """No cluster is needed to see these."""
    masters = bare_masters
    first: LocalProcess = masters.spawn_one(1, "--initialize")
    until(lambda: masters.state(1) == "founding", "it waits for the others")
    work_dir = str(masters.work_dirs[1])
    port = masters.names[1].rpartition(":")[2]
    second = masters.spawn_cli("start", "--as", "master", "--port", port, "--work-dir", work_dir).ended()
    assert second.status == 1, second
    assert f"in use by process {first.pid}" in second.err
    masters.kill(1)

    status, said = masters.refused(1, "--initialize")
    assert status == 2, said
    assert "is in this work directory already; leave out --initialize" in said
    changed = f"{masters.names[0]},{masters.names[1]},127.0.0.1:9"
    status, said = masters.refused(1, "--masters", changed)
    assert status == 2, said
    assert "start it with the address and the list that it was made with" in said


# -- the commands -----------------------------------------------------------------------------------------------------


@pytest.mark.thorough
def test_masters_are_shown_and_the_lead_is_given_away(masters: Masters) -> None:
    leader = masters.until_leader()
    follower = masters.followers()[0]
    rows = masters.json("masters")
    assert [(row["master"], row["leads"]) for row in rows] == [
        (name, n == leader) for n, name in enumerate(masters.names, 1)
    ]
    assert all(row["state"] in ("leader", "follower") and row["log_bytes"] > 0 for row in rows)

    refused = masters.cli("masters", "transfer", "127.0.0.1:9")
    assert refused.status != 0 and len(refused.err.splitlines()) == 1, refused
    wanted = masters.names[follower - 1]
    assert masters.ok("masters", "transfer", wanted) == f"{wanted} leads\n"
    assert masters.leader() == follower
    masters.kill(leader)
    by_master = {row["master"]: row for row in masters.json("masters")}
    assert by_master[masters.names[leader - 1]]["state"] == "no answer"
    assert by_master[wanted]["leads"]


# -- other masters ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_space", [True, False])
def test_a_master_leaves_only_when_its_results_are_copied(tmp_path: Path, cluster_keys: Path, has_space: bool) -> None:
    masters = Masters(tmp_path / "masters", Path(shutil.copytree(cluster_keys, tmp_path / "keys")), count=2)
    old, new = masters.names
    masters.masters = old
    try:
        masters.spawn_one(1, "--initialize")
        config = masters.write_file("new.toml", f"[master]\nresults_max_bytes = {1 << (30 if has_space else 20)}\n")
        masters.spawn_one(2, "--join", "--config", config)
        masters.start_agent("h1")
        masters.ok("submit", "--name", "job", "--shell", "--", "seq 400000 > numbers")
        masters.ok("wait", "job")
        masters.ok("drain", "h1", "--mark-gone", "--watch", "--timeout", "60")
        until(lambda: masters.state(2) == "joining", "the new master waits")

        assert ("has not copied" in masters.cli("masters", "add", new).err) != has_space
        removal = masters.cli("masters", "remove", old)

        assert (removal.status == 0) == has_space
        assert ("results_max_bytes" in removal.err) != has_space
        masters.masters = new if has_space else old
        assert masters.ok("files", "cat", "job", "numbers").split() == list(map(str, range(1, 400_001)))
    finally:
        masters.close()


def test_the_only_master_is_replaced_and_its_old_address_still_leads_there(tmp_path: Path, cluster_keys: Path) -> None:
    masters = Masters(tmp_path / "masters", Path(shutil.copytree(cluster_keys, tmp_path / "keys")), count=2)
    old, new = masters.names
    masters.masters = old
    try:
        founder = masters.spawn_one(1, "--initialize")
        masters.spawn_one(2, "--join")
        agent = masters.start_agent("h1")
        agents = masters.active_agents()
        until(lambda: masters.state(2) == "joining", "the new master waits")

        assert masters.cli("masters", "add", new).out == f"{new} was added\n"
        assert masters.cli("masters", "remove", old).out == f"{old} was removed\n"

        assert founder.ended().status == 0
        assert masters.refused(1) == (2, f"mesos-actor: work_dir: {removal_text(old)}\n")
        stored = list(masters.directory.glob("**/agent/masters"))
        until(lambda: [path.read_text() for path in stored] == [f"{new}\n"], "the agent has stored the list")
        agent.kill()
        masters.kill(2)
        masters.start_one(2)
        masters.start_agent("h1")
        assert masters.active_agents() == agents
        listed = masters.cli("masters").out
        assert new in listed and old not in listed
    finally:
        masters.close()
