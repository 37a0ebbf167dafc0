"""A cluster that has users has an access table, also if an earlier release has stored it without one."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts.access import first_table, invitations
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.keys import key_id, secret_digest
from mesos_actor.protocol.messages.access import ChangeAccess, Invite, Join, RevokeKeys, SetHttpSecret
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import submit
from tests.simulation.cluster.team_scene import admit, ask, rows

TASK = {"name": "t", "command": ["sleep", "5"], "cpus": 0.1}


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


def test_a_stored_cluster_gives_each_user_a_team_and_keeps_its_jobs_going(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(invitations, "NEEDS_TABLE", None)
        earlier_release.setattr(first_table, "users_of", lambda *_: [])
        for user in ("ann", "bob"):
            assert ask(sim, "cluster", invitation(user)).ok
            join = Join(OperationId("join"), user.ljust(40, "k"), "laptop")
            assert ask(sim, f"invited:{key_id(invitation(user).public)}", join).ok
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
