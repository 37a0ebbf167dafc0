"""The master's port `notices`, which runs the operator's mail program for a job's end or problem."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from mesos_actor.protocol.ids import Address, Principal, id_number
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.jobs import SendNotice
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.task_state import state_of_outcome
from mesos_actor.runtime.system.operator_programs import run_operator_program
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: Mapping[type[Message], Sender] = {SendNotice: Sender.PORT}
"""The messages that the port accepts, and who may send each."""
TIMEOUT_S = 30
"""How long the mail program may run."""
MAX_WAITING = 1_000
"""The most notices of one owner that wait to be mailed. Each owner has a queue, so that a sweep of many jobs delays
nobody else's notices.
"""


def run_mail_program(program: str, subject: str, recipients: str, variables: Mapping[str, str], body: str = "") -> None:
    """Run `PROGRAM -s SUBJECT RECIPIENTS` with `body` as its input. Raises OSError, SubprocessError."""
    # Nothing of the master's own environment is passed on but what finds programs and their settings.
    env = {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ} | dict(variables)
    command = [program, "-s", subject, recipients]
    # Some mailers deliver in the background.
    end = run_operator_program(
        command, timeout_s=TIMEOUT_S, env=env, stdin=body.encode(errors="replace"), may_leave_processes=True
    )
    if end.failure:
        raise subprocess.SubprocessError(f"{program}: {end.failure}")


def _one_line(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text)


class Mail(NamedTuple):
    """What the mail program gets for one notice."""

    subject: str
    body: str
    variables: dict[str, str]


def compose_mail(notice: SendNotice) -> Mail:
    """Return the mail for a notice."""
    number = id_number(notice.framework_id)
    facts = {"NAME": notice.name, "NUMBER": str(number), "OWNER": notice.owner}
    problem = notice.problem
    if problem is None:
        news: str = state_of_outcome(notice.outcome)
        facts |= {"STATE": news, "OUTCOME": notice.outcome}
    else:
        news = f"resolved: {problem.title}" if problem.is_over else problem.title
        facts |= {"STATE": "resolved" if problem.is_over else "problem", "OUTCOME": problem.title}
        facts["PROBLEM"] = problem.kind

    # A problem quotes users' text, and `mail` takes a line that begins with a tilde for a command.
    lines = problem.text.split("\n") if problem and problem.text else []
    body = "".join(f"{_one_line(line).lstrip('~')}\n" for line in lines)
    variables = {f"MESOS_ACTOR_JOB_{name}": _one_line(value) for name, value in facts.items()}
    return Mail(_one_line(f"Job {number} ({notice.name}) of {notice.owner}: {news}"), body, variables)


class NoticesPort(BasePort):
    """The master's port that mails notices of jobs. `program` is the setting `mail_program`."""

    def __init__(self, program: str) -> None:
        self._program = program
        self._threads = Threads(1, "notices")

    def close(self) -> None:
        self._threads.close()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not (may_send(ACCEPTS, principal, message) and isinstance(message, SendNotice)):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return

        queue = f"of {message.owner}"
        if self._threads.unfinished(queue) >= MAX_WAITING:
            self._report(message, f"{MAX_WAITING:,} notices of its owner wait for the mail program")
        else:
            self._threads.run(partial(self._deliver, message), partial(self._report, message), queue)

    def _deliver(self, notice: SendNotice) -> str:
        """Mail the notice. Returns why that has failed, if it has."""
        mail = compose_mail(notice)
        try:
            run_mail_program(self._program, mail.subject, notice.recipients, mail.variables, mail.body)
        except (OSError, ValueError, subprocess.SubprocessError) as error:
            return str(error)
        return ""

    def _report(self, notice: SendNotice, problem: str) -> None:
        if problem:
            self._outlet.log("mail_failed", "warning", text=f"job {id_number(notice.framework_id)}: {problem}")
