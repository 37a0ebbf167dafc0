"""The master's port `notices`, which runs the operator's mail program for each mail of the outbox."""

import os
import tempfile
from collections.abc import Mapping
from functools import partial
from itertools import islice

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.hosting.outbox import Failure, Letter, Outbox
from mesos_actor.features.jobs.shell.mail_spool import MailSpool
from mesos_actor.protocol.ids import Address, Principal, id_number, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.jobs import ReportMail, SendNotice
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import state_of_outcome
from mesos_actor.runtime.system.operator_programs import read_end, run_operator_program
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: Mapping[type[Message], Sender] = {SendNotice: Sender.PORT}
"""The messages that the port accepts, and who may send each."""
TIMEOUT_S = 30
"""How long the mail program may run."""
FINAL_STATUSES = (os.EX_DATAERR, os.EX_NOUSER, os.EX_NOHOST)
"""The exit statuses by which a mailer rejects the mail or its address for good (sysexits.h)."""
MAX_OUTPUT_CHARS = 300
"""The most characters that are kept of a failed mail program's output, from its end."""
REPORT_US = 2 * SECOND_US
"""The interval at which failures are reported while there are any, so that a new term learns of them too."""


def run_mail_program(program: str, letter: Letter) -> Failure | None:
    """Run `PROGRAM -s SUBJECT RECIPIENTS` with the body as its input. Returns why that has failed, if it has."""
    # Nothing of the master's own environment is passed on but what finds programs and their settings.
    env = {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ} | letter.variables
    argv = [program, "-s", letter.subject, letter.recipients]
    body = letter.body.encode(errors="replace")
    try:
        # Some mailers deliver in the background, where a closed pipe would kill them.
        with tempfile.TemporaryFile() as output:
            end = run_operator_program(
                argv, timeout_s=TIMEOUT_S, env=env, stdin=body, stdout=output, may_leave_processes=True
            )
            words = " ".join(_one_line(read_end(output)).split())
    except (OSError, ValueError) as error:
        return Failure("the mail program could not be run", str(error)[-MAX_OUTPUT_CHARS:])

    if not end.failure:
        return None
    reason = f"the mail program has failed ({end.failure})"
    return Failure(reason, words[-MAX_OUTPUT_CHARS:], is_final=end.status in FINAL_STATUSES)


def _one_line(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text)


def compose_mail(notice: SendNotice) -> Letter:
    """Return the mail for a notice."""
    number = id_number(notice.framework_id)
    facts = {"NAME": notice.name, "NUMBER": str(number), "OWNER": notice.owner}
    see_more = ["For more, see:", f"$ {command('show', number)}"]
    problem = notice.problem
    if problem is None:
        news: str = state_of_outcome(notice.outcome)
        facts |= {"STATE": news, "OUTCOME": notice.outcome}
        lines = [f"The job {notice.name} ({number}) has ended: {notice.outcome or news}", "", *see_more]
    else:
        news = f"resolved: {problem.title}" if problem.is_over else problem.title
        facts |= {"STATE": "resolved" if problem.is_over else "problem", "OUTCOME": problem.title}
        facts["PROBLEM"] = problem.kind
        lines = problem.text.split("\n")
        if problem.is_over:
            lines = [f"This problem of {notice.name} ({number}) is over: {problem.title}", "", *see_more]

    # A mail quotes users' text, and `mail` takes a line that begins with a tilde for a command.
    body = "".join(f"{_one_line(line).lstrip('~')}\n" for line in lines)
    variables = {f"MESOS_ACTOR_JOB_{name}": _one_line(value) for name, value in facts.items()}
    subject = _one_line(f"Job {number} ({notice.name}) of {notice.owner}: {news}")
    return Letter(notice.owner, number, notice.recipients, subject, body, variables)


class NoticesPort(BasePort):
    """The master's port that delivers all its mails, also after its term or a restart. `program` is the setting
    `mail_program`.
    """

    def __init__(self, program: str, spool: MailSpool) -> None:
        self._program = program
        self._spool = spool
        self._outbox = Outbox()
        self._threads = Threads(1, "notices")
        self._is_reporting = False

    def start(self, outlet: Outlet) -> None:
        super().start(outlet)
        for name in self._spool.list_names():
            try:
                letter, added_us = self._spool.read(name)
            except (OSError, msgspec.DecodeError) as error:
                outlet.log("mail_failed", "warning", text=f"the waiting mail {name} cannot be read: {error}")
            else:
                self._queue(letter, added_us, local("master"))

    def close(self) -> None:
        self._threads.close()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, SendNotice):
            self.post(compose_mail(message), sender)
        elif not isinstance(message, Refused):  # a master that has ceased to lead refuses our reports
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def post(self, letter: Letter, master: Address) -> None:
        """Deliver the mail, and report failures to `master`."""
        now_us = self._outlet.now_us()
        try:
            letter = self._spool.store(letter, now_us)
        except OSError as error:  # a full disk may be the very news
            self._outlet.log("mail_spool_failed", "warning", text=str(error))
        self._queue(letter, now_us, master)

    def _queue(self, letter: Letter, added_us: int, master: Address) -> None:
        try:
            if self._outbox.add(letter, added_us):
                self._try(letter, master)
        except OverflowError as error:
            self._forget(letter)
            self._note_failure(letter, Failure(str(error)), master)

    def _forget(self, letter: Letter) -> None:
        try:
            if letter.file_name:
                self._spool.remove(letter.file_name)
        except OSError as error:
            self._outlet.log("mail_spool_failed", "warning", text=str(error))

    def _try(self, letter: Letter, master: Address) -> None:
        if self._threads.is_closed:
            return

        # Each owner has a thread, so that a sweep of many jobs delays nobody else's mails.
        work = partial(run_mail_program, self._program, letter)
        self._threads.run(work, partial(self._end_try, letter, master), f"of {letter.owner}")

    def _end_try(self, letter: Letter, master: Address, failure: Failure | None) -> None:
        upcoming = self._outbox.end_try(letter, failure, self._outlet.now_us())
        if upcoming is None or upcoming[0] is not letter:
            self._forget(letter)
        if upcoming is not None:
            next_letter, pause_us = upcoming
            self._outlet.call_later(pause_us, partial(self._try, next_letter, master))
        if failure is not None:
            self._note_failure(letter, failure, master)

    def _note_failure(self, letter: Letter, failure: Failure, master: Address) -> None:
        text = f"job {letter.job_number}: {failure.reason}"
        self._outlet.log("mail_failed", "warning", text=text, output=failure.output)
        if not self._is_reporting:
            self._report(master)

    def _report(self, master: Address) -> None:
        if self._threads.is_closed:
            return

        failures = tuple(islice(self._outbox.find_failures(self._outlet.now_us()), MAX_FEW))
        self._outlet.send(master, ReportMail(failures))
        self._is_reporting = bool(failures)
        if failures:
            self._outlet.call_later(REPORT_US, partial(self._report, master))
