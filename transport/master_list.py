"""The ports `masters`, which distribute the list of masters: a master's port publishes it, and those of agents and
clients follow it.
"""

from collections.abc import Mapping

from mesos_actor.protocol.backoff import Repeats
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Address, Node, Principal, address, node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import MasterList, WatchMasters
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort, Outlet, TimerHandle
from mesos_actor.protocol.senders import Sender, may_send

MAILBOX = "masters"
"""The name of the port that publishes or follows the list of masters."""
ACCEPTS: Mapping[type[Message], Sender] = {WatchMasters: Sender.ANYBODY, MasterList: Sender.KEY_HOLDER}
"""The messages that these ports accept, each with who may send it."""
MAX_WATCHERS = 200_000
"""The most peers that are notified of changes. Further peers get the present list only."""
LOOK_US = 1_000_000
"""The interval at which a follower checks which master it should watch."""
FIRST_REPEAT_US = 2_000_000
"""The first pause before a silent master whose link is up is asked again."""
MAX_REPEAT_US = 16_000_000
"""The longest pause before a silent master whose link is up is asked again."""


class ListPublisher(BasePort):
    """A master's port that publishes the list of masters. It notifies each peer that has asked of every change, until
    their link ends.
    """

    def __init__(self) -> None:
        self._list = MasterList()
        self._watchers: dict[Node, None] = {}

    def publish(self, masters: MasterList) -> None:
        """Send a new list to all who watch."""
        self._list = masters
        for node in self._watchers:
            self._outlet.send(address(node, MAILBOX), masters)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, WatchMasters):
            if len(self._watchers) < MAX_WATCHERS:
                self._watchers[node_of(sender)] = None
            self._outlet.send(sender, self._list)

    def on_link_lost(self, node: Node) -> None:
        self._watchers.pop(node, None)


class ListFollower:
    """The port with which an agent or a client keeps its list of masters, `masters`, up to date.

    It watches the leader that its process uses, so it needs no link of its own. After losing that, it asks one master
    after another, so that an idle client is not left behind either.
    """

    def __init__(self, masters: KnownMasters) -> None:
        self._masters = masters
        self._changes = self._turn = 0
        #: the master that was asked last, and whether it has answered; the leader that was asked last
        self._asked = Node("")
        self._has_answered = False
        self._leader = Address("")
        #: The masters that have not answered yet. A client that searches for a slow leader comes by there many times.
        self._silent: Repeats[Node] = Repeats(FIRST_REPEAT_US, MAX_REPEAT_US)
        self._timer: TimerHandle | None = None

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self.watch(self._masters[0])
        self._timer = outlet.call_later(LOOK_US, self._look)

    def watch(self, master: Address) -> None:
        """Ask this master for its list, unless it was asked last or still owes the answer."""
        if node_of(master) != self._asked:
            self._asked = node_of(master)
            self._has_answered = False
            if self._silent.admit(self._asked, self._outlet.now_us()):
                self._outlet.send(address(self._asked, MAILBOX), WatchMasters())

    def _look(self) -> None:
        self._timer = self._outlet.call_later(LOOK_US, self._look)
        if self._masters.leader != self._leader:
            self._leader = self._masters.leader
            self.watch(self._leader)
        elif not self._has_answered:
            candidates = [*filter(None, [self._leader]), *self._masters]
            self._asked = Node("")
            self._turn = self._turn + 1
            self.watch(candidates[self._turn % len(candidates)])

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._silent.settle(node_of(sender))
        if isinstance(message, MasterList | Refused) and node_of(sender) == self._asked:
            self._has_answered = True  # asking again would only be refused again
        if (
            isinstance(message, MasterList)
            and may_send(ACCEPTS, principal, message)
            and message.changes > self._changes
        ):
            self._changes = message.changes
            try:
                self._masters.learn_names(message.names, message.removed)
            except MesosActorError as error:
                text = f"the masters are now {','.join(message.names)}, which cannot be stored: {error}"
                self._outlet.log("masters_not_stored", "warning", text=text)

    def on_link_lost(self, node: Node) -> None:
        self._silent.settle(node)
        if node == self._asked:
            self._has_answered = False

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
