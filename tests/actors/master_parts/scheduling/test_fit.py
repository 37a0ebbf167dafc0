"""A job's scheduler can launch all that `fit` assigns to a host."""

from typing import Any, NamedTuple

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.actors.constraints import with_constraints
from mesos_actor.actors.master_parts.scheduling import ALL_SLOTS, HostSpec, Load, Peers, ResourceRequest, fit
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.placement import with_unlisted_ports
from mesos_actor.features.jobs.service.assignment import Assignment
from mesos_actor.features.jobs.service.demands import ServiceDemands
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import Address, AgentId, OfferId, Role
from mesos_actor.protocol.messages.values import AgentInfo, Demand, Offer
from mesos_actor.protocol.resources.bundle import Attributes, Resources, port_resources

WAITING = 12
LISTED_PORTS = range(1_000, 1_004)
UNLISTED_PORT = 80
CONDITIONS = ["rack==a", "rack!=a", "rack=~a|b", "exists(rack)", "!exists(rack)", "hostname!=h0"]
RELATIONS = [
    *("hostname:UNIQUE", "hostname:MAX_PER:2", "rack:UNIQUE", "rack:MAX_PER:3"),
    *("rack:CLUSTER", "rack:GROUP_BY", "rack:GROUP_BY:2", "rack:GROUP_BY:3"),
]


class DrawnHost(NamedTuple):
    """One host, as the leader and as a scheduler see it."""

    spec: HostSpec
    offer: Offer


@st.composite
def hosts(draw: st.DrawFn, name: str) -> DrawnHost:
    attributes = Attributes.parse(draw(st.sampled_from(["rack:a", "rack:a", "rack:b", "rack:c", "zone:x"])))
    free = Resources.of(cpus=draw(st.integers(1, 8)), mem=draw(st.sampled_from([64, 256, 4_096])))
    free += Resources.of(gpus=draw(st.integers(0, 3)))
    info = AgentInfo(name, Address(""), free + port_resources(LISTED_PORTS), attributes)

    free += port_resources(draw(st.sets(st.sampled_from(LISTED_PORTS))))
    unlisted = ((UNLISTED_PORT, UNLISTED_PORT),) if draw(st.booleans()) else ()
    offer = Offer(OfferId(name), AgentId(name), name, Role("*"), free, attributes, unlisted_ports=unlisted)
    return DrawnHost(HostSpec.of(AgentId(name), info), offer)


def named_ports(numbers: list[Any]) -> dict[str, Any]:
    return {f"p{index}": number for index, number in enumerate(numbers)}


PORTS = st.lists(st.sampled_from(["any", "any", 1_000, 1_003, UNLISTED_PORT]), max_size=3).filter(
    lambda numbers: all(number == "any" or numbers.count(number) == 1 for number in numbers)
)
KEYS = st.fixed_dictionaries(
    {"name": st.just("t"), "command": st.just(["true"]), "instances": st.just(WAITING)},
    optional={
        "cpus": st.sampled_from([0.5, 2, 3]),
        "mem": st.sampled_from([32, 200]),
        "gpus": st.integers(0, 2),
        "ports": PORTS.filter(bool).map(named_ports),
        "constraints": st.lists(st.sampled_from([*CONDITIONS, *RELATIONS]), max_size=2, unique=True),
        "sidecar": st.just([{"name": "side", "command": ["true"], "cpus": 0.5}]),
    },
)


def offer_for(demand: Demand, host: DrawnHost) -> tuple[Offer, int]:
    """Return the host's offer for the demand, and for how many tasks `fit` makes it."""
    request = ResourceRequest.of(demand)
    capacity = request.free_capacity_in(host.spec, host.offer.resources, ALL_SLOTS)
    if not host.offer.unlisted_ports:
        capacity -= Load(request.kinds.zero, ports=((UNLISTED_PORT, UNLISTED_PORT),))
    count = min(WAITING, fit(request, host.spec, capacity, Peers(request)).count)
    offer = with_unlisted_ports(host.offer)
    return replace(offer, assigned=((demand.key, count),)), count


@given(KEYS, hosts("h0"))
def test_a_batch_launches_what_its_offer_is_for(keys: dict[str, Any], host: DrawnHost) -> None:
    state = BatchState(batch_spec({"name": "b", "task": [keys]}))
    (queue,) = state.waiting()
    (demand,) = with_constraints([(queue.head.demand(Role("*"), WAITING), queue.head.constraints)])
    offer, count = offer_for(replace(demand, key=queue.name), host)

    assert len(state.place(offer)) == count


@given(KEYS, hosts("h0"))
def test_a_service_launches_what_its_offer_is_for(keys: dict[str, Any], host: DrawnHost) -> None:
    state = MovableService(service_spec(keys))
    (wish,) = ServiceDemands(state, {}, {}, ()).wishes(state.missing(0))
    offer, count = offer_for(*with_constraints([(wish.demand, wish.constraints)]), host)

    assert len(state.place(offer, 0, Assignment([wish], {}, ()).share_of(offer))) == count
