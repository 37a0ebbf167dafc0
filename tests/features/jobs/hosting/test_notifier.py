"""The notices of `notify` about problems, in a simulated cluster."""

import sys
from typing import Any

import pytest

from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.jobs.hosting.notifier import Notifier
from mesos_actor.features.jobs.shell.mail import compose_mail
from mesos_actor.protocol.ids import Address, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.jobs import SendNotice
from mesos_actor.protocol.ports import BasePort
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.cron_cluster import now_s, outage, spec
from tests.features.jobs.job_cluster import instruct, rows, submit

NEVER_DUE = "0 0 29 2 *"


class Inbox(BasePort):
    """The port `notices`, which keeps each mail's subject and body."""

    def __init__(self) -> None:
        self.mails: list[tuple[str, str]] = []

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        assert isinstance(message, SendNotice)
        mail = compose_mail(message)
        self.mails.append((mail.subject, mail.body))

    def close(self) -> None:
        """The mails outlast a master."""

    def subjects(self) -> list[str]:
        return [subject for subject, _ in self.mails]


@pytest.fixture
def inbox() -> Inbox:
    return Inbox()


@pytest.fixture
def sim(monkeypatch: pytest.MonkeyPatch, inbox: Inbox) -> SimCluster:
    monkeypatch.setattr(sys.modules[SimCluster.__module__], "MASTER_EXTENSIONS", (*MASTER_EXTENSIONS, Notifier))
    sim = cluster(agents=1)
    host = sim.masters[0].host
    host.crash()
    host.add_port("notices", lambda: inbox)
    host.start()
    sim.run(5)
    return sim


def cron_job(command: list[str], cpus: float = 1, **keys: Any) -> dict[str, Any]:
    return spec(schedule=NEVER_DUE, notify="ann", task=[{"name": "t", "command": command, "cpus": cpus}], **keys)


def trigger(sim: SimCluster, job: FrameworkId, lasts_s: int = 20) -> None:
    instruct(sim, job, "trigger")
    sim.run(lasts_s)


def test_a_problem_is_told_once_and_so_is_its_end_although_the_leader_changes(sim: SimCluster, inbox: Inbox) -> None:
    job = submit(sim, "cron", cron_job(["false"]))
    trigger(sim, job)
    ((subject, body),) = inbox.mails
    assert subject == "Job 0 (c) of ann: A run of c did not finish"
    assert body.endswith("\n$ mesos-actor submit --again 1\n")

    outage(sim, 1)
    trigger(sim, job, 150)
    assert len(inbox.mails) == 1

    instruct(sim, job, "apply", spec=cron_job(["true"]))
    trigger(sim, job)
    outage(sim, 1)
    sim.run(120)
    outage(sim, 1)
    sim.run(120)
    assert inbox.subjects()[1:] == ["Job 0 (c) of ann: resolved: A run of c did not finish"]


@pytest.mark.parametrize(
    ("keys", "expected"),
    [({}, []), ({"notify_every_run": True}, ["Job 1 (c) of ann: finished"])],
    ids=["default", "all"],
)
def test_a_good_run_is_told_only_on_request(
    sim: SimCluster, inbox: Inbox, keys: dict[str, Any], expected: list[str]
) -> None:
    trigger(sim, submit(sim, "cron", cron_job(["true"], **keys)))

    assert inbox.subjects() == expected


def test_a_problem_of_a_run_is_told_to_the_addresses_of_its_cron_job(sim: SimCluster, inbox: Inbox) -> None:
    trigger(sim, submit(sim, "cron", cron_job(["true"], cpus=999)))

    assert inbox.subjects() == ["Job 0 (c) of ann: c has no running task"]


def test_a_crash_loop_is_one_problem_and_a_job_without_notify_gets_no_notice(sim: SimCluster, inbox: Inbox) -> None:
    submit(sim, "service", {"name": "api", "command": ["false"], "notify": "ann"})
    submit(sim, "service", {"name": "other", "command": ["false"]})
    sim.run(300)

    assert inbox.subjects() == ["Job 0 (api) of ann: api keeps failing"]


@pytest.mark.parametrize(("command", "cause"), [(["false"], "exited with status 1"), (["true"], "finished")])
def test_the_mail_of_an_end_has_the_outcome_and_the_command_that_shows_more(sim, inbox, command, cause):
    submit(sim, "batch", {"name": "fit", "notify": "ann", "task": [{"name": "t", "command": command}]})
    sim.run(10)

    ((_, body),) = inbox.mails
    assert cause in body
    assert body.endswith("$ mesos-actor show 0\n")


def test_a_failed_time_of_a_queue_is_mailed_although_the_next_finishes_at_once(sim, inbox):
    keys = spec(overlap="queue", notify="ann", task=[{"name": "t", "command": ["false"]}])
    job = submit(sim, "cron", keys)
    sim.until(sim.ledger, within_s=100)
    sim.run(3)
    instruct(sim, job, "apply", spec=keys | spec(0))
    outage(sim, 130)
    sim.run(200)

    ((subject, body),) = inbox.mails
    assert subject.endswith("A run of c did not finish")
    assert instruct(sim, job)["owed"][0]["scheduled"] in body
    assert "exited with status 1" in body


@pytest.mark.parametrize("overlap", ["skip", "queue"])
def test_an_old_owed_time_does_not_silence_new_failures(sim, inbox, overlap):
    good = spec(overlap=overlap, notify="ann", history=2)
    bad = good | {"task": [{"name": "t", "command": ["false"]}]}
    sim.run((5 - sim.world.now_us / 1e6) % 60)
    job = submit(sim, "cron", bad)
    instruct(sim, job, "backfill", since_s=now_s(sim) - 600, until_s=now_s(sim) - 541)
    sim.run(30)
    for series in (1, 2):
        instruct(sim, job, "apply", spec=good)
        sim.run(120)
        assert len(inbox.mails) == series

        instruct(sim, job, "apply", spec=bad)
        sim.run(300)
        assert len(inbox.mails) == series + 1
        assert "again since" in inbox.subjects()[-1]
        assert instruct(sim, job)["runs"][-1]["scheduled"] in rows(sim, "problems")[0]["text"]
