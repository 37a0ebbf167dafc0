"""A drain by the command line, of a service whose scheduler the cluster runs."""

from __future__ import annotations

import json

from tests.cluster.real_cluster import Cluster


def test_a_copy_stays_until_another_host_has_replaced_it(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    spec = {"name": "web", "command": ["sleep", "86400"], "cpus": 0.1, "update": {"healthy_after": "200ms"}}
    patient = ("--timeout", "60")
    bare.ok("service", "apply", bare.write_file("web.json", json.dumps(spec)), "--wait", *patient)

    bare.ok("drain", "h1", "--reason", "new disk", *patient)
    assert "draining (new disk) and has 1 task\n" in bare.ok("why", "h1", *patient)
    assert "job web (" in bare.ok("why", "web", *patient)
    bare.start_agent("h2")

    assert bare.ok("drain", "h1", "--watch", *patient).endswith(": drained\n")
    event = json.loads(bare.ok("events", "--kind", "task-killed", "--host", "h1", "--json", *patient))
    assert event["cause"].startswith("its job asked for it during a drain")
