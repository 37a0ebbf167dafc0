"""Generated requests to every route of a master's gateway, on a simulated cluster with a running task."""

from __future__ import annotations

import random
from urllib.parse import urlencode

import pytest

from mesos_actor.actors.gateway_parts.answers import WRITERS
from tests.actors.agent_api.test_agent_endpoints import generated
from tests.actors.gateway_parts.mesos_client import Client

PARAMETERS = ("limit", "offset", "order", "jsonp", "timeout", "slave_id", "framework_id", "frameworkId", "path")


@pytest.mark.parametrize("seed", range(4))
def test_no_request_crashes_the_gateway_or_goes_unanswered(seed: int) -> None:
    client, rng = Client().subscribe().launch("sleep 100000"), random.Random(seed)
    gateway, actor = client.gateway, client.gateway.actor
    words = {
        "": ["", "-1", "0", "9" * 30, "\0", "é", "*", "r", "cpus"],
        "FrameworkID": [client.info["id"]["value"]],
        "AgentID": [client.offer["agent_id"]["value"], "x"],
        "OfferID": [client.offer["id"]["value"]],
        "TaskID": ["t", "u"],
    }
    sent = []
    for path in actor.routes:
        for method in ("GET", "POST", "PUT", "DELETE"):
            query = urlencode({name: rng.choice(words[""]) for name in rng.sample(PARAMETERS, 3)})
            body = rng.choice((rng.randbytes(20), query.encode(), b"{}", b"[{}]", b"null", b"[" * 5_000))
            headers = {"content-type": rng.choice(list(WRITERS))}
            sent.append((path, gateway.request(f"{path}?{query}", body, headers, "cluster", method)))
    for path, kind in [("/api/v1/scheduler", "scheduler.Call")] * 40 + [("/api/v1", "master.Call")] * 40:
        call, media_type = generated(rng, kind, words), rng.choice(list(WRITERS))
        if call.get("type") != "TEARDOWN":  # all later calls would only be refused
            headers = {"content-type": media_type, "mesos-stream-id": client.stream.headers["Mesos-Stream-Id"]}
            sent.append(
                (call.get("type", ""), gateway.request(path, WRITERS[media_type](kind, call), headers, "cluster"))
            )
            client.sim.run(0.05)
    client.sim.run(5)

    assert [what for what, exchange in sent if not exchange.status] == []
    assert gateway.actor is actor
    client.sim.check()
