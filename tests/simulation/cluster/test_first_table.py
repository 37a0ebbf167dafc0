"""A cluster that has users has an access table, also if an earlier release has stored it without one."""

import json
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts.access import first_table, invitations
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.protocol import instructions, releases
from mesos_actor.protocol.ids import OperationId, Principal, Role
from mesos_actor.protocol.keys import key_id, secret_digest
from mesos_actor.protocol.messages.access import (
    ChangeAccess,
    Invite,
    Join,
    PutSecret,
    RevokeKeys,
    SecretValue,
    SetHttpSecret,
)
from mesos_actor.protocol.messages.clients import FinishUpgrade, Instruct
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.releases import Release
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import cancel, outcome, submit
from tests.simulation.cluster.team_scene import RESOURCES, admit, ask, rows

TASK = {"name": "t", "command": ["sleep", "5"], "cpus": 0.1}
SERVICE = {"command": ["sleep", "900"], "cpus": 0.1, "volume": {"name": "data", "size": 8}}


def invitation(user: str) -> Invite:
    return Invite(OperationId(f"invite {user}"), user.ljust(40, "t"), user, 1, 60_000)


def restart_master(sim: SimCluster) -> None:
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(30)


def test_no_request_leaves_a_user_without_a_table() -> None:
    sim = cluster(agents=0)
    switch_off = ChangeAccess(OperationId("off"), enforced=False)
    assert "needs a team" in ask(sim, "cluster", invitation("ann")).text

    admit(sim, "ann")
    assert ask(sim, "cluster", invitation("ann")).ok
    assert "must stay on" in ask(sim, "cluster", switch_off).text

    assert ask(sim, "cluster", RevokeKeys(OperationId("revoke"), "ann")).ok
    assert ask(sim, "cluster", switch_off).ok


def test_a_key_in_a_file_turns_the_table_on() -> None:
    sim = cluster(agents=0, masters=3)
    sim.run(5)
    files = KeyFiles(authorized={b"k" * 40: Principal("nina")})
    for master in sim.masters:
        master.actor.process = replace(master.actor.process, key_files=lambda: files)
    next(master for master in sim.masters if master.leads).host.pause(7_000_000)
    sim.run(15)

    assert sim.leader.cluster.access.users_of("nina") == ("mesos-team-nina",)


@contextmanager
def users_without_table(sim: SimCluster, monkeypatch: pytest.MonkeyPatch) -> Generator[None]:
    """Let ann and bob join and work as under 0.7."""
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(invitations, "NEEDS_TABLE", None)
        earlier_release.setattr(first_table, "users_of", lambda *_: [])
        for user in ("ann", "bob"):
            assert ask(sim, "cluster", invitation(user)).ok
            join = Join(OperationId("join"), user.ljust(40, "k"), "laptop")
            assert ask(sim, f"invited:{key_id(invitation(user).public)}", join).ok
        yield


def record_launches(sim: SimCluster) -> list[tuple[str, LaunchContainer]]:
    launches: list[tuple[str, LaunchContainer]] = []
    sim.world.listen(LaunchContainer, lambda host, launch: launches.append((host, launch)))
    return launches


def root_problem(sim: SimCluster) -> Any:
    return next((row for row in rows(sim, "cluster", "problems") if row["kind"] == "users-run-as-root"), None)


def test_the_users_of_an_old_registry_go_on_working_until_the_upgrade_is_finished(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(releases, "THIS", Release(0, 7))
        sim = cluster(agents=0)
        with users_without_table(sim, monkeypatch):
            sim.run(3)
    sim.add_agent()
    restart_master(sim)

    assert outcome(sim, submit(sim, "batch", {"name": "during", "task": [TASK]}, "ann")).startswith("finished")
    assert root_problem(sim)["command"] == "mesos-actor finish-upgrade"

    assert ask(sim, "cluster", FinishUpgrade(OperationId("finish"), str(releases.THIS))).ok
    sim.run(1)
    assert sim.leader.cluster.access.users_of("ann") == ("mesos-team-ann",)


def test_users_keep_their_secrets_and_volumes_and_get_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1, resources=RESOURCES)
    with users_without_table(sim, monkeypatch):
        for user, role, name in (("ann", "*", "pw"), ("ann", "prod", "token"), ("cluster", "bob", "private")):
            put = PutSecret(OperationId(name), Role(role), SecretValue(name, f"the value of {name}".encode()))
            assert ask(sim, user, put).ok
        for user, name in (("ann", "db"), ("cluster", "wiki")):
            service = submit(sim, "service", {**SERVICE, "name": name, "role": name}, user)
            sim.run(10)
            cancel(sim, service)
            sim.run(10)
    sim.until(lambda: not sim.leader.cluster.frameworks)
    with monkeypatch.context() as unfinished:  # the hosts report their volumes before an operator finishes
        unfinished.setattr(first_table, "users_of", lambda *_: [])
        restart_master(sim)
    sim.leader.cluster.finished_release = "0.7"
    assert ask(sim, "cluster", FinishUpgrade(OperationId("finish"), str(releases.THIS))).ok
    sim.run(1)

    access = sim.leader.cluster.access
    assert access.grant("ann").roles == ("ann", "db", "prod")
    assert access.default_role("ann", "db") == "db"
    assert not any(access.may_use_role("bob", role) for role in ("bob", "db", "prod", "wiki"))

    store = sim.leader.cluster.secrets
    found: dict[str, SecretValue] = {}
    assert store.resolve("ann", ["pw"], found) is None and found["pw"].data == b"the value of pw"
    assert "that of the role '*' serves only" in str(store.resolve(access.default_role("bob"), ["pw"], {}))

    def volumes_after_applying(name: str, volume: str = "data") -> list[str]:
        role = access.default_role("bob")
        table = {**SERVICE["volume"], "name": volume}
        service = submit(sim, "service", {**SERVICE, "name": name, "role": role, "volume": table}, "bob")
        sim.run(10)
        shown = ask(sim, "bob", Instruct(OperationId(f"show-{name}-{volume}"), service, instructions.SHOW))
        waits.append(json.loads(shown.data)["copies"][0]["waits_for"])
        cancel(sim, service)
        sim.run(10)
        (agent,) = sim.leader.cluster.agents.values()
        return sorted(entry.volume_id for entry in agent.total.volumes() if entry.role == role)

    waits = []
    assert volumes_after_applying("wiki") == []
    assert "its volume data is in the role 'wiki', which you may not use" in waits[0]
    assert volumes_after_applying("wiki", "new") == ["wiki.new.0"]
    assert volumes_after_applying("db") == ["db.data.0", "wiki.new.0"]  # another team's volume is no concern of bob's


def test_a_stored_cluster_gives_each_user_a_team_and_keeps_its_jobs_going(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1)
    with users_without_table(sim, monkeypatch):
        scraper = SetHttpSecret(OperationId("secret"), secret_digest("s"), Principal("prometheus"), "http", 0)
        assert ask(sim, "cluster", scraper).ok
        stored = submit(sim, "batch", {"name": "old", "task": [TASK | {"instances": 50, "max_running": 1}]}, "ann")
        sim.run(3)
    assert not sim.leader.cluster.access.enforced

    restart_master(sim)
    launches: list[LaunchContainer] = []
    sim.world.listen(LaunchContainer, lambda _host, launch: launches.append(launch))
    new = {user: submit(sim, "batch", {"name": f"of-{user}", "task": [TASK]}, user) for user in ("ann", "bob")}
    sim.run(20)

    users = {launch.framework_id: launch.command.user for launch in launches}
    assert users == {stored: "", new["ann"]: "mesos-team-ann", new["bob"]: "mesos-team-bob"}
    assert [row["name"] for row in rows(sim, "bob", "frameworks")] == ["of-bob"]
    assert len(rows(sim, "prometheus", "frameworks")) == 3

    problem = root_problem(sim)
    assert "The rule ann allows" in problem["remedy"] and "old (job 0)" in problem["remedy"]
    assert problem["command"] == "mesos-actor access set ann --users mesos-team-ann --force"
