"""The leader names what needs a person, with a command that runs, and stops when the cause has gone."""

import re
import shlex
from typing import Any

import pytest

from mesos_actor.actors.master_parts.problems import obstacles
from mesos_actor.actors.master_parts.problems.problem import command
from mesos_actor.apps.cli.views.status_view import problem_lines
from mesos_actor.features.job_client.shell.submitting.rollouts import why_blocked
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.testing import cluster
from tests.actors.master_parts.problems.listing import rows, titles
from tests.features.jobs.job_cluster import ask, instruct, submit
from tests.features.page.page_scene import make_teams

WEB = {"name": "web", "instances": 2, "command": ["sleep", "9000"], "cpus": 1}


def test_a_healthy_cluster_has_no_problems_even_while_a_service_starts_and_is_updated() -> None:
    sim = cluster(agents=2)
    web = submit(sim, "service", WEB)
    for second in range(20):
        assert titles(sim) == []
        if second == 5:
            instruct(sim, web, "apply", spec=WEB | {"command": ["sleep", "9001"]})
        sim.run(1)

    assert list(problem_lines(rows(sim, "status")[0])) == ["No problems.", ""]


def test_instances_without_free_capacity_are_a_problem_until_there_is_free_capacity() -> None:
    sim = cluster(agents=1)
    submit(sim, "service", WEB | {"cpus": 3})
    sim.run(8)

    (problem,) = rows(sim, "status")[0]["problems"]
    assert titles(sim) == [("critical", "service-unplaced", "web has 1 of 2 instances ready")]
    assert problem["text"].startswith("No host takes 1 instance of cpus:3")
    assert "  $ mesos-actor why 0" in problem_lines(rows(sim, "status")[0])
    sim.add_agent()
    sim.run(8)
    assert titles(sim) == []


def test_a_crash_loop_names_the_exit_status_and_an_undone_update_is_not_to_be_undone_again() -> None:
    sim = cluster(agents=2)
    submit(sim, "service", WEB | {"name": "loop", "command": ["exit", "3"]})
    web = submit(sim, "service", WEB)
    sim.run(15)
    instruct(sim, web, "apply", spec=WEB | {"command": ["false"]})
    sim.run(30)

    loop, update = rows(sim, "problems")
    assert loop["severity"] == "critical"
    assert loop["kind"] == "service-failing"
    assert loop["count"] == 2
    assert "status 3" in loop["text"] and loop["command"].startswith("mesos-actor logs --stderr loop.0.")
    assert update["severity"] == "warning"
    assert update["command"] == "mesos-actor service history 1"

    instruct(sim, web, "apply", spec=WEB)  # as the remedy says
    sim.run(5)
    assert [problem["kind"] for problem in rows(sim, "problems")] == ["service-failing"]


def test_why_tells_a_running_batch_what_a_task_needs_and_what_is_missing() -> None:
    sim = cluster(agents=1, resources="cpus:8;mem:1408")
    group = {"name": "t", "command": ["sleep", "100"], "mem": 512, "instances": 9}
    batch = submit(sim, "batch", {"name": "b", "task": [group]})
    sim.run(10)

    job, host = rows(sim, "why", framework_id=batch)
    assert job["text"] == "It is running, and more of its tasks wait in the queue"
    assert host["advice"].startswith("wait for mem:128MiB more, as a task needs cpus:1;mem:512MiB;")


def test_a_batch_that_cannot_start_and_a_failed_cron_run_are_warnings() -> None:
    sim = cluster(agents=1)
    submit(sim, "batch", {"name": "big", "task": [{"name": "t", "command": ["true"], "cpus": 64}]})
    submit(sim, "cron", {"name": "report", "schedule": "* * * * *", "task": [{"name": "t", "command": ["false"]}]})
    sim.run(75)

    assert titles(sim) == [
        ("warning", "batch-starved", "big has no running task"),
        ("warning", "cron-run-failed", "A run of report did not finish"),
    ]


def batch(name: str, **task: Any) -> dict[str, Any]:
    return {"name": name, "role": "ads", "task": [{"name": "t", "command": ["sleep", "9000"], "cpus": 3} | task]}


@pytest.mark.parametrize("agents", [1, 3], ids=["for capacity", "for the quota"])
def test_batches_that_wait_their_turn_are_no_problem(agents: int) -> None:
    sim = cluster(agents=agents)
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("ads"), limits={"cpus": 6_000}),)), "cluster")
    for number in range(4):
        submit(sim, "batch", batch(f"job{number}"))
    sim.run(90)

    assert len(rows(sim, "tasks")) == min(agents, 2)
    assert titles(sim) == []


@pytest.mark.parametrize(("agents", "words"), [(2, "can hold 2 at once"), (4, "gang needs 9 cpus")])
def test_a_gang_whose_turn_never_comes_is_a_problem_on_a_busy_cluster(agents: int, words: str) -> None:
    sim = cluster(agents=agents, resources="cpus:4;mem:1024;ports:[31000-31099]")
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("ads"), limits={"cpus": 6_000}),)), "cluster")
    submit(sim, "batch", batch("runs"))
    submit(sim, "batch", batch("gang", instances=3, gang=True))
    sim.run(90)

    (problem,) = rows(sim, "problems")
    assert words in problem["text"]


def test_a_batch_whose_capacity_a_service_holds_is_a_problem() -> None:
    sim = cluster(agents=1)
    submit(sim, "service", WEB)
    sim.run(5)
    submit(sim, "batch", batch("late"))
    sim.run(90)

    assert titles(sim) == [("warning", "batch-starved", "late has no running task")]


def test_the_fault_of_a_job_has_its_role_and_that_of_a_host_has_none() -> None:
    sim = cluster(agents=2)
    sim.run(2)
    sim.agents[0].host.crash()
    sim.run(40)
    submit(sim, "service", WEB | {"role": "ads/web", "command": ["exit", "3"]})
    sim.run(15)

    roles = {problem["kind"]: problem["role"] for problem in rows(sim, "problems")}
    assert roles == {"service-failing": "ads/web", "agent-unreachable": ""}


def test_hosts_with_the_same_problem_share_a_row_and_a_new_leader_knows_the_jobs_problems() -> None:
    sim = cluster(agents=3, masters=3, master={"reregister_window_ms": 30_000, "outage_window_ms": 0})
    submit(sim, "service", WEB | {"instances": 1, "cpus": 64})
    sim.run(5)
    old = sim.leading_host()
    assert old is not None
    for host in (old.host, sim.agents[0].host, sim.agents[1].host):
        host.crash()
    sim.run(15)

    assert [title for _, _, title in titles(sim)] == [
        "2 hosts are disconnected",
        "web has 0 of 1 instance ready",
        f"Master {old.address.split('/')[2]} does not answer",
    ]
    old.start()
    sim.run(30)
    assert [kind for _, kind, _ in titles(sim)] == ["service-unplaced", "agent-unreachable"]


@pytest.mark.parametrize("name", ["web", "t[0]", "a b", "it's", "$(reboot)", "a;b", "", "~", "é`x`"])
def test_a_shell_reads_a_command_as_the_words_that_it_was_made_of(name: str) -> None:
    line = command("why", name)

    assert shlex.split(line) == ["mesos-actor", "why", name]
    assert line == f"mesos-actor why {name}" or line.startswith("mesos-actor why '")
    assert (line == f"mesos-actor why {name}") == (name == "web")


@pytest.mark.parametrize(("masters", "severity"), [(1, "critical"), (3, "warning")])
def test_a_masters_full_disk_is_a_problem_until_there_is_space(masters: int, severity: str) -> None:
    sim = cluster(agents=1, masters=masters)
    sim.run(2)
    leader = sim.leading_host()
    assert leader is not None

    leader.host.fill_disk(True)
    sim.run(4)
    name = leader.address.removeprefix("tcp://").removesuffix("/master")
    assert (severity, "master-disk", f"Master {name} has a full or read-only disk") in titles(sim)

    leader.host.fill_disk(False)
    sim.run(10)
    assert titles(sim) == []


@pytest.mark.slow
def test_an_unready_instance_keeps_its_reason_through_a_change_of_leader() -> None:
    sim = cluster(agents=1, masters=3)
    sim.agents[0].probes = lambda _: False
    submit(sim, "service", WEB | {"instances": 1, "readiness_check": {"command": ["true"]}})
    sim.run(40)
    (before,) = rows(sim, "problems")
    leader = sim.leading_host()
    assert leader is not None
    leader.host.crash()
    sim.run(60)

    assert before["text"].startswith("web.0.1 runs but is not ready. Readiness check failed")
    assert [row["text"] for row in rows(sim, "problems") if row["kind"] == "service-unready"] == [before["text"]]


def test_why_names_a_limit_even_if_the_hosts_are_full_too() -> None:
    sim = cluster(agents=1)
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("eng"), limits={"cpus": 4_000}),)), "cluster")
    web = submit(sim, "service", WEB | {"cpus": 3, "role": "eng/web"})
    sim.run(5)
    framework, host = rows(sim, "why", framework_id=web)
    assert framework["limit"] == "role 'eng' consumes cpus:3 of its limit of 4"
    assert host["reason"] == "too-small"

    ask(sim, UpdateQuotas(OperationId("r"), (Quota(Role("eng"), limits={"cpus": 6_000}),)), "cluster")
    assert "limit" not in rows(sim, "why", framework_id=web)[0]


def test_a_problem_quotes_only_the_start_of_long_constraints() -> None:
    sim = cluster(agents=1)
    submit(sim, "service", WEB | {"constraints": [f"hostname=={n}{'x' * 900}" for n in range(9)]})
    sim.run(8)

    (problem,) = rows(sim, "problems")
    assert "hostname==0xxx" in problem["text"] and len(problem["text"]) < 1_000


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"cpus": 64}, "no host has 64 cpus: the largest has 4 cpus"),
        ({"mem": "1024GiB"}, "no host has 1TiB of mem: the largest has "),
        ({"gpus": 1}, "no host has any gpus"),
        ({"constraints": ["rack==r9"]}, "no host meets the constraint rack==r9"),
        ({"cpus": 2, "role": "small"}, "a task needs 2 cpus, and the quota of the role 'small' allows 1 cpus in all"),
    ],
)
def test_a_task_that_fits_no_host_is_reported_before_and_after_submission(fields: dict[str, Any], text: str) -> None:
    sim = cluster(agents=2)
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("small"), limits={"cpus": 1_000}),)), "cluster")
    spec = service_spec(WEB | fields)
    (told,) = rows(sim, "fit", **spec.needs(spec.role).match())
    submit(sim, "service", WEB | fields)
    sim.run(2)

    (problem,) = rows(sim, "problems")
    assert told["text"].startswith(text) and problem["text"].lower().startswith(text.lower())
    assert rows(sim, "fit", **service_spec(WEB).needs("*").match()) == []


def test_the_advice_comes_from_the_known_cause() -> None:
    sim = cluster(agents=1, resources="cpus:4;mem:1024;disk:1024")
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("eng"), limits={"cpus": 1_000}),)), "cluster")
    submit(sim, "service", WEB | {"name": "limited", "role": "eng"})
    secret = submit(sim, "service", WEB | {"name": "secret", "instances": 1, "secrets": ["password"]})
    submit(sim, "service", WEB | {"name": "db", "instances": 1, "volume": {"name": "data", "size": "10MiB"}})
    sim.run(15)
    limited, missing = rows(sim, "problems")
    assert "role 'eng' consumes cpus:1 of its limit of 1" in limited["text"] and "quota" in limited["command"]
    assert "has no secret 'password'" in missing["text"] and "logs" not in missing["command"]
    assert "has no secret 'password'" in why_blocked(instruct(sim, secret, "show"))

    (host,) = rows(sim, "agents")
    ask(sim, CordonAgent(OperationId("d"), host["agent_id"], drain=Drain(force=True)), "cluster")
    sim.run(20)
    (problem,) = (row for row in rows(sim, "problems") if row["title"].startswith("db "))
    assert problem["text"] == f"The task's volume is on {host['hostname']}, which is drained."
    assert problem["command"] == f"mesos-actor uncordon {host['hostname']}"


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"ports": {"http": 8080}}, "port 8080 is not among the host's resources"),
        ({"ports": {"http": 31000}}, "port 31000 is in use"),
        ({"ports": 3}, "too few free ports"),
        ({"constraints": ["hostname:UNIQUE"]}, "hostname"),
        ({"instances": 9}, "ann may no longer use the role 'web'"),
    ],
)
def test_capacity_is_not_blamed_for_other_causes(fields: dict[str, Any], cause: str) -> None:
    sim = cluster(agents=1, resources="cpus:4;mem:1024;ports:[31000-31003]")
    make_teams(sim)
    submit(sim, "service", WEB | {"role": "web"} | fields)
    sim.run(2)
    if "role" in cause:
        ask(sim, ChangeAccess(OperationId("moves"), (AccessRule("ann", roles=(Role("ads"),)),)), "cluster")
    sim.run(8)

    said = " ".join(" ".join(problem_lines(rows(sim, "status")[0])).split())
    assert cause in said
    assert not re.search("add a host|framework|principal|[0-9a-f]{16}", said)


@pytest.mark.slow
@pytest.mark.parametrize("has_quota", [False, True])
def test_a_service_that_is_up_may_wait_its_turn(has_quota: bool) -> None:
    sim = cluster(agents=1, resources=f"cpus:{8 if has_quota else 3};mem:1024")
    if has_quota:
        ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("eng"), limits={"cpus": 3_000}),)), "cluster")
    spec = WEB | {"role": "eng"}
    web = submit(sim, "service", spec)
    submit(sim, "batch", {"name": "b", "role": "eng", "task": [{"name": "t", "command": ["sleep", "99"], "cpus": 1}]})
    sim.run(5)
    instruct(sim, web, "apply", spec=spec | {"instances": 3})
    submit(sim, "service", spec | {"name": "down", "instances": 1})

    for _ in range(2):
        sim.run(10)
        assert titles(sim) == [("critical", "service-unplaced", "down has 0 of 1 instance ready")]
    assert "wait" in why_blocked(instruct(sim, web, "show"))


@pytest.mark.slow
@pytest.mark.parametrize("has_quota", [False, True])
def test_a_service_does_not_wait_its_turn_for_more_instances_than_could_ever_run(has_quota: bool) -> None:
    sim = cluster(agents=1, resources=f"cpus:{16 if has_quota else 3};mem:4096")
    if has_quota:
        ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("eng"), limits={"cpus": 3_000}),)), "cluster")
    submit(sim, "batch", {"name": "b", "role": "eng", "task": [{"name": "t", "command": ["sleep", "99"], "cpus": 1}]})
    sim.run(5)
    submit(sim, "service", WEB | {"role": "eng", "instances": 12})
    sim.run(20)

    assert [title for _, _, title in titles(sim)] == ["web has 2 of 12 instances ready"]


@pytest.mark.slow
def test_a_lost_instance_is_a_problem_although_it_only_waits_for_a_batch() -> None:
    sim = cluster(agents=3, resources="cpus:1;mem:1024")
    web = submit(sim, "service", WEB)
    submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "99"], "cpus": 1}]})
    sim.run(5)
    host = next(task["agent_id"] for task in rows(sim, "tasks") if task["framework_id"] == web)
    ask(sim, CordonAgent(OperationId("d"), host, drain=Drain(force=True)), "cluster")
    sim.run(20)

    assert ("critical", "service-unplaced", "web has 1 of 2 instances ready") in titles(sim)


def test_a_list_that_could_not_examine_all_jobs_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1)
    for cpus in (98, 99):
        submit(sim, "batch", {"name": "huge", "task": [{"name": "a", "command": ["true"], "cpus": cpus}]})
    sim.run(3)
    assert [kind for _, kind, _ in titles(sim)] == ["batch-starved", "batch-starved"]

    monkeypatch.setattr(obstacles, "MAX_WORK", obstacles.WORK_PER_SEARCH)

    assert [kind for _, kind, _ in titles(sim)] == ["batch-starved", "jobs-unexamined"]
