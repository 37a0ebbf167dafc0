"""A mail that cannot be delivered is tried again, and shows in `status`.

The mail program fails as mailers do: with 75 while the server is away, and with 67 for an unknown user (sysexits.h).
"""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.jobs.hosting import outbox
from mesos_actor.features.jobs.hosting.mail_problems import MailProblems
from mesos_actor.features.jobs.hosting.notifier import Notifier
from mesos_actor.features.jobs.hosting.outbox import DAY_US, Failure, Letter, Outbox
from mesos_actor.features.jobs.shell import mail
from mesos_actor.features.jobs.shell.mail_spool import MailSpool
from mesos_actor.testing import SimCluster, cluster, unguarded
from tests.features.jobs.job_cluster import rows, submit

MAILER = """#!/bin/sh
cd "$(dirname "$0")"
if [ "$3" = nobody ]; then echo "550 no such user" >&2; exit 67; fi
if [ -e away ]; then echo "https://chat.example.org/secret: refused" >&2; exit 75; fi
echo "$3: $2" >>inbox
"""


class NoThreads:
    """Runs the mail program within the simulator's step."""

    def __init__(self, _count: int, _name: str) -> None:
        self.is_closed = False

    def run(self, work: Callable[[], object], then: Callable[[object], None], _queue: str) -> None:
        with unguarded():
            result = work()
        then(result)

    def close(self) -> None:
        self.is_closed = True


@pytest.fixture
def sim(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> SimCluster:
    (tmp_path / "mailer").write_text(MAILER)
    (tmp_path / "mailer").chmod(0o755)
    monkeypatch.setattr(mail, "Threads", NoThreads)
    for name in ("store", "list_names", "read", "remove"):
        monkeypatch.setattr(MailSpool, name, unguarded()(getattr(MailSpool, name)))
    extensions = (*MASTER_EXTENSIONS, Notifier, MailProblems)
    monkeypatch.setattr(sys.modules[SimCluster.__module__], "MASTER_EXTENSIONS", extensions)

    sim = cluster(agents=1)
    host = sim.masters[0].host
    host.crash()
    host.add_port("notices", lambda: mail.NoticesPort(str(tmp_path / "mailer"), MailSpool(tmp_path / "outbox")))
    host.start()
    sim.run(5)
    return sim


def run_job(sim: SimCluster, address: str) -> None:
    submit(sim, "batch", {"name": "b", "notify": address, "task": [{"name": "t", "command": ["true"]}]})
    sim.run(5)


def problems(sim: SimCluster, principal: str) -> list[tuple[str, str]]:
    return [(row["kind"], row["text"]) for row in rows(sim, "problems", principal)]


def test_a_mail_arrives_once_when_the_server_is_back(sim: SimCluster, tmp_path: Path) -> None:
    (tmp_path / "away").touch()
    run_job(sim, "ann@example.org")
    sim.run(40)

    text = "For job 0, the mail program has failed (exit status 75)"
    assert problems(sim, "ann") == [("mail-delayed", f"{text}.")]
    assert problems(sim, "cluster") == [("mail-delayed", f"{text}: https://chat.example.org/secret: refused")]
    assert problems(sim, "bob") == []

    (tmp_path / "away").unlink()
    sim.run(60)
    assert (tmp_path / "inbox").read_text() == "ann@example.org: Job 0 (b) of ann: finished\n"
    assert problems(sim, "cluster") == []


def test_a_rejected_address_is_reported_and_delays_no_other_mail(sim: SimCluster, tmp_path: Path) -> None:
    run_job(sim, "nobody")
    run_job(sim, "ann")

    assert problems(sim, "ann") == [("mail-lost", "For job 0, the mail program has failed (exit status 67).")]
    assert (tmp_path / "inbox").read_text() == "ann: Job 1 (b) of ann: finished\n"


def restart(sim: SimCluster) -> None:
    sim.masters[0].host.crash()
    sim.masters[0].host.start()
    sim.run(15)


def test_a_waiting_mail_outlasts_its_masters_crash_and_arrives_once(sim: SimCluster, tmp_path: Path) -> None:
    (tmp_path / "away").touch()
    run_job(sim, "ann")
    (tmp_path / "outbox" / "0-cut-short").touch()
    restart(sim)
    assert [kind for kind, _ in problems(sim, "ann")] == ["mail-delayed"]

    (tmp_path / "away").unlink()
    restart(sim)
    restart(sim)
    assert (tmp_path / "inbox").read_text() == "ann: Job 0 (b) of ann: finished\n"
    assert not list((tmp_path / "outbox").iterdir())


def test_a_mail_that_cannot_be_stored_is_delivered(sim: SimCluster, tmp_path: Path) -> None:
    (tmp_path / "outbox").touch()
    run_job(sim, "ann")
    assert (tmp_path / "inbox").read_text() == "ann: Job 0 (b) of ann: finished\n"


def letter(subject: str, owner: str = "ann") -> Letter:
    return Letter(owner, 7, owner, subject, "", {})


def test_the_mails_of_a_job_keep_their_order_and_one_is_given_up_after_a_day() -> None:
    box = Outbox()
    assert box.add(letter("problem"), 1)
    assert not box.add(letter("resolved"), 2)

    away = Failure("away")
    assert box.end_try(letter("problem"), away, 3) == (letter("problem"), 10_000_000)
    assert box.end_try(letter("problem"), away, 4) == (letter("problem"), 20_000_000)
    assert [(failure.count, failure.is_lost) for failure in box.find_failures(4)] == [(2, False)]

    assert box.end_try(letter("problem"), away, 1 + DAY_US) == (letter("resolved"), 0)
    assert box.end_try(letter("resolved"), None, 2 + DAY_US) is None
    assert [(failure.count, failure.is_lost) for failure in box.find_failures(2 * DAY_US)] == [(1, True)]
    assert not list(box.find_failures(1 + 2 * DAY_US))


def test_one_owners_flood_is_reported_and_leaves_space_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "MAX_WAITING", 1)
    box = Outbox()
    box.add(letter("first"), 1)
    with pytest.raises(OverflowError):
        box.add(letter("second"), 1)

    assert box.add(letter("first", "bob"), 1)
    assert [(failure.owner, failure.is_lost) for failure in box.find_failures(1)] == [("ann", True)]
