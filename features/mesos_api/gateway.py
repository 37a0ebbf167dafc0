"""The master's gateway: the actor that serves Apache Mesos' HTTP APIs.

The gateway of any master serves any client. It forwards calls to the leader and answers reads from a copy of the
leader's state. Paths are those of Mesos; the prefix `/master` and a trailing slash are optional.
"""

from collections.abc import Sequence

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.features.gateway import routes
from mesos_actor.features.gateway.answers import answer
from mesos_actor.features.gateway.change_requests import ChangeRequests
from mesos_actor.features.gateway.mirroring.feed import Feed, FeedActor
from mesos_actor.features.gateway.mirroring.mirror import Event, Mirror
from mesos_actor.features.mesos_api.master.endpoints import EndpointChangeRequests, Endpoints
from mesos_actor.features.mesos_api.master.event_streams import EventStreams
from mesos_actor.features.mesos_api.master.facts import MEASURE_TERM, Facts
from mesos_actor.features.mesos_api.master.operator_api import OperatorApi
from mesos_actor.features.mesos_api.scheduler.admission import Admission
from mesos_actor.features.mesos_api.scheduler.native_drivers import NativeDrivers
from mesos_actor.features.mesos_api.scheduler.scheduler_api import SchedulerApi
from mesos_actor.features.page.failover import PREFLIGHT, Failover, Origins
from mesos_actor.features.page.polls import Polls
from mesos_actor.features.page.server import Page
from mesos_actor.features.page.sign_in import Sessions, session_in
from mesos_actor.protocol.ids import Address, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import ActorFailed, FrameworkOver, HttpGone, HttpRequest
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, Refused
from mesos_actor.protocol.messages.watching import Watch
from mesos_actor.protocol.resources.bundle import Attributes
from mesos_actor.protocol.senders import Sender

PARTS = (Feed, ChangeRequests, EventStreams, Facts, Admission, SchedulerApi, NativeDrivers, Page, Polls)
"""The gateway's parts that have message handlers."""


class GatewaySettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one master's HTTP gateway."""

    masters: Sequence[Address]
    """Addresses of the masters, this host's master first."""
    hostname: str
    """The host name reported to clients."""
    attributes: Attributes = Attributes()
    """The host's attributes, which give the master's fault domain."""
    page_files: dict[str, bytes] = {}
    """The files of the web page by path. Without them no page is served."""
    page_origins: Origins = lambda: ()
    """Where an open page can go on if its master fails."""


class MasterGateway(FeedActor):
    """The actor that routes a master's HTTP requests to Mesos' APIs and the web page. Spawn it as `gateway`, beside the
    ports `http`, `host`, `reports` and `libprocess`.
    """

    def __init__(self, settings: GatewaySettings) -> None:
        self.feed = Feed(settings.masters, Mirror(), self._tell, lambda: bool(self.streams.open), self._serve)
        self.change_requests = ChangeRequests(self.feed)
        self.streams = EventStreams(self.feed.mirror)
        self.facts = Facts(self.feed, self.streams, settings.masters[0], settings.hostname, settings.attributes)
        self.admission = Admission(lambda: self.feed.leader)
        self.scheduler_api = SchedulerApi(settings.masters, self.facts.master, self.admission)
        self.drivers = NativeDrivers(settings.masters, self.facts.master, self.admission)
        operator_api = OperatorApi(self.facts, self.change_requests, self.streams)
        self.page = Page(self.feed, self.change_requests, settings.page_files, settings.page_origins)
        self.failover = Failover(settings.page_origins)
        sessions = Sessions(self.feed.mirror, self.change_requests)
        self.routes = {
            **self.page.routes,
            "/page/session": routes.Route(sessions.on_sign_in, "", reads_cluster=False),
            "/page/sign-out": routes.Route(sessions.on_sign_out, reads_cluster=False),
            "/api/v1/scheduler": routes.Route(self.scheduler_api.on_request, routes.SCHEDULER, reads_cluster=False),
            **self.drivers.routes,
            "/api/v1": routes.Route(operator_api.on_request, routes.READWRITE),
            **Endpoints(self.facts).routes,
            **EndpointChangeRequests(self.facts, operator_api).routes,
        }
        of_schedulers = (self.admission, self.scheduler_api, self.drivers)
        self.compose(
            self.change_requests, self.streams, self.facts, self.page, self.page.polls, self.page.reads, *of_schedulers
        )

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if not self.page.handle_answer(ctx, sender, message):
            super().on_message(ctx, sender, message)

    def on_start(self, ctx: Context) -> None:
        self.feed.start(ctx)
        self.page.start(ctx)

    def _tell(self, ctx: Context, events: list[Event]) -> None:
        self.facts.count(events)
        self.streams.tell(ctx, events)

    @handles(HttpRequest, sender=Sender.PORT)
    def on_request(self, ctx: Context, _sender: Address, request: HttpRequest) -> None:
        self.facts.process.verbosity.note(ctx, request)
        if self.failover.is_preflight(request):
            answer(ctx, request, 200, "", PREFLIGHT)
            return

        request = self.failover.adopt(request)
        route = routes.find(self.routes, request.path, "/master")
        is_unknown = "authorization" in request.headers and not request.principal
        if route is None or not route.realm or not is_unknown:
            self.feed.admit(ctx, request, route)
        elif self.feed.mirror.http_secrets() is None:
            answer(ctx, request, 503, "No leading master has answered yet, so the secret cannot be checked")
        elif session_in(request.headers) and not self.feed.is_current:
            # The session may be newer than the mirror. A browser takes 401 for its end, also in a sign-out.
            answer(ctx, request, 503, "No leading master answers, so the session cannot be checked")
        elif session_in(request.headers):
            # Not the challenge `Basic`, for which a browser would ask for a password.
            answer(ctx, request, 401, headers=(("WWW-Authenticate", "Bearer"),))
        else:
            self.feed.admit(ctx, request, route)

    def _serve(self, ctx: Context, request: HttpRequest) -> None:
        self.feed.mirror.reader = request.principal
        try:
            routes.dispatch(ctx, self.routes, request, "/master")
        finally:
            self.feed.mirror.reader = None

    @handles(HttpGone, sender=Sender.PORT)
    def on_gone(self, ctx: Context, _sender: Address, message: HttpGone) -> None:
        self.streams.gone(message.exchange)
        self.feed.barrier.discard(message.exchange)
        self.page.gone(message.exchange)
        self.scheduler_api.on_gone(ctx, message)

    @handles(ActorFailed, sender=Sender.PORT)
    def on_actor_failed(self, ctx: Context, _sender: Address, message: ActorFailed) -> None:
        self.scheduler_api.on_failed(ctx, message.name)
        self.drivers.forget(ctx, local(message.name))
        self.admission.release(local(message.name))

    @handles(FrameworkOver, sender=Sender.PORT)
    def on_framework_over(self, ctx: Context, sender: Address, message: FrameworkOver) -> None:
        self.scheduler_api.on_over(ctx, sender, message)
        self.drivers.forget(ctx, sender)
        self.admission.release(sender)

    @handles(Refused, sender=Sender.ASKED)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Pass the leader's refusal to the page, the change request or the watch that it concerns."""
        if self.page.refused(ctx, sender, message):
            return
        if message.operation_id == MEASURE_TERM or self.change_requests.refused(ctx, message):
            return
        if message.about in ("", Watch.__name__) or message.reason in ASK_ELSEWHERE:
            self.feed.refused(ctx, sender, message)
