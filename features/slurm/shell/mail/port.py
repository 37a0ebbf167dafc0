"""The `mail` port of a master. Each SendMail gets a process of `letters`, whose mails go to the outbox."""

import sys
import tempfile
from collections.abc import Callable, Mapping
from functools import partial

import msgspec

from mesos_actor.features.jobs.hosting.outbox import Letter
from mesos_actor.features.slurm.mail import JOB_TIMEOUT_S
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.jobs import MailSent, SendMail
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system.operator_programs import read_end, run_operator_program
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: Mapping[type[Message], Sender] = {SendMail: Sender.PORT}
"""The messages that the port takes, and who may send them."""


class MailPort(BasePort):
    """The port of a master that writes the mails about Slurm jobs. `post` delivers one for a master."""

    def __init__(self, post: Callable[[Letter, Address], None]) -> None:
        self._post = post
        self._threads = Threads(1, "mail")

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, SendMail):
            self._threads.run(partial(_write_letters, message), partial(self._answer, sender))
        elif not isinstance(message, Refused):  # a master that has ceased to lead refuses our answer
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        self._threads.close()

    def _answer(self, master: Address, result: tuple[list[Letter], str]) -> None:
        letters, problem = result
        for letter in letters:
            self._post(letter, master)
        self._outlet.send(master, MailSent(problem[-MAX_ID_CHARS:]))


def _write_letters(message: SendMail) -> tuple[list[Letter], str]:
    """Return the mails that are due, and why some are missing."""
    command = [sys.executable, "-P", "-m", "mesos_actor.slurm", "mail"]
    lines = b"\n".join(message.changes)
    timeout_s = JOB_TIMEOUT_S * (len(message.changes) + 1)
    try:
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            end = run_operator_program(command, timeout_s=timeout_s, stdin=lines, stdout=output, stderr=errors)
            problem = read_end(errors) or (end.failure and f"writing the mails has failed: {end.failure}")
            output.seek(0)
            return [msgspec.json.decode(line, type=Letter) for line in output if line.endswith(b"\n")], problem
    except (OSError, msgspec.DecodeError) as error:
        return [], str(error)
