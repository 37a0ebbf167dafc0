"""Reports container exits to the agent, and resends them until they are acknowledged.

The agent may crash between receiving an exit and persisting it, so only ForgetContainer counts as acknowledgement.
Failed launches are also remembered, so that a repeated launch or a kill gets the same reply.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any

from msgspec.structs import asdict, replace

from mesos_actor.isolation.pipeline.isolator import Ending, Limitation
from mesos_actor.isolation.pipeline.peaks import Reading
from mesos_actor.protocol.ids import Address, ContainerId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_REASON_CHARS
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    FindDigest,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
    RecoveredContainer,
    RenewLease,
    UpdateContainer,
    WriteFile,
)
from mesos_actor.protocol.messages.values import Statistics
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (
        LaunchContainer,
        RenewLease,
        UpdateContainer,
        KillContainer,
        WriteFile,
        MeasureContainers,
        RecoverContainers,
        FindDigest,
        ForgetContainer,
    ),
    Sender.PORT,
)
"""The requests of containerizer.py, accepted only from the agent in the same process."""

_SIGKILL = 9
NOT_KNOWN = "no such container is known here"
"""The text of the exit that is reported for an unknown container."""
NEVER_RAN = "killed before its command ran"
RECORD_LOST = "the launcher's record of it is damaged; whether it ran cannot be known"


def exit_of(event: dict[str, Any]) -> ContainerExited:
    """Convert the launcher's exit event to a message. Its `code` is a status, a negative signal number, or None."""
    code = event["code"]
    used = event.get("used")
    return ContainerExited(
        ContainerId(event["id"]),
        exit_status=code if code is not None and code >= 0 else None,
        signal=-code if code is not None and code < 0 else None,
        killed=event["killed"],
        text=event["text"],
        statistics=Statistics(used[0] // 1_000) if used else None,
    )


def reading_of(event: dict[str, Any]) -> Reading:
    """What the launcher's exit event tells about memory."""
    _, peak_bytes, *file_io_bytes = event.get("used") or (0, 0)
    return Reading(process_peak_bytes=peak_bytes, file_io_bytes=sum(file_io_bytes))


def recovered_of(container_id: ContainerId, pid: int, exited: ContainerExited | None) -> RecoveredContainer:
    """The recovery entry for a container. `exited` is None if it is running."""
    if exited is None:
        return RecoveredContainer(container_id, running=True, pid=pid)
    fields = asdict(exited)
    del fields["has_left_nothing"]  # only a shortcut, which a recovery does without
    return RecoveredContainer(running=False, pid=pid, **fields)


def with_cause(exited: ContainerExited, ending: Ending, limited: Limitation | None) -> ContainerExited:
    """Add the isolators' findings to `exited`: the limit that caused the exit, and the total usage. `limited` is the
    violation for which an isolator requested the kill."""
    limitation = limited or ending.limitation  # a task may have outlived a kill for memory
    has_got_sigkill = exited.signal == _SIGKILL or exited.exit_status == 128 + _SIGKILL  # as a shell reports it
    if limitation is None and has_got_sigkill and not exited.killed:
        limitation = ending.suspected

    described = limitation or ending.suspected
    texts = (exited.text, described.text if described is not None else "", ending.note)
    return replace(
        exited,
        text="; ".join(text for text in texts if text),
        limitation=limitation.kind if limitation is not None else "",
        statistics=ending.statistics or exited.statistics,
    )


EXIT_REPEAT_US = 10_000_000
"""Interval for resending unacknowledged exits."""

EXITS_A_REPEAT = 1_000
"""Maximum exits resent at a time, oldest first."""

MAX_FAILED = 10_000
"""Maximum failed launches remembered, so that a retry gets the same reply. The oldest is dropped."""


class ExitReporter:
    """Sends a containerizer's reports to its agent. `waiting` gives the unacknowledged exits, oldest first."""

    def __init__(
        self, outlet: Outlet, waiting: Callable[[], Iterable[ContainerExited]], repeat_us: int = EXIT_REPEAT_US
    ) -> None:
        self._outlet = outlet
        self._waiting = waiting
        self._repeat_us = repeat_us
        self._agent = local("agent")
        self._failed: OrderedDict[ContainerId, ContainerFailed] = OrderedDict()
        self._repeat_is_set = False
        self._held_back = self._closed = False

    def handler_of[H](
        self, sender: Address, principal: Principal, message: Message, handlers: Mapping[type[Message], H]
    ) -> H | None:
        """Return the handler for an agent's request, and send future reports to that agent. Logs and returns None for
        another sender or an unhandled message type."""
        handler = handlers.get(type(message))
        if type(message) in ACCEPTS and not may_send(ACCEPTS, principal, message):
            self._outlet.log("not_from_agent", level="warning", sender=sender, principal=principal)
            return None
        if handler is None:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)
            return None
        self._agent = sender
        return handler

    def send(self, message: Message) -> None:
        """Send `message` to the agent once."""
        self._outlet.send(self._agent, message)

    def report_exit(self, exited: ContainerExited) -> None:
        """Send the exit now, and resend it until it is acknowledged."""
        self.send(exited)
        self.repeat_later()

    def report_failure(
        self, container_id: ContainerId, reason: str, text: str, port: int = 0, wanted_bytes: int = 0
    ) -> None:
        """Report a failed launch."""
        self.send(self.remember(ContainerFailed(container_id, reason, text[:MAX_REASON_CHARS], port, wanted_bytes)))

    def remember(self, failed: ContainerFailed) -> ContainerFailed:
        """Store and return `failed`, as the reply to later requests about the container."""
        self._failed[failed.container_id] = failed
        if len(self._failed) > MAX_FAILED:
            self._failed.popitem(last=False)
        return failed

    def failed(self, container_id: ContainerId) -> ContainerFailed | None:
        """The container's launch failure, if any."""
        return self._failed.get(container_id)

    def forget(self, container_id: ContainerId) -> None:
        """Drop a launch failure that the agent has acknowledged."""
        self._failed.pop(container_id, None)

    def hold_back(self, held_back: bool) -> None:
        """Pause or resume resending. It is paused until the agent has listed the containers to recover."""
        self._held_back = held_back

    def repeat_later(self) -> None:
        """Schedule a resend of the unacknowledged exits."""
        if not self._repeat_is_set:
            self._repeat_is_set = True
            self._outlet.call_later(self._repeat_us, self._repeat)

    def _repeat(self) -> None:
        self._repeat_is_set = False
        if self._closed:
            return
        waiting = list(islice(self._waiting(), EXITS_A_REPEAT))
        for exited in waiting if not self._held_back else ():
            self.send(exited)
        if waiting:
            self.repeat_later()

    def close(self) -> None:
        """Stop resending."""
        self._closed = True
