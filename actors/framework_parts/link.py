"""State shared by the parts of a framework driver: its identity, its master, and access to the author's callbacks."""

from typing import Any

from mesos_actor.actors.actor import Context
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.callbacks import CallbackActor
from mesos_actor.actors.framework import Framework, info_of
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.values import FrameworkInfo


class LeaderLink:
    """The state that a framework driver's parts share: the author's framework and its connection to the
    leading master.
    """

    def __init__(self, actor: CallbackActor, author: Framework) -> None:
        self._actor = actor
        self.author = author
        self.built_in = author if isinstance(author, BuiltInFramework) else None
        """The same framework, if it is one of ours. In any other, the further names may mean something else."""
        self.framework_id = FrameworkId("")
        self.leader = Address("")
        """The leading master's mailbox while it answers, else empty."""
        self.heartbeat_us = 0
        """How long the leader may be silent before it is probed. It says so when it accepts the subscription."""
        self.teardown: Teardown | None = None
        """Set by the author's `stop`; after that, the driver only completes the teardown."""
        #: Callbacks triggered by an action; they run after the current callback has returned.
        self.deferred_callbacks: list[tuple[str, Any]] = []

    @property
    def ctx(self) -> Context:
        """The context of the current callback."""
        return self._actor.ctx

    @ctx.setter
    def ctx(self, ctx: Context) -> None:
        self._actor.ctx = ctx

    @property
    def is_attended(self) -> bool:
        """Whether the framework runs in a person's program; see `BuiltInFramework.is_attended`."""
        return self.built_in is not None and self.built_in.is_attended

    def info(self) -> FrameworkInfo:
        """Return what the framework subscribes with. Raises ConfigError for invalid attributes."""
        if self.built_in is not None:
            return self.built_in.info()
        return info_of(self.author)

    def call(self, ctx: Context, name: str, *args: Any) -> bool:
        """Run one of the author's callbacks. Returns False if the run has ended, in or before the callback."""
        return self._actor.call(ctx, name, *args)

    def is_stopping(self) -> bool:
        """Whether callbacks to the author have stopped."""
        return self.teardown is not None

    def check_running(self) -> None:
        """Raises LocalError after `stop`."""
        if self._actor.ended or self.teardown is not None:
            raise LocalError("the framework was stopped; nothing can be asked for after stop()")

    def send_to_leader(self, message: Message) -> None:
        """Send to the leading master, if there is one. State that matters later is resent after reconnection."""
        if self.leader:
            self.ctx.send(self.leader, message)
