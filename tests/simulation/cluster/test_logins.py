"""HTTP secrets, links and keys that expire, on a simulated cluster whose leader changes."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts.access import invitations, job_keys
from mesos_actor.actors.master_parts.problems import members
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.keys import LINK_VALID_MS, key_id, secret_digest
from mesos_actor.protocol.messages.access import Invite, Join, RevokeKeys, SetHttpSecret, SignIn
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.watching import Watch
from mesos_actor.protocol.ownership import BANNED
from mesos_actor.raft.rules import key_rules
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import submit
from tests.features.jobs.restoring import export, restore
from tests.simulation.cluster.team_scene import admit, ask, rows

pytestmark = pytest.mark.slow
ANN = Principal("ann")


def new_id(sim: SimCluster) -> OperationId:
    return OperationId(f"o{len(sim.world.hosts)}")


def join(sim: SimCluster, user: str, key_valid_ms: int = 0) -> str:
    """Return the id of the user's new key, or the text of the refusal."""
    admit(sim, user)
    token = new_id(sim).ljust(40, "t")
    public = new_id(sim).ljust(40, "k")
    assert ask(sim, "cluster", Invite(new_id(sim), token, user, 1, 60_000, key_valid_ms)).ok
    return ask(sim, f"invited:{key_id(token)}", Join(new_id(sim), public, "h")).text or key_id(public)


def sign_in(sim: SimCluster, user: str, secret: str, link: str = "") -> Any:
    sim.leader.led.logins.page_url = "https://m"
    return ask(sim, user, SignIn(new_id(sim), secret_digest(secret), link and secret_digest(link)))


def set_secret(sim: SimCluster, secret: str, valid_ms: int = 0, sender: str = "cluster", user: str = ANN) -> Any:
    return ask(sim, sender, SetHttpSecret(new_id(sim), secret_digest(secret), Principal(user), "http", valid_ms))


def listed(sim: SimCluster, viewer: str = "cluster") -> list[str]:
    return sorted(f"{row['kind']} {row['source']}" for row in rows(sim, viewer, "keys"))


def change_leader(sim: SimCluster) -> None:
    next(master for master in sim.masters if master.leads).host.pause(7_000_000)
    sim.run(10)


@pytest.fixture
def sim() -> SimCluster:
    made = cluster(1, masters=3, agent={"has_keys": True})
    made.run(3)
    return made


def test_one_revocation_ends_everything_and_repeats_bring_nothing_back(sim: SimCluster) -> None:
    def register() -> None:
        set_secret(sim, "secret")
        sign_in(sim, ANN, "link")
        sign_in(sim, ANN, "session", "link")
        sign_in(sim, ANN, "unused")

    join(sim, ANN)
    register()
    change_leader(sim)
    register()
    assert listed(sim) == listed(sim, ANN) == ["http made", "link made", "session made", "user joined"]
    assert [secret.kind for secret in sim.agents[0].actor.keys.http_secrets] == ["http"]
    assert listed(sim, "eve") == []
    assert ask(sim, "eve", Watch(new_id(sim), as_client=True)).master.http_secrets == ()

    assert ask(sim, "cluster", RevokeKeys(new_id(sim), ANN)).ok
    register()
    assert listed(sim) == []
    assert sim.agents[0].actor.keys.http_secrets == ()


def test_a_stolen_key_takes_the_sessions_with_it(sim: SimCluster) -> None:
    stolen = join(sim, ANN)
    join(sim, ANN)
    sign_in(sim, ANN, "link")
    assert sign_in(sim, ANN, "session", "link").ok

    ask(sim, "cluster", RevokeKeys(new_id(sim), stolen))
    assert listed(sim) == ["user joined"]


def test_a_sign_out_ends_one_session_of_its_sender_for_good(sim: SimCluster) -> None:
    def sign_out(user: str, secret: str) -> Any:
        return ask(sim, user, SignIn(new_id(sim), "", signs_out=secret_digest(secret)))

    join(sim, ANN)
    set_secret(sim, "secret")
    for browser in ("home", "library"):
        sign_in(sim, ANN, f"link of {browser}")
        sign_in(sim, ANN, browser, f"link of {browser}")

    assert sign_out("eve", "library").reason == "unauthorized"
    assert sign_out(ANN, "secret").reason == "unauthorized"
    assert sign_out(ANN, "library").ok
    change_leader(sim)
    sign_in(sim, ANN, "library", "link of library")
    assert sign_out(ANN, "library").ok

    left = {secret.digest for secret in sim.leader.cluster.keys.http_secrets}
    assert left == {secret_digest("secret"), secret_digest("home")}


def misuse_a_link(sim: SimCluster) -> None:
    join(sim, ANN)
    join(sim, "eve")
    sign_in(sim, ANN, "link")
    assert "has been used" in sign_in(sim, "eve", "stolen", "link").text
    assert sign_in(sim, ANN, "first", "link").ok
    change_leader(sim)
    assert "has been used" in sign_in(sim, ANN, "second", "link").text
    assert "has been used" in sign_in(sim, ANN, "prolonged", "first").text


def test_a_link_works_once_and_not_for_long(sim: SimCluster) -> None:
    misuse_a_link(sim)

    sign_in(sim, ANN, "late")
    sim.run(LINK_VALID_MS / 1_000)
    assert "has expired" in sign_in(sim, ANN, "third", "late").text


def test_the_invariant_finds_a_registry_that_takes_any_link(sim: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_rules, "_is_open_link", lambda *_: True)

    with pytest.raises(InvariantViolation, match="links-work-once"):
        misuse_a_link(sim)


def test_who_gets_no_secret(sim: SimCluster) -> None:
    join(sim, ANN)
    assert set_secret(sim, "own", sender=ANN).reason == "unauthorized"
    for principal in ("keyless", "job:ann", "anonymous", "agent:h/1"):
        assert sign_in(sim, principal, "link").reason == "unauthorized"
    for name in ("", "local", "anonymous", "executor:1", "../x", "a\n"):
        assert "cannot be the name" in set_secret(sim, "odd", user=name).text


def test_what_one_user_holds_is_bounded(sim: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_rules, "MAX_EXPIRING_KEYS", 1)
    join(sim, ANN, 60_000)
    assert "have not expired yet" in join(sim, ANN, 60_000)

    for number in range(key_rules.MAX_SESSIONS + 2):
        assert sign_in(sim, ANN, f"link {number}").ok
        assert set_secret(sim, f"secret {number}").ok
    assert listed(sim).count("link made") == key_rules.MAX_SESSIONS
    assert listed(sim).count("http made") == 1


def test_a_key_expires_under_the_next_leader_with_its_sessions_but_not_its_jobs(sim: SimCluster) -> None:
    join(sim, ANN, 20_000)
    set_secret(sim, "secret", 18_000)
    sign_in(sim, ANN, "link")
    sign_in(sim, ANN, "session", "link")
    submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "99"], "credential": True}]}, ANN)
    sim.run(2)
    change_leader(sim)
    assert listed(sim) == ["http made", "session made", "user job", "user joined"]

    sim.run(12)
    assert listed(sim) == ["user expired", "user job"]
    assert not any(ANN in master.replica.machine.state.principals.values() for master in sim.masters)

    join(sim, ANN, 20_000)
    assert listed(sim) == ["user job", "user joined"]


def test_a_revoked_key_of_a_file_stays_out_under_the_next_leader(sim: SimCluster) -> None:
    public = "f" * 40
    for master in sim.masters:
        master.actor.process = replace(
            master.actor.process, key_files=lambda: KeyFiles(authorized={public.encode(): ANN})
        )
    change_leader(sim)
    assert sign_in(sim, ANN, "link").ok

    assert ask(sim, "cluster", RevokeKeys(new_id(sim), key_id(public))).ok
    change_leader(sim)
    assert listed(sim) == []
    assert sim.leader.cluster.keys.for_agents.clients == ((public, BANNED),)
    assert "in use" in ask(sim, "cluster", Invite(new_id(sim), public, "eve", 1, 60_000)).text


def test_operators_hear_of_a_credential_that_outlasts_its_owners_key(
    sim: SimCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def commands(viewer: str = "cluster") -> list[str]:
        (status,) = rows(sim, viewer, "status")
        return [problem["command"] for problem in status["problems"] if problem["kind"] == "users-expired"]

    monkeypatch.setattr(members, "RENEWAL_GRACE_US", 10_000_000, raising=False)
    join(sim, "idle", 5_000)
    join(sim, ANN, 5_000)
    submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "99"], "credential": True}]}, ANN)
    sim.run(7)
    assert commands() == []

    sim.run(10)
    assert commands() == ["mesos-actor team remove ann"]
    assert commands("eve") == []

    join(sim, ANN, 60_000)
    assert commands() == []


def test_the_sessions_of_the_clusters_key_end_with_its_retirement(sim: SimCluster) -> None:
    join(sim, ANN)
    sign_in(sim, ANN, "hers")
    sign_in(sim, "cluster", "link")
    sign_in(sim, "cluster", "session", "link")
    sim.cluster_keys.insert(0, b"the new key")
    sign_in(sim, "cluster", "during the rotation")
    assert listed(sim) == ["link made", "link made", "session made", "user joined"]

    sim.cluster_keys.pop()
    change_leader(sim)
    assert listed(sim) == listed(sim, ANN) == ["link made", "user joined"]


@pytest.mark.parametrize("ended", ["user", "her key", "credential", "expiry"])
def test_a_credential_that_has_ended_never_works_again(
    sim: SimCluster, monkeypatch: pytest.MonkeyPatch, ended: str
) -> None:
    def credentials() -> list[str]:
        return [public for public, user in sim.leader.cluster.keys.for_agents.clients if user == "job:ann/*"]

    monkeypatch.setattr(job_keys, "EXPIRY_GRACE_US", 2_000_000)
    her_key = join(sim, ANN, 5_000 if ended == "expiry" else 0)
    group = {"name": "t", "command": ["sleep", "4"], "instances": 50, "max_running": 1, "credential": True}
    job = submit(sim, "batch", {"name": "b", "task": [group]}, ANN)
    sim.run(2)
    (copied,) = credentials()

    names = {"user": ANN, "her key": her_key, "credential": key_id(copied)}
    if ended in names:
        assert ask(sim, "cluster", RevokeKeys(new_id(sim), names[ended])).ok
    sim.run(8)
    assert copied not in credentials()

    change_leader(sim)
    join(sim, ANN)
    sim.run(10)
    (renewed,) = credentials()
    assert renewed != copied

    assert ask(sim, "cluster", Teardown(job, operation_id=new_id(sim))).ok
    sim.run(5)
    assert not any(key.framework_id for key in sim.leader.cluster.keys.keys.values())


def test_a_restore_ends_links_and_sessions() -> None:
    sim = cluster(1, agent={"has_keys": True})
    sim.run(3)
    join(sim, ANN)
    set_secret(sim, "secret")
    sign_in(sim, ANN, "link")
    sign_in(sim, ANN, "session", "link")
    sign_in(sim, ANN, "unused")

    restore(sim, export(sim), then_s=5)

    assert listed(sim) == ["http made", "user joined"]


def test_in_a_large_cluster_a_jobs_key_goes_at_once_only_to_the_jobs_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(invitations, "JOB_KEY_PUSHED_BYTES", 0)
    sim = cluster(5, agent={"has_keys": True}, master={"ping_interval_ms": 100_000})
    sim.run(3)
    join(sim, ANN)
    submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "999"], "credential": True}]}, ANN)

    def count_informed_hosts() -> int:
        state = sim.leader.cluster
        return sum(agent.keys_digest == state.keys.for_agents.digest for agent in state.agents.values())

    sim.run(2)
    assert count_informed_hosts() == 1
    sim.run(110)
    assert count_informed_hosts() == 5

    assert ask(sim, "cluster", RevokeKeys(new_id(sim), ANN)).ok
    assert count_informed_hosts() == 5
