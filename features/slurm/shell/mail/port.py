"""The `mail` port of a master. Each SendMail gets a process of `delivery`."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import threading
from collections.abc import Mapping

from mesos_actor.features.slurm.mail import JOB_TIMEOUT_S
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.jobs import MailSent, SendMail
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system.operator_programs import run_operator_program

ACCEPTS: Mapping[type[Message], Sender] = {SendMail: Sender.PORT}
"""The messages that the port takes, and who may send them."""


class MailPort(BasePort):
    """The port of a master that sends mail about Slurm jobs. `program` is the setting `mail_program`."""

    def __init__(self, program: str) -> None:
        self._program = program

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, SendMail):
            arguments = (asyncio.get_running_loop(), sender, message)
            threading.Thread(target=self._deliver, args=arguments, name="mail", daemon=True).start()
        elif not isinstance(message, Refused):  # a master that has ceased to lead refuses our answer
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        """Close the port. A delivery that has begun goes on."""

    def _deliver(self, loop: asyncio.AbstractEventLoop, sender: Address, message: SendMail) -> None:
        command = [sys.executable, "-P", "-m", "mesos_actor.slurm", "mail", self._program]
        lines = b"\n".join(message.changes)
        timeout_s = JOB_TIMEOUT_S * (len(message.changes) + 1)
        try:
            end = run_operator_program(command, timeout_s=timeout_s, stdin=lines, stdout=subprocess.PIPE)
            problem = end.tail.decode(errors="replace").strip()
            if end.failure and not problem:
                problem = f"the delivery has failed: {end.failure}"
        except OSError as error:
            problem = str(error)

        with contextlib.suppress(RuntimeError):  # the process is ending, and its loop is closed
            loop.call_soon_threadsafe(self._outlet.send, sender, MailSent(problem[-MAX_ID_CHARS:]))
