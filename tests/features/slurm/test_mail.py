"""The mails of jobs in a simulated cluster."""

import json
import re
import sys
from collections.abc import Callable

import pytest

from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.jobs.specs.notify import are_addresses
from mesos_actor.features.slurm import mailer
from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.listing import SlurmJobRow
from mesos_actor.features.slurm.mail import mails_due, parse_mail_types
from mesos_actor.features.slurm.mailer import Mailer
from mesos_actor.features.slurm.options import directives
from mesos_actor.features.slurm.shell.mail.letters import subject_of
from mesos_actor.protocol.ids import Address, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.jobs import MailSent, SendMail
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.ports import Outlet
from mesos_actor.testing import Run, SimCluster
from tests.features.jobs.job_cluster import ask, instruct
from tests.features.slurm.simulated import FOREVER, SECOND, sbatch, slurm_cluster


class Inbox:
    """Stands for the port `mail`, and keeps the subjects without their names and times."""

    def __init__(self) -> None:
        self.subjects: list[str] = []

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        assert isinstance(message, SendMail)
        for change in message.changes:
            for mail in mails_due(*map(SlurmJobRow, json.loads(change))):
                self.subjects.append(re.sub(r"Slurm |Job_id=| Name=\S+|, \w+ time [\d:-]+", "", subject_of(mail)))
        self._outlet.send(sender, MailSent())

    def close(self) -> None:
        """The subjects outlast a master."""


@pytest.fixture(autouse=True)
def masters_have_a_mailer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.modules[SimCluster.__module__], "MASTER_EXTENSIONS", (*MASTER_EXTENSIONS, Mailer))


def restart_master(sim: SimCluster) -> None:
    leader = sim.leading_host()
    assert leader is not None
    leader.crash()
    leader.start()
    sim.run(3)


def mailing_cluster(script: Callable[[Allocation], Run]) -> tuple[SimCluster, list[str]]:
    sim = slurm_cluster(script)
    inbox = Inbox()
    host = sim.masters[0].host
    host.crash()
    host.add_port("mail", lambda: inbox)
    host.start()
    return sim, inbox.subjects


@pytest.mark.parametrize(
    ("line", "run", "expected"),
    [
        ("ALL", Run(duration_us=1_000), ["1 Began", "1 Ended, COMPLETED, ExitCode 0"]),
        ("fail", SECOND, []),
        ("END,FAIL", Run(exit_status=3), ["1 Failed, FAILED, ExitCode 3"]),
        ("TIME_LIMIT_50,TIME_LIMIT -t 2", FOREVER, ["1 Reached 50% of time limit", "1 Reached time limit"]),
        (
            "ALL -a 1-3%1",
            SECOND,
            ["Array Summary 1_* (1) Began", "Array Summary 1_* (1) Ended, COMPLETED, ExitCode [0-0]"],
        ),
        ("BEGIN,ARRAY_TASKS -a 1-2%1", SECOND, ["Array Task 1_1 (2) Began", "Array Task 1_2 (1) Began"]),
    ],
)
def test_a_job_gets_the_mails_that_it_has_asked_for(line: str, run: Run, expected: list[str]) -> None:
    sim, subjects = mailing_cluster(lambda _: run)
    sbatch(sim, f"--mail-type {line}")
    sim.run(130)

    assert subjects == expected


def test_jobs_that_never_run_get_mail() -> None:
    sim, subjects = mailing_cluster(lambda _: SECOND)
    held = sbatch(sim, "--hold --mail-type ALL")
    sbatch(sim, "--mail-type ALL", ("afterok", held))
    sim.run(5)
    ask(sim, Teardown(held, OperationId("cancel"), "cancelled"))
    sim.run(5)

    assert subjects == ["1 Ended, CANCELLED, ExitCode 0", "2 Invalid dependency"]


def run_through_a_change_of_leader() -> None:
    """Invariant: each event has one mail."""
    sim, subjects = mailing_cluster(lambda job: Run(duration_us=5_000_000) if job.restarts else FOREVER)
    job = sbatch(sim, "--mail-type ALL")
    sim.run(5)
    restart_master(sim)
    instruct(sim, job, "requeue", tasks=["batch.0"])
    sim.run(20)

    assert subjects == ["1 Began", "1 Requeued", "1 Began", "1 Ended, COMPLETED, ExitCode 0"], (
        "a mail is lost or doubled"
    )


def test_a_new_leader_goes_on_without_repeating_a_mail() -> None:
    run_through_a_change_of_leader()


def test_the_invariant_notices_a_leader_that_does_not_recover(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Mailer.recover, "__code__", (lambda *_: None).__code__)

    with pytest.raises(AssertionError, match="lost or doubled"):
        run_through_a_change_of_leader()


def test_only_plain_addresses_reach_the_mail_program() -> None:
    assert are_addresses("ann,b.c+d@example.org")
    assert not any(map(are_addresses, ["", "-v", "ann,-v", "a/b", "a|b", "a b", "ann\n", "+a", "a," * 10 + "a"]))


@pytest.mark.parametrize(
    "script",
    [
        "#SBATCH --mail-type=begin\n#SBATCH --mail-type=end",
        "#PBS -m be",
        "#SBATCH --mail-type=NONE --mail-type=END,ABORT,BEGIN",
    ],
)
def test_the_types_are_read_as_guides_write_them(script: str) -> None:
    assert parse_mail_types(directives(script, reads_foreign=True)["mail-type"]) == ["BEGIN", "END"]


def test_the_leader_keeps_a_bounded_size_for_mail_and_frees_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mailer, "MAX_WATCHED_BYTES", 3_000)
    sim, subjects = mailing_cluster(lambda _: SECOND)
    for comment in ("x" * 3_000, "a", "b", "c", "d"):
        sbatch(sim, f"--mail-type BEGIN --comment {comment}")
        sim.run(5)

    assert subjects == ["2 Began", "3 Began", "4 Began", "5 Began"]
