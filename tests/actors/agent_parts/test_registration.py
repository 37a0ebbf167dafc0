"""How long a new agent waits for the reply to its registration."""

import random

from mesos_actor.actors.actor import Context, SetTimer
from mesos_actor.actors.agent_parts.registration import NEW_AGENT_TIMEOUT_US, REGISTER_TIMER, Registration
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, AgentId, Node, Term, node_of
from mesos_actor.protocol.messages.agents import RegisterAgent
from mesos_actor.protocol.messages.records import AgentIdentityRecord
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.protocol.resources.bundle import Resources

M1, M2 = Address("tcp://m1:1/master"), Address("tcp://m2:1/master")
REQUEST = RegisterAgent(AgentInfo("a", Address("tcp://a:1/agent"), Resources()), "r")


def asking(*masters: Address, agent_id: str = "") -> tuple[Registration, Context]:
    ctx = Context("agent", Node("tcp://a:1"), 0, random.Random(0))
    settings = AgentSettings(hostname="a", masters=masters, resources=Resources())
    registration = Registration(settings, UpdateStreams(1, 1), lambda *_: REQUEST)
    registration.load(ctx, AgentIdentityRecord("r", AgentId(agent_id)))
    registration.find_leader(ctx, at_once=True)
    return registration, ctx


def is_patient(ctx: Context) -> bool:
    timers = [one for one in ctx.effects if isinstance(one, SetTimer) and one.name == REGISTER_TIMER]
    return timers[-1].delay_us > NEW_AGENT_TIMEOUT_US


def test_the_only_master_gets_one_quick_retry_and_then_time_until_its_link_breaks() -> None:
    registration, ctx = asking(M1)
    assert not is_patient(ctx)

    registration.on_register_timer(ctx)
    assert is_patient(ctx)

    registration.on_link_lost(ctx, node_of(M1))
    assert not is_patient(ctx)


def test_one_of_several_masters_gets_time_only_if_it_was_named_as_the_leader() -> None:
    registration, ctx = asking(M1, M2)
    registration.on_register_timer(ctx)
    assert not is_patient(ctx)

    registration.on_refused(ctx, M2, Refused("not-leading", "", leader=M1, term=Term(1)))
    assert is_patient(ctx)


def test_an_agent_that_has_joined_before_keeps_its_short_timeouts() -> None:
    registration, ctx = asking(M1, agent_id="c-S0")
    registration.on_register_timer(ctx)

    assert not is_patient(ctx)
