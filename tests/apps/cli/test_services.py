"""What commands for operators print."""

import asyncio
import json
import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli import app, services
from mesos_actor.apps.cli.operators import access
from mesos_actor.apps.cli.output import print_rows
from mesos_actor.apps.cli.services import SERVICES
from mesos_actor.features.job_client.shell import job_requests, jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.job_requests import JobEnded
from mesos_actor.features.job_client.shell.submitting.applying import Options, deploy, read_deployment
from mesos_actor.features.job_client.shell.submitting.rollouts import why_blocked
from mesos_actor.features.teams.shell.access_warnings import SHARED_USER
from mesos_actor.protocol.errors import MesosActorError, Unanswered, Unavailable
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.runtime.connection import Connection
from tests.patience import PATIENCE_S


def row(**given: Any) -> Any:
    job = {"name": "web", "framework_id": "c-0000", "state": "active", "principal": "ann", "labels": {}}
    return {**job, "copies": [], **given}


def use_schedulers(monkeypatch: pytest.MonkeyPatch, data: bytes, together: int = 1) -> None:
    """Every scheduler answers `data` once `together` are asked, except `away`, which is being restarted."""

    class Cluster:
        sleep = staticmethod(asyncio.sleep)

        def __init__(self) -> None:
            self.all_asked = asyncio.Barrier(together)

        async def request(self, message: Instruct) -> OperationResult:
            await asyncio.wait_for(self.all_asked.wait(), PATIENCE_S)
            if message.framework_id == "away":
                raise Unavailable("it is not connected")
            if message.framework_id == "frozen":
                raise Unanswered("no leading master answered")
            return OperationResult(message.operation_id, True, data=data)

        async def query(self, what: str, match: object = None) -> list[dict[str, Any]]:
            return [row(job={"complete": True, "problem": ""})]

    for way in ("call", "ask"):
        monkeypatch.setattr(Connection, way, lambda *given: asyncio.run(given[-1](Cluster())))


def test_services_show_how_often_their_instances_have_failed(capsys: pytest.CaptureFixture[str]) -> None:
    instances = [{"task_id": "web.0.7", "failures": 3}, {"task_id": "web.1.2", "failures": 2}]
    running = row(running=1, instances=2, version=1, copies=instances)
    away = row(name="db", state="disconnected")

    print_rows([running, away], SERVICES, as_json=False, empty="none")

    heading, first, second = (line.split() for line in capsys.readouterr().out.splitlines())
    shown = dict(zip(heading, first, strict=True))
    assert shown["RUNNING"] == "1/2"
    assert shown["FAILURES"] == "5"
    assert shown["INSTANCES"] == "web.0.7,web.1.2"
    assert dict(zip(heading[:6], second, strict=False))["FAILURES"] == "0"


def updating(**given: Any) -> Any:
    update = {"behind": 2, "healthy": 3, "waiting": 0, "failures": 0, "stopped": "", "can_go_back": True, **given}
    return row(running=3, instances=3, version=4, update=update)


def test_services_show_how_far_an_update_has_come(capsys: pytest.CaptureFixture[str]) -> None:
    rows = [updating(), updating(stopped="it FAILED"), updating(behind=0)]

    print_rows(rows, SERVICES, as_json=False, empty="none")

    heading, *lines = capsys.readouterr().out.splitlines()
    at = heading.index("UPDATE")
    assert [line[at:].removesuffix("-").strip() for line in lines] == ["1/3", "stopped 1/3", "-"]


def test_what_holds_an_update_up_is_said_with_the_way_out() -> None:
    assert why_blocked(updating()) == why_blocked(row()) == ""
    assert "why 0" in why_blocked(updating(waiting=1))
    stopped = why_blocked(updating(stopped="web.0.2: exit status 1"))
    assert "web: version 4 did not come up" in stopped
    assert "web.0.2: exit status 1" in stopped
    assert "service rollback 0" in stopped
    assert "rollback" not in why_blocked(updating(stopped="it FAILED", can_go_back=False))


def test_an_instance_that_is_not_there_is_explained() -> None:
    failed = {"index": 1, "task_id": "", "failed_task_id": "web.1.7", "failures": 7}
    again = {"index": 0, "task_id": "web.0.4", "failed_task_id": "web.0.4", "failures": 3}

    assert "web: 2 of 3 instances wait for a host" in why_blocked(updating(behind=0, missing=2))
    assert "mesos-actor why 0" in why_blocked(updating(behind=0, missing=2))
    told = why_blocked(updating(behind=0) | {"copies": [again, failed]})
    assert told.startswith("web: instance 1 has ended 7 times in a row; see: mesos-actor logs web.1.7 --job 0.")
    assert "service retry 0" in told
    assert why_blocked(updating(behind=0) | {"copies": [again]}) == ""
    assert why_blocked(row(state="disconnected", away="take it up")) == "take it up"


@pytest.mark.parametrize("is_gone", [True, False])
def test_a_service_that_ends_while_it_is_applied_is_started_anew(
    is_gone: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The last instance of one that was removed ends between two questions to the master."""
    there: list[dict[str, Any]] = [row(number=0, labels={"mesos-actor/kind": "service"}, roles=["*"])]

    def instruct(*_: Any) -> None:
        there[:] = [] if is_gone else there
        raise Unavailable("Framework c-0000 is not connected")

    def query(*_: Any) -> Sequence[dict[str, Any]]:
        return list(there)

    monkeypatch.setattr(Connection, "query", query)
    monkeypatch.setattr(advice, "obstacle", lambda *_: "")
    monkeypatch.setattr(jobs, "instruct", instruct)
    monkeypatch.setattr(jobs, "submit", lambda *_: "c-0001")
    monkeypatch.setattr(jobs, "with_role", lambda _cluster, data, *_: data | {"role": "*"})
    (tmp_path / "web.toml").write_text('name = "web"\nshell = "true"\n')
    with pytest.raises(SystemExit) as ended:
        app.run(["service", "apply", str(tmp_path / "web.toml")])

    assert (ended.value.code or 0, capsys.readouterr().out) == ((0, "1\n") if is_gone else (69, ""))


def test_a_service_whose_last_instances_end_is_shown_to_be_removed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    shown = json.dumps(updating(behind=0) | {"removing": True}).encode()
    monkeypatch.setattr(Connection, "query", lambda *_: [row(labels={"mesos-actor/kind": "service"}, roles=["*"])])
    use_schedulers(monkeypatch, shown)

    with pytest.raises(SystemExit):
        app.run(["service", "list"])

    assert capsys.readouterr().out.splitlines()[1].split()[:3] == ["web", "0", "removing"]


@pytest.mark.parametrize("answer", [b"{}", b"[]", b"\xff", b'{"name": "x", "copies": [1]}', b'{"copies": []}'])
def test_a_framework_that_only_calls_itself_a_service_gets_a_row_and_a_note(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], answer: bytes
) -> None:
    monkeypatch.setattr(Connection, "query", lambda *_: [row(labels={"mesos-actor/kind": "service"}, roles=["*"])])
    use_schedulers(monkeypatch, answer)

    with pytest.raises(SystemExit) as ended:
        app.run(["service", "list"])

    said = capsys.readouterr()
    assert not ended.value.code and "?/?" in said.out and "scheduler" in said.err


def test_the_note_on_a_frozen_scheduler_does_not_blame_the_masters(monkeypatch: pytest.MonkeyPatch) -> None:
    use_schedulers(monkeypatch, b"{}")
    monkeypatch.setattr(job_requests, "START_TIMEOUT_S", 0)

    (found,) = jobs.describe(Connection("", "", True, 1), [row(framework_id="frozen")])
    assert found["away"].startswith("web: the scheduler did not answer")


def test_slow_schedulers_are_all_listed_and_are_waited_for_together(monkeypatch: pytest.MonkeyPatch) -> None:
    use_schedulers(monkeypatch, b"{}", together=40)
    found = [row(principal=f"key{number % 20}") for number in range(40)]

    assert jobs.describe(Connection("", "", True, timeout_s=1e-9), found) == [{}] * 40


def test_a_restarting_scheduler_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    use_schedulers(monkeypatch, b"{}")
    monkeypatch.setattr(job_requests, "START_TIMEOUT_S", 0.1)
    monkeypatch.setattr(job_requests, "RETRY_INTERVAL_S", 0.01)

    began_s = time.monotonic()
    rows = jobs.describe(Connection("", "", True, 1e-9), [row(framework_id="away"), row()])
    assert ["away" in one for one in rows] == [True, False]
    assert time.monotonic() - began_s > 0.1


@pytest.mark.parametrize("instances", [0, 1])
def test_restart_of_a_service_without_instances_says_how_to_start_them(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, instances: int
) -> None:
    monkeypatch.setattr(services, "the_service", lambda *_: row())
    monkeypatch.setattr(services, "instruct_service", lambda *_: row(version=1, instances=instances))
    services.restart("web")

    assert ("service scale web N" in caplog.text) == (instances == 0)


@pytest.mark.parametrize(("roles", "suggested"), [("web/a pool/b", ["web"]), ("pool *", [])])
def test_access_set_suggests_a_quota_for_a_role_without_one(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], roles: str, suggested: list[str]
) -> None:
    rows = {"access": [{"enforced": True, "only_of": "", "rules": []}], "quotas": [{"role": "pool"}]}
    monkeypatch.setattr(Connection, "query", lambda _self, what, *_: rows.get(what, []))

    access.set_rule("bob", roles=roles, dry_run=True)

    assert re.findall(r"mesos-actor quota set (\S+)", capsys.readouterr().err) == suggested


@pytest.mark.parametrize(("segment", "named"), [(None, "ann, bob"), ("open", "ann"), ("2", "ann")])
def test_access_warns_of_principals_without_a_segment(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, segment: str | None, named: str
) -> None:
    table = {"enforced": True, "only_of": "", "rules": [{"name": "ann", "roles": ["ads"], "network": "bridge"}]}
    monkeypatch.setattr(Connection, "query", lambda *given: [table] if "access" in given else [])

    access.set_rule("bob", roles="lab", network="bridge", segment=segment, dry_run=True)

    assert f"warning: {named}: all teams reach" in caplog.text


@pytest.mark.parametrize(
    ("roles", "users", "named"),
    [("lab", "lab", ""), ("ads/b lab", "ads", ""), ("lab", "lab ads", "ann, bob"), ("lab", ":agent", "bob")],
)
def test_access_warns_of_teams_without_a_unix_user_of_their_own(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, roles: str, users: str, named: str
) -> None:
    table = {"enforced": True, "only_of": "", "rules": [{"name": "ann", "roles": ["ads"], "users": ["ads"]}]}
    monkeypatch.setattr(Connection, "query", lambda *given: [table] if "access" in given else [])

    access.set_rule("bob", roles=roles, users=users, dry_run=True)

    lines = [line for line in caplog.messages if SHARED_USER in line]
    assert lines == [f"warning: {named}: {SHARED_USER}"] * bool(named)


def test_apply_says_why_no_instance_will_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "web.toml").write_text('name = "web"\nrole = "ads"\nshell = "run"\n')
    deployment = read_deployment(tmp_path / "web.toml", {})
    job = row(number=7, name="web", roles=["ads"], labels={"mesos-actor/kind": "service"})
    state = updating(behind=0) | {"instances": 0, "spec": {}, "removing": False}
    monkeypatch.setattr(jobs, "named", lambda *_: [job])
    monkeypatch.setattr(jobs, "instruct", lambda *_: state)
    monkeypatch.setattr(advice, "obstacle", lambda *_: "")

    list(deploy(Connection(), deployment, Options()))
    assert "web is scaled to 0" in caplog.text

    job["state"] = "disconnected"
    with pytest.raises(MesosActorError, match="restored backup, run `mesos-actor cancel 7`"):
        list(deploy(Connection(), deployment, Options()))


@pytest.mark.parametrize("answer_count", [0, 1, 2])
def test_apply_creates_a_service_anew_whose_removal_ends_at_any_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer_count: int
) -> None:
    (tmp_path / "web.toml").write_text('name = "web"\nrole = "ads"\nshell = "run"\n')
    live = [row(number=7, name="web", roles=["ads"], labels={"mesos-actor/kind": "service"})]
    answers = [updating(behind=0) | {"instances": 0, "spec": {}, "removing": True}] * answer_count

    def instruct(*_: object) -> object:
        if answers:
            return answers.pop()
        live.clear()
        raise JobEnded("Job 7 has ended, or is not known")

    monkeypatch.setattr(jobs, "named", lambda *_: live)
    monkeypatch.setattr(jobs, "instruct", instruct)
    monkeypatch.setattr(jobs, "submit", lambda *_: "c-0008")
    monkeypatch.setattr(advice, "obstacle", lambda *_: "")

    applied = deploy(Connection(), read_deployment(tmp_path / "web.toml", {}), Options())
    assert [(one["change"], one["framework_id"]) for one in applied] == [("created", "c-0008")]
