"""The message that simulates a frame of the lane, the direct connection to the workers of users' actors. Real frames
have sockets of their own.
"""

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Data


class LaneFrame(Message, frozen=True):
    """A simulated frame with a request to a worker of users' actors, or with `is_reply` its reply."""

    frame: Data
    is_reply: bool = False
