"""Refuses a peer whose release is too far away, with a sentence that names the release to install.

1. A process that dials names its version in its first frame, which holds no messages.
2. The listener serves its own release and the previous one. It serves the next one too, except that a master refuses
   a newer client. A refused connection gets no link. So no message of the peer reaches an actor, no actor's message
   reaches the peer, and neither side can do half of anything.
3. The listener answers each message on such a connection with `Refused`, which the peer shows to its user or logs.
4. A process inside a task is not refused, because a task outlives an upgrade of its host, and so does the code that the
   task has loaded.
"""

from msgspec.structs import replace

from mesos_actor._version import __version__
from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import Node, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL, JOB_PRINCIPAL
from mesos_actor.transport.codec import Batch, Frame, Unreadable

OTHER_RELEASE = "other-release"
"""The reason with which a peer of an incompatible release is refused."""
MAX_RELEASE_CHARS = 40
"""The most characters of a peer's version that are kept."""
MAX_ANSWERS = 16
"""The most messages of one refused frame that are answered. One answer is enough to tell the peer."""


def release_of(version: int | str) -> str:
    """Return the release of a dialling peer, given the `version` of its first frame."""
    if isinstance(version, int):
        return "an unknown release"
    return "".join(filter(str.isprintable, version[:MAX_RELEASE_CHARS]))


def is_served(dialler: Node, version: str, principal: Principal, *, may_client_be_newer: bool) -> bool:
    """Whether a listener takes messages from a peer with this version and this key."""
    if principal.startswith((EXECUTOR_PRINCIPAL, JOB_PRINCIPAL)):
        return True
    release = releases.parse_release(version)
    if not releases.are_neighbours(release, releases.THIS):
        return False
    return release <= releases.THIS or _is_daemon(dialler) or may_client_be_newer


def describe_mismatch(listener: Node, dialler: Node, version: str) -> str:
    """Return the sentence for the users and the logs of both sides."""
    here = listener.removeprefix("tcp://")
    there = dialler.removeprefix("tcp://")
    who = "this client"
    remedy = f"install mesos-actor {releases.THIS} for the client"
    if _is_daemon(dialler):
        who = f"the daemon at {there}"
        older, host = min((releases.THIS, here), (releases.parse_release(version), there))
        step = max(releases.FIRST_ROLLING, older._replace(minor=older.minor + 1))
        remedy = f"install mesos-actor {step} at {host}"
    return f"{here} runs mesos-actor {__version__} and {who} runs {version}, so they do not work together: {remedy}"


def refusal_of(dialler: Node, text: str) -> Refused:
    """Return the refusal for the messages of `dialler`.

    A client is told to give up. A daemon is not: an agent must keep its tasks until one side has been upgraded.
    """
    return Refused(OTHER_RELEASE, text, fatal=not _is_daemon(dialler))


def answer_to(message: Message | Unreadable, refusal: Refused) -> Refused:
    """Return the refusal as the answer to this message."""
    if isinstance(message, Unreadable):
        return replace(refusal, about=message.about)
    operation_id = OperationId(getattr(message, "operation_id", ""))
    return replace(refusal, operation_id=operation_id, about=type(message).__name__)


def refuse_frame(frame: Frame, unreadable: list[Unreadable], refusal: Refused) -> Batch:
    """Return the answers to the messages of a frame. A refusal is never answered."""
    answers = Batch()
    for envelope in frame.envelopes[:MAX_ANSWERS]:
        if not isinstance(envelope.message, Refused):
            answers.add(envelope.sender, envelope.to, envelope.cause, answer_to(envelope.message, refusal))
    for item in unreadable[:MAX_ANSWERS]:
        if item.about != Refused.__name__:
            answers.add(item.sender, item.to, item.cause, answer_to(item, refusal))
    return answers


def _is_daemon(node: Node) -> bool:
    """Only masters and agents listen, and only a process that listens has an address as its name."""
    return node.startswith("tcp://")
