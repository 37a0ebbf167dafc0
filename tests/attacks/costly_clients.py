"""Attacks for `slowdown.py` by clients that subscribe as frameworks and then send expensive requests, or nothing."""

import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import zmq

from mesos_actor.protocol.ids import AgentId, FrameworkId, Node, OfferId, OperationId, Role, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Decline,
    Offers,
    Reconcile,
    Subscribe,
    Subscribed,
    Suppress,
)
from mesos_actor.protocol.messages.values import Command, Filters, FrameworkInfo, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.transport.codec import Batch, read_frame
from mesos_actor.transport.security import load_keys

SILENT_FRAMEWORKS = 1_000
CROWD = 250
PAUSE_S = 0.05
SMALL = Resources.of(cpus="0.001")


class Speaker:
    """A bare socket that speaks the wire format under a client's key."""

    def __init__(self, where: str, key_dir: str) -> None:
        keys = load_keys(Path(key_dir))
        assert keys is not None
        self.context = zmq.Context()
        socket = self.context.socket(zmq.DEALER)
        socket.curve_serverkey, socket.curve_publickey = keys.server_public, keys.public
        socket.curve_secretkey = keys.secret
        socket.connect(f"tcp://{where}")
        self.socket = socket
        self.node, self.epoch, self.sent = Node(f"peer:{os.urandom(8).hex()}"), time.time_ns() // 1_000, 0

    def say(self, message: Message, sender: str = "framework") -> None:
        batch = Batch()
        batch.add("master", sender, "", message)
        self.sent += 1
        self.socket.send(batch.frame(self.node, self.epoch, self.sent))

    def hear(self, timeout_s: float) -> Iterator[Message]:
        """Yield incoming messages until none arrives for `timeout_s`."""
        while self.socket.poll(int(timeout_s * 1_000)):
            yield from (envelope.message for envelope in read_frame(self.socket.recv())[0].envelopes)

    def subscribe(self, roles: tuple[Role, ...] = (Role("*"),), sender: str = "framework") -> None:
        operation = OperationId(os.urandom(8).hex())
        self.say(Subscribe(FrameworkInfo("costly", roles=roles), operation_id=operation), sender)


def repeating(
    make: Callable[[FrameworkId], Message], roles: tuple[Role, ...] = (Role("*"),)
) -> Callable[[str, str], None]:
    """Return an attack that sends the same message repeatedly."""

    def attack(where: str, key_dir: str) -> None:
        speaker = Speaker(where, key_dir)
        speaker.subscribe(roles)
        framework = next(m.framework_id for m in speaker.hear(10) if isinstance(m, Subscribed))
        message = make(framework)
        while True:
            speaker.say(message)
            for _ in speaker.hear(PAUSE_S):
                pass

    return attack


def silent_frameworks(where: str, key_dir: str) -> None:
    """A thousand frameworks that never answer an offer."""
    speaker = Speaker(where, key_dir)
    for number in range(SILENT_FRAMEWORKS):
        speaker.subscribe(sender=f"framework{number}")
    while True:
        for _ in speaker.hear(1):
            pass


def decline_loop(where: str, key_dir: str) -> None:
    """A framework that declines every offer at once, without a filter."""
    speaker = Speaker(where, key_dir)
    speaker.subscribe()
    framework = FrameworkId("")
    while True:
        for message in speaker.hear(1):
            if isinstance(message, Subscribed):
                framework = message.framework_id
            elif isinstance(message, Offers):
                speaker.say(Decline(framework, tuple(offer.offer_id for offer in message.offers), Filters(0)))


def crowd(where: str, key_dir: str) -> None:
    """Send queries over hundreds of connections at once, keeping each one saturated."""
    speakers = [Speaker(where, key_dir) for _ in range(CROWD)]
    while True:
        for speaker in speakers:
            if speaker.socket.poll(0, zmq.POLLOUT):
                speaker.say(Query(OperationId("q"), "status"))
            for _ in speaker.hear(0):
                pass


ROLES = tuple(Role(f"r{number:03}") for number in range(1_000))


def _accept(count: int, label: str) -> Callable[[FrameworkId], Message]:
    labels = {"x": label} if label else {}
    tasks = tuple(Task(TaskId(f"t{n}"), SMALL, Command(("true",)), labels=labels) for n in range(count))
    return lambda framework: Accept(framework, (OfferId("none"),), (Launch(tasks),))


COSTLY: dict[str, Callable[[str, str], None]] = {
    "accept": repeating(_accept(10_000, "")),
    "labels": repeating(_accept(10, "x" * 1_000_000)),
    "suppress": repeating(lambda framework: Suppress(framework, ROLES[-1:] * len(ROLES)), ROLES),
    "reconcile": repeating(lambda f: Reconcile(f, tuple((TaskId(f"t{n}"), AgentId("")) for n in range(100_000)))),
    "silent-frameworks": silent_frameworks,
    "decline-loop": decline_loop,
    "crowd": crowd,
}
"""Attacks by name: called with the leading master's `host:port` and the directory of a client's key."""
