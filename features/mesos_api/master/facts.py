"""Data shared by the gateway's endpoints: the mirrored state, the master's identity, and metrics."""

from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.metrics.series import Metrics, mesos_named, series
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.features.gateway.mirroring.mirror import Event
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.mesos_api.conversion.mesos_names import MESOS_VERSION
from mesos_actor.features.mesos_api.conversion.translation import Json, domain_field
from mesos_actor.features.mesos_api.master import metrics
from mesos_actor.features.mesos_api.master.event_streams import MAX_STREAMS, EventStreams
from mesos_actor.features.mesos_api.master.metrics import ClusterSeries, of_quotas
from mesos_actor.features.mesos_api.master.process_endpoints import ProcessEndpoints
from mesos_actor.protocol.ids import Address, OperationId, local, node_of
from mesos_actor.protocol.messages.http import HostLoad, HttpRequest, MeasureHost
from mesos_actor.protocol.messages.watching import MeasureTerm, TermMeasured
from mesos_actor.protocol.resources.bundle import Attributes
from mesos_actor.protocol.senders import Sender

HOST = local("host")
"""Address of the port that measures the host's load."""
ANONYMOUS = "anonymous"
"""The principal of HTTP clients in a cluster without keys."""
MAX_QUESTIONS = 1_000
"""Limit on pending requests to HOST."""
MEASURE_TERM = OperationId("measure-term")
"""The id of every MeasureTerm, and the name of its timeout."""
MEASURE_US = SECOND_US
"""How long requests wait for the leader's own metrics, and for how long those are reused."""
NOT_MEASURED = TermMeasured(MEASURE_TERM)
"""The empty measurement that stands in while the leader's own metrics are unknown."""

type Tell = Callable[[Context, Metrics], None]


class Facts:
    """The gateway's source of the cluster's state, identity and metrics for its HTTP endpoints. `own` is this host's
    master.
    """

    def __init__(self, feed: Feed, streams: EventStreams, own: Address, hostname: str, attributes: Attributes) -> None:
        self.domain = domain_field(attributes)
        self.feed = feed
        self.process = ProcessEndpoints(self.flags, self.measure, "master", metrics.FAMILIES)
        self.mirror = feed.mirror
        self._streams = streams
        self._own = own
        self._hostname = hostname
        self._counts = metrics.Counts()
        self._series = ClusterSeries()
        #: Exchange -> its client, and who takes the metrics.
        self._asked: dict[int, tuple[str, Tell]] = {}
        #: The exchanges in `_asked` that wait for the leader.
        self._waiting: list[int] = []
        self._of_term = NOT_MEASURED
        self._fresh_until_us = 0

    @property
    def state(self) -> MirroredState:
        """The cluster's state as last reported by the leader."""
        return self.mirror.state

    def check_known(self) -> None:
        """Raise CallError (503) unless a leader has brought the mirror up to date."""
        if not self.feed.is_current:
            raise CallError(503, "No leader elected")

    def count(self, events: list[Event]) -> None:
        """Update the metrics' counters with the mirror's events."""
        self._counts.add_events(events, self.state)
        self._series.add_events(events)

    # -- the master ---------------------------------------------------------------------------------------------------

    def flags(self, request: HttpRequest) -> dict[str, str]:
        """Return the Mesos flags that apply to this gateway."""
        ip, _, port = request.here.rpartition(":")
        keys = str(request.principal != ANONYMOUS).lower()
        return {
            "authenticate_http_frameworks": keys,
            "authenticate_http_readonly": keys,
            "authenticate_http_readwrite": keys,
            "hostname": self._hostname,
            "http_authenticators": "basic",
            "ip": ip.strip("[]"),
            "max_operator_event_stream_subscribers": str(MAX_STREAMS),
            "port": port,
        }

    def master(self, here: str) -> Json:
        """The mesos.v1.MasterInfo for a client that reached us as `here`."""
        host, _, port = here.rpartition(":")
        host = host.strip("[]")
        octets = [int(part) for part in host.split(".")] if host.replace(".", "").isdigit() else []
        known = self.state.master
        return {
            "id": "mesos-actor" if known is None else known.cluster_id,
            "ip": int.from_bytes(bytes(octets), "little"),
            "port": int(port or 0),
            "pid": f"master@{here}",
            "hostname": self._hostname,
            "version": MESOS_VERSION,
            **self.domain,
            "address": {"hostname": self._hostname, "ip": host, "port": int(port or 0)},
            "capabilities": [{"type": "AGENT_UPDATE"}, {"type": "AGENT_DRAINING"}, {}],
        }

    def elected_s(self) -> float:
        """Return when the leader was elected, in seconds since the epoch; 0 if unknown."""
        return 0.0 if self.state.master is None else self.state.master.elected_us / SECOND_US

    def master_message(self, here: str) -> Json:
        """Return a GetMaster message."""
        elected_s = self.elected_s()
        return {"master_info": self.master(here), "start_time": elected_s, "elected_time": elected_s}

    # -- metrics ------------------------------------------------------------------------------------------------------

    def measure(self, ctx: Context, exchange: int, tell: Tell) -> None:
        """Measure the host, then call `tell` with all metrics. Raises CallError if the client may not see them, or
        too many requests are pending."""
        reader = self.mirror.reader or ""
        if not self.mirror.access.sees_all(reader):
            raise CallError(403, "403 Forbidden. The metrics describe all teams, and need the right 'view'")
        if len(self._asked) >= MAX_QUESTIONS:
            raise CallError(503)
        self._asked[exchange] = reader, tell
        if ctx.now_us < self._fresh_until_us or not self.feed.leader:
            ctx.send(HOST, MeasureHost(exchange))
            return
        if not self._waiting:
            ctx.send(self.feed.leader, MeasureTerm(MEASURE_TERM))
            ctx.set_timer(MEASURE_TERM, MEASURE_US)
        self._waiting.append(exchange)

    @handles(TermMeasured, sender=Sender.ASKED)
    def on_term_measured(self, ctx: Context, sender: Address, message: TermMeasured) -> None:
        if sender == self.feed.leader:
            ctx.cancel_timer(MEASURE_TERM)
            self._resume(ctx, message)

    @timer(MEASURE_TERM)
    def on_leader_silent(self, ctx: Context, _rest: str) -> None:
        """Answer without the leader's own metrics, as Mesos omits the metrics that time out."""
        self._resume(ctx, NOT_MEASURED)

    def _resume(self, ctx: Context, of_term: TermMeasured) -> None:
        self._of_term = of_term
        self._fresh_until_us = ctx.now_us + MEASURE_US
        while self._waiting:
            ctx.send(HOST, MeasureHost(self._waiting.pop()))

    @handles(HostLoad, sender=Sender.PORT)
    def on_host_load(self, ctx: Context, _sender: Address, message: HostLoad) -> None:
        if message.exchange in self._asked:
            reader, tell = self._asked.pop(message.exchange)
            elected = bool(self.feed.leader) and node_of(self.feed.leader) == node_of(self._own)
            state = self.state
            counts = self._counts
            of_cluster = self._series
            of_term = self._of_term if self.feed.leader else NOT_MEASURED
            if not (self.mirror.whole and self.mirror.access.sees_all(reader)):  # the table was unknown at the request
                state = MirroredState()
                counts = metrics.Counts()
                of_cluster = ClusterSeries()
                of_term = NOT_MEASURED
            known = metrics.snapshot(state, counts, len(self._streams.open), elected, ctx.now_us)
            known |= dict(of_term.metrics) | metrics.of_traffic(state, of_term.frameworks) | of_quotas(state)
            # Only the leader's gateway has the cluster's series, so that a sum over all masters is right.
            known = known | of_cluster.measure(state) if elected else mesos_named(known)
            known[series("master_is_leader")] = float(elected)
            known[series("master_has_leader")] = float(bool(self.feed.leader))
            tell(ctx, known | metrics.of_host(message))
