"""Reads a cluster's list of problems."""

import json
import random
from typing import Any

from mesos_actor.actors.actor import Context, Send
from mesos_actor.protocol.ids import Address, Node, OperationId
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.testing import SimCluster


def rows(sim: SimCluster, what: str, **match: str) -> list[Any]:
    leader = sim.leading_host()
    assert leader is not None
    ctx = Context("master", Node("tcp://m:1"), leader.host.clock_us(), random.Random(0))
    sim.leader.led.operators.on_query(ctx, Address("peer:x/client"), Query(OperationId("q"), what, match))
    (sent,) = ctx.effects
    assert isinstance(sent, Send) and isinstance(sent.message, QueryResult)
    return [json.loads(row) for row in sent.message.rows]


def titles(sim: SimCluster) -> list[tuple[str, str, str]]:
    return [(row["severity"], row["kind"], row["title"]) for row in rows(sim, "problems")]
