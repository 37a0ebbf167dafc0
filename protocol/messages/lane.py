"""The message that stands for a frame of the lane in a simulation. Real frames have sockets of their own."""

from __future__ import annotations

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Data


class LaneFrame(Message, frozen=True):
    """A request to a worker of users' actors, or with `is_reply` its reply."""

    frame: Data
    is_reply: bool = False
