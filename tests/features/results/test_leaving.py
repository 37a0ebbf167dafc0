"""Hosts leave a simulated cluster: their results stay, and nothing else does."""

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.history.shell.port import Retention
from mesos_actor.features.results import leftovers, saver
from mesos_actor.features.results.shell import port
from mesos_actor.features.results.upload import LOG_END_BYTES
from mesos_actor.protocol.ids import OperationId, Principal, Role
from mesos_actor.protocol.keys import key_id, principal_of
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess, Invite, Join
from mesos_actor.protocol.messages.agents import Vacate, Vacated
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.containers import NOT_SAVED
from mesos_actor.protocol.messages.results import ResultsSaved, SaveResults
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, InvariantViolation, SimCluster, cluster
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.job_cluster import ask, data_of, outcome, rows, submit
from tests.features.results.saved_files import CONTENT, ID, batch, leave_results, read, until_gone
from tests.simulation.cluster.drain_scene import drain, fail_over, load, uncordon

NO_SUCH_RESULT = "the task has left no such result (unchanged inputs and /tmp are not saved)"


def request(sim: SimCluster, message: Message) -> None:
    data_of(ask(sim, message, "cluster"))


def problems(sim: SimCluster) -> dict[str, Any]:
    return {row["kind"]: row for row in rows(sim, "problems", "cluster")}


@pytest.mark.parametrize("fault", ["agent restarts", "leader dies meanwhile", "a master misses it, and a holder dies"])
def test_all_that_a_batch_has_left_outlives_its_host(fault: str) -> None:
    sim = cluster(1, masters=3)
    first, second = leave_results(sim)
    leader = sim.leading_host()
    assert leader is not None
    follower = next(master for master in sim.masters if master is not leader)
    if fault.startswith("a master"):
        follower.crash()

    drain(sim, mark_gone=True)
    sim.until(lambda: leader.results.connection.total_changes > 0)
    if fault == "agent restarts":
        sim.agents[0].crash()
        sim.agents[0].start()
    elif fault == "leader dies meanwhile":
        leader.crash()
    until_gone(sim)
    if fault.startswith("a master"):
        follower.start()
        sim.run(2)
        leader.crash()

    assert read(sim, first, "r00") == read(sim, second, "./r01") == CONTENT
    assert read(sim, first, "stdout") == read(sim, first, "r01") == CONTENT
    assert read(sim, first, "stderr") == b""
    assert read(sim, first, "never-made") == read(sim, first, "r00/below") == NO_SUCH_RESULT


def test_leftovers_without_space_hold_the_host_and_leave_the_space_to_declared_files() -> None:
    sim = cluster(1, master={"results_max_bytes": 3 << 20})
    first, second = leave_results(sim)
    drain(sim, mark_gone=True)
    sim.run(5)

    assert "2 of the tasks of job 0" in problems(sim)["removal-held"]["text"]
    assert "1.3 MiB are needed, and 5" in problems(sim)["removal-held"]["text"]
    assert read(sim, first, "r00") == read(sim, second, "r01") == CONTENT
    assert read(sim, first, "stdout") == CONTENT[: CONTENT.rindex(b"\n", 0, 64 << 10) + 1] + CONTENT[-LOG_END_BYTES:]
    assert read(sim, first, "r01") == NOT_SAVED

    port_of_results: Any = sim.masters[0].host.port("results")
    port_of_results.retention = Retention(port_of_results.retention.max_age_us, 1 << 30)
    until_gone(sim)
    assert read(sim, first, "stdout") == read(sim, first, "r01") == CONTENT


def test_a_drain_that_saves_only_declared_files_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saver.Saver, "_due_leftovers", lambda _: iter(()))
    sim = cluster(1)
    leave_results(sim)
    drain(sim, mark_gone=True)

    with pytest.raises(InvariantViolation, match="results-outlive-hosts"):
        until_gone(sim)


def test_a_host_with_more_leftovers_than_it_remembers_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leftovers, "MAX_LEFTOVERS", 1)
    sim = cluster(1)
    leave_results(sim)
    sim.agents[0].crash(machine=False)
    sim.agents[0].start()
    drain(sim, mark_gone=True)
    sim.run(10)

    assert "the oldest tasks of job 0" in problems(sim)["removal-held"]["text"]


def test_a_permanent_host_that_dies_before_it_has_saved_is_not_removed() -> None:
    sim = cluster(1)
    first, _ = leave_results(sim)
    drain(sim, mark_gone=True)
    sim.agents[0].crash(machine=False)
    sim.run(40)
    assert problems(sim)["removal-held"]["command"].endswith("--lose results")

    sim.agents[0].start()
    sim.until(lambda: bool(sim.leader.cluster.agents), 120)
    until_gone(sim)
    assert read(sim, first, "r00") == CONTENT


@pytest.mark.parametrize("kind", [Vacate, Vacated, SaveResults, ResultsSaved])
def test_a_host_saves_and_leaves_although_messages_are_lost(monkeypatch: pytest.MonkeyPatch, kind: type) -> None:
    sim = cluster(1)
    first, _ = leave_results(sim)
    receiver: Any = type(sim.leader if kind in (Vacated, SaveResults) else sim.agents[0].actor)
    receive = receiver.on_message
    lost: list[Message] = []

    def lose_three(actor: object, ctx: object, sender: object, message: Message) -> None:
        if isinstance(message, kind) and len(lost) < 3:
            lost.append(message)
        else:
            receive(actor, ctx, sender, message)

    monkeypatch.setattr(receiver, "on_message", lose_three)
    drain(sim, mark_gone=True)
    until_gone(sim)

    assert len(lost) == 3
    assert read(sim, first, "r00") == CONTENT


@pytest.mark.parametrize("loses_power", [False, True])
def test_a_host_that_keeps_crashing_gets_to_the_end_of_its_logs(
    monkeypatch: pytest.MonkeyPatch, loses_power: bool
) -> None:
    monkeypatch.setattr(saver, "ROUND_SANDBOXES", 1)
    sim = cluster(1)
    assert outcome(sim, batch(sim, ["true"], instances=4)) == "finished"
    tasks = rows(sim, "tasks")
    sim.run(60)
    uploads: list[Message] = []
    sim.world.listen(SaveResults, lambda _, message: uploads.append(message))

    drain(sim, mark_gone=True)
    for _ in range(3):
        sim.until(lambda: len(uploads) == 2)  # so the first one was confirmed
        uploads.clear()
        sim.agents[0].crash(machine=loses_power)
        sim.agents[0].start()
    until_gone(sim)

    assert len(uploads) == 1
    assert [read(sim, task, "stderr") for task in tasks] == [b""] * 4


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("is_first_cut_short", [False, True])
def test_a_later_drain_saves_what_the_masters_have_dropped(
    monkeypatch: pytest.MonkeyPatch, is_first_cut_short: bool, restarts: bool
) -> None:
    monkeypatch.setattr(port, "PRUNE_US", 10_000_000)
    monkeypatch.setattr(saver, "ROUND_SANDBOXES", 1)
    sim = cluster(1, master={"results_max_age_ms": 60_000})
    assert outcome(sim, batch(sim, ["true"])) == "finished"
    (task,) = rows(sim, "tasks")
    with_files = [row for row in leave_results(sim) if row["framework_id"] != task["framework_id"]]
    if is_first_cut_short:
        batch(sim, ["sleep", "100"])
        sim.until(lambda: load(sim) == [1])
    drain(sim, deadline_ms=600_000)
    sim.run(10)
    assert read(sim, task, "stderr") == b""

    uncordon(sim)
    if restarts:
        sim.agents[0].crash(machine=False)
        sim.agents[0].start()
    sim.run(100)
    assert "(results_max_age) was over" in str(read(sim, task, "stderr"))
    drain(sim, mark_gone=True)
    until_gone(sim)

    assert read(sim, task, "stderr") == b""
    assert [read(sim, row, f"r0{index}") for index, row in enumerate(with_files)] == [CONTENT] * 2


@pytest.mark.parametrize("restarts", [False, True])
def test_a_later_drain_sends_no_shortened_log_after_the_whole_output(restarts: bool) -> None:
    """A master that has missed the first drain would take the shortened log for all there is."""
    sim = cluster(1)
    first, _ = leave_results(sim, stdout="/out/%a.log")
    drain(sim)
    sim.run(40)
    uncordon(sim)
    if restarts:
        sim.agents[0].crash(machine=False)
        sim.agents[0].start()
    uploads: list[Any] = []
    sim.world.listen(SaveResults, lambda _, message: uploads.append(message))

    drain(sim, mark_gone=True)
    until_gone(sim)

    assert len(read(sim, first, "stdout")) == len(CONTENT)
    assert read(sim, first, "r00") == CONTENT
    assert {piece.has_declared for upload in uploads for piece in upload.pieces} == {True}


def test_a_fetch_of_saved_files_is_remembered(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    sim = team_cluster()
    type_command(sim, "submit --stdout log -- echo 42")
    sim.run(5)
    drain(sim)
    sim.run(40)
    uncordon(sim)
    assert type_command(sim, "wait 0").status == 0

    sim.agents[0].crash(machine=False)
    sim.agents[0].start()
    sim.run(10)
    keeper = sim.agents[0].actor.extensions.get(saver.Saver)
    assert [saved.sandbox.is_fetched for saved in keeper._saved.values()] == [True]


def test_no_number_of_unfetched_sandboxes_makes_an_agent_forget_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saver, "MAX_DECLARED", 1)
    sim = cluster(1)
    leave_results(sim)

    assert len(sim.agents[0].actor.extensions.get(saver.Saver).unfetched()) == 2


def test_whole_output_stays_whole_if_its_agent_has_forgotten_saving_it(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(1)
    first, _ = leave_results(sim, stdout="/out/%a.log")
    drain(sim)
    sim.run(40)
    uncordon(sim)
    monkeypatch.setattr(saver, "SAVED_PREFIX", "another/")
    sim.agents[0].crash(machine=False)
    sim.agents[0].start()

    drain(sim, mark_gone=True)
    until_gone(sim)

    assert read(sim, first, "stdout") == CONTENT


def test_a_drain_ends_although_its_request_is_repeated_all_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saver, "ROUND_SANDBOXES", 1)
    sim = cluster(1)
    assert outcome(sim, batch(sim, ["true"], instances=30)) == "finished"
    sim.run(60)
    uploads: list[Message] = []
    sim.world.listen(SaveResults, lambda _, message: uploads.append(message))

    end_round = saver.Saver._end_round

    def request_again(part: Any, ctx: Any) -> None:
        """A simulated upload is over before the leader would pass a second request on."""
        request = part._request
        if len(uploads) < 20:
            part.vacate(ctx, Vacate(request.term, request.left_ms, request.emptied_us, ctx.now_us))
        end_round(part, ctx)

    monkeypatch.setattr(saver.Saver, "_end_round", request_again)
    drain(sim, mark_gone=True)
    until_gone(sim)

    assert len(uploads) == 30


def test_a_leader_that_confirms_by_itself_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port._Poll, "majority", 1)
    sim = cluster(1, masters=3)
    leave_results(sim)
    drain(sim, mark_gone=True)

    with pytest.raises(InvariantViolation, match="results-outlive-hosts"):
        until_gone(sim)


def test_an_ephemeral_host_saves_without_a_drain() -> None:
    sim = cluster(0)
    agent = sim.add_agent(settings={"ephemeral": True})
    first, _ = leave_results(sim)
    sim.run(1)
    assert read(sim, first, "r00") == CONTENT

    sim.run(3)
    agent.crash(machine=True)
    assert read(sim, first, "r01") == CONTENT


def test_only_the_team_reads_saved_results() -> None:
    sim = cluster(1)
    ads = AccessRule("@ads", (Principal("ann"), Principal("amy")), (":agent",), (Role("ads"),))
    request(sim, ChangeAccess(ID, (ads, AccessRule("bob", roles=(Role("ml"),)))))
    first, _ = leave_results(sim)
    drain(sim, mark_gone=True)
    until_gone(sim)

    assert read(sim, first, "r00", "amy") == CONTENT
    assert read(sim, first, "r00", "bob") == read(sim, first, "r00", "agent:h9") == "unauthorized"


@pytest.mark.parametrize("dies", [False, True])
def test_results_without_space_hold_the_host_until_their_loss_is_named(dies: bool) -> None:
    sim = cluster(1, master={"results_max_bytes": 1 << 20})
    first, _ = leave_results(sim)
    assert "a drain would save" in ask(sim, MarkAgentGone(ID, first["agent_id"], ()), "cluster").text

    drain(sim, mark_gone=True)
    sim.run(5)
    fail_over(sim)
    assert "2 of the tasks of job" in problems(sim)["removal-held"]["text"]

    if dies:
        sim.agents[0].crash()
        sim.run(40)
        assert [row["state"] for row in rows(sim, "agents")] == ["unreachable"]
    else:
        drain(sim, mark_gone=True, lose=("results",))
        until_gone(sim)


@pytest.mark.parametrize("dies", [False, True])
def test_a_volume_holds_the_host_until_its_loss_is_named(dies: bool) -> None:
    sim = cluster(0)
    agent = sim.add_agent("cpus:4;mem:1024;disk:1000")
    submit(sim, "service", {"name": "db", "command": ["sleep", "9999"], "volume": {"name": "data", "size": "10M"}})
    sim.until(lambda: load(sim) == [1])
    agent_id = agent.agent_id
    drain(sim, mark_gone=True, force=True, lose=("results", "another"))
    if dies:
        agent.crash()
    sim.run(40)

    (volume,) = rows(sim, "volumes", "cluster")
    assert problems(sim)["removal-held"]["command"].endswith(f"--lose {volume['volume_id']}")
    assert volume["volume_id"] in ask(sim, MarkAgentGone(ID, agent_id, ()), "cluster").text
    request(sim, MarkAgentGone(ID, agent_id, (volume["volume_id"],)))
    assert "removal-held" not in problems(sim)


@pytest.mark.parametrize("way_out", ["emptied", "named"])
def test_a_home_with_files_holds_the_host(way_out: str) -> None:
    sim = cluster(1)
    sim.run(3)
    agent = sim.agents[0]
    agent.survivors.homes = ("ann-4001",)
    drain(sim, mark_gone=True, lose=("results", "all-volumes", "home:bob-4002"))
    sim.run(5)
    agent.crash(machine=False)
    agent.start()
    fail_over(sim)
    sim.run(10)

    assert "homes/ann-4001" in problems(sim)["removal-held"]["text"]
    assert problems(sim)["removal-held"]["command"].endswith("--lose home:ann-4001")
    if way_out == "emptied":
        agent.survivors.homes = ()
    else:
        drain(sim, mark_gone=True, lose=("home:ann-4001",))
    until_gone(sim)


@pytest.mark.parametrize("is_ephemeral", [False, True])
def test_a_home_holds_a_permanent_host_also_without_a_drain(is_ephemeral: bool) -> None:
    sim = cluster(0)
    agent = sim.add_agent(settings={"ephemeral": is_ephemeral, "gc_interval_ms": 5_000})
    agent.survivors.homes = ("ann-4001",)
    sim.run(20)

    answer = ask(sim, MarkAgentGone(ID, agent.agent_id, ()), "cluster")

    assert ("--lose home:ann-4001" in answer.text) != is_ephemeral


@pytest.mark.parametrize("mark_gone", [False, True])
def test_announced_losses_blame_neither_batch_nor_service(mark_gone: bool) -> None:
    sim = cluster(1)
    batch(sim, ["sleep", "9999"], max_agent_losses=1)
    submit(sim, "service", {"name": "web", "command": ["sleep", "9999"], "max_agent_losses": 1})
    sim.until(lambda: load(sim) == [2])
    drain(sim, deadline_ms=120_000, mark_gone=mark_gone)
    sim.run(1)
    sim.agents[0].crash(machine=True)
    sim.run(40)

    assert [row["state"] for row in rows(sim, "agents")] == ["gone" if mark_gone else "unreachable"]
    sim.add_agent()
    sim.until(lambda: load(sim) == [0, 2])


@pytest.mark.slow
def test_replaced_instances_of_lost_hosts_leave_the_endpoints() -> None:
    sim = cluster(4)
    sim.run(3)
    submit(sim, "service", {"name": "web", "command": ["sleep", "9999"], "instances": 4})
    sim.until(lambda: load(sim) == [1] * 4)
    sim.run(2)
    for agent in sim.agents[1:]:
        agent.crash(machine=True)
    sim.run(350)  # most hosts are silent at once, so the leader first suspects the network

    assert [row["hostname"] for row in rows(sim, "endpoints", service="web")[1:]] == ["agent0"] * 4


def test_a_host_that_returns_long_after_its_removal_ends_its_tasks() -> None:
    sim = cluster(1)
    batch(sim, ["sleep", "9999"])
    sim.until(lambda: load(sim) == [1])
    agent_id = sim.agents[0].agent_id
    sim.agents[0].crash()
    request(sim, MarkAgentGone(ID, agent_id))
    fail_over(sim)
    sim.run(60)
    fail_over(sim)
    assert not rows(sim, "agents") and sim.leader.cluster.is_gone(agent_id)

    sim.agents[0].start()
    sim.until(lambda: load(sim) == [0])


def join(sim: SimCluster) -> SimAgent:
    """Add an agent with a key from an invitation of its own."""
    number = len(sim.agents)
    invitation = f"{number:i>40}"
    public = f"{number:k>40}"
    request(sim, Invite(OperationId(invitation), invitation, "", 1, 60_000))
    ask(sim, Join(ID, public, "host"), f"invited:{key_id(invitation)}")

    agent = sim.add_agent()
    agent.crash()
    agent.host.principal = principal_of(sim.leader.cluster.keys.keys[key_id(public)])
    agent.start()
    return agent


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [20, pytest.param(1_000, marks=pytest.mark.thorough)])
def test_hosts_that_came_and_went_leave_no_rows_keys_or_records(hosts: int) -> None:
    sim = cluster(0, invariants=False)
    for _ in range(3):
        join(sim)
    sim.run(3)
    registry = sim.masters[0].replica.machine.state
    before_bytes = registry.size_bytes

    for _ in range(hosts // 20):
        wave = [join(sim) for _ in range(20)]
        sim.run(3)
        for number, agent in enumerate(wave):
            drain(sim, sim.agents.index(agent), mark_gone=True)
            if number % 5 == 0:
                agent.crash(machine=True)
        sim.until(lambda: len(sim.leader.cluster.agents) == 3)
    sim.run(65)

    # A removed host's key is kept, without any right, so that the host can still be told of its removal.
    retired = [key for key in registry.keys.values() if key.retired_until_us]
    assert len(retired) == hosts
    for key in retired:
        registry.drop(key)

    assert len(rows(sim, "agents")) == len(registry.keys) == len(registry.invitations) == 3
    assert registry.size_bytes <= 1.1 * before_bytes
    assert not problems(sim)
    print(f"{before_bytes} -> {registry.size_bytes} bytes")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_large_file_is_saved_whole_although_its_messages_overlap_and_get_lost(seed: int) -> None:
    sim = cluster(1, seed=seed, plan=SeededPlan(seed, Chances(drop=0.05, double=0.05, delay=0.2)))
    task = min(leave_results(sim), key=lambda task: task["task_id"])
    for files in sim.agents[0].survivors.files.values():
        files["r00"] = 8 * CONTENT

    drain(sim, mark_gone=True)
    until_gone(sim)

    assert read(sim, task, "r00") == 8 * CONTENT
