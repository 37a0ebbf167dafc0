"""The actor of `mesos-actor page`: the web page alone, on a mirror of what the user's key may see."""

from collections.abc import Mapping, Sequence

from mesos_actor.actors.actor import Context, handles
from mesos_actor.features.gateway import routes
from mesos_actor.features.gateway.answers import answer
from mesos_actor.features.gateway.change_requests import ChangeRequests
from mesos_actor.features.gateway.mirroring.feed import Feed, FeedActor
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.features.page.server import Page
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HttpGone, HttpRequest
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, Refused
from mesos_actor.protocol.senders import Sender

NO_TOKEN = "Open the address that `mesos-actor page` printed; it has this session's token."
KEY_REFUSED = (
    "The masters refuse your key. If it has expired or was revoked, ask an operator for an invitation. "
    "Masters that have restarted know it only once a majority runs."
)


class PageServer(FeedActor):
    """The actor that serves the web page for `mesos-actor page`. Spawn it as `gateway`, in a process with the ports
    `reports` and `http`. The latter must give the user's HTTP requests a principal that sees everything: the leader and
    the agents filter and authorize by the process's key.
    """

    def __init__(self, masters: Sequence[Address], files: Mapping[str, bytes], read_only: bool = False) -> None:
        self.feed = Feed(masters, Mirror(as_client=True), lambda _ctx, _events: None, lambda: False, self._serve)
        self.change_requests = ChangeRequests(self.feed)
        self.page = Page(self.feed, None if read_only else self.change_requests, files)
        self.refusal = ""
        """Why the leader last refused to be watched."""
        self._key_refused_at = -1
        """The value of `Feed.contacts` when a master last refused the process's key."""
        self.compose(self.change_requests, self.page, self.page.polls, self.page.reads)

    def note_refused_key(self) -> None:
        """Note that a master has refused the process's key in a handshake."""
        if not self.feed.leader:
            self._key_refused_at = self.feed.contacts

    @property
    def is_key_refused(self) -> bool:
        """Whether a master has refused the key since a leader last answered."""
        return self._key_refused_at == self.feed.contacts

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if not self.page.handle_answer(ctx, sender, message):
            super().on_message(ctx, sender, message)

    def on_start(self, ctx: Context) -> None:
        self.feed.start(ctx)
        self.page.start(ctx)

    @handles(HttpRequest, sender=Sender.PORT)
    def on_request(self, ctx: Context, _sender: Address, request: HttpRequest) -> None:
        route = routes.find(self.page.routes, request.path, "/master")
        if route is not None and route.realm and not request.principal:
            # Not 401, for which a browser would ask for a password.
            answer(ctx, request, 403, KEY_REFUSED if self.is_key_refused else NO_TOKEN)
        else:
            self.feed.admit(ctx, request, route)

    def _serve(self, ctx: Context, request: HttpRequest) -> None:
        routes.dispatch(ctx, self.page.routes, request, "/master")

    @handles(HttpGone, sender=Sender.PORT)
    def on_gone(self, _ctx: Context, _sender: Address, message: HttpGone) -> None:
        self.feed.barrier.discard(message.exchange)
        self.page.gone(message.exchange)

    @handles(Refused, sender=Sender.ASKED)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        if not (self.page.refused(ctx, sender, message) or self.change_requests.refused(ctx, message)):
            self.refusal = self.refusal if message.reason in ASK_ELSEWHERE else message.text
            self.feed.refused(ctx, sender, message)
