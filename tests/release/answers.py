"""What the leader and the jobs' schedulers of a simulated cluster answer in JSON."""

from typing import Any

import msgspec

from mesos_actor.features.jobs.specs.notify import NOTIFY_QUERY
from mesos_actor.features.slurm import mail
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import Invite, PutSecret, SecretValue
from mesos_actor.protocol.messages.clients import Needs, TimeRequest
from mesos_actor.protocol.messages.hosts import ChangeMaintenance, MachineId, MaintenanceWindow
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, rows, submit

TASK = {"name": "t", "command": ["sleep", "9999"]}
SERVICE = {**TASK, "name": "web", "role": "shop", "ports": ["http"], "volume": {"name": "data", "size": 64}}
WINDOW = MaintenanceWindow((MachineId("spare"),), Unavailability(1 << 62, 1))
REQUESTS = (
    PutSecret(OperationId("secret"), Role("shop"), SecretValue("token", b"hush")),
    Invite(OperationId("invite"), "0" * 40, "", 1, 3_600_000),
    ChangeMaintenance(OperationId("window"), "add", (WINDOW,)),
)
"""These give a row to the queries that would have none, and whose rows are not declared."""


def sample_answers() -> dict[str, Any]:
    """The answer to each query that the leader knows, and to the questions that services and cron jobs take."""
    sim = cluster(1, resources="cpus:8;mem:2048;disk:1024;ports:[31000-31009]")
    service = submit(sim, "service", SERVICE)
    cron = submit(sim, "cron", {"name": "nightly", "schedule": "0 3 * * *", "task": [TASK]})
    batch = submit(sim, "batch", {"name": "large", "task": [{**TASK, "cpus": 100}]})
    instruct(sim, cron, "trigger")
    for request in REQUESTS:
        data_of(ask(sim, request, "cluster"))
    sim.run(30)

    answers = {
        "service show": instruct(sim, service),
        "service plan": instruct(sim, service, "plan", spec=SERVICE | {"cpus": 2}),
        "service history": instruct(sim, service, "history"),
        "cron show": instruct(sim, cron),
    }
    needs = Needs(Role("shop"), Resources.of(cpus=1))
    matches = {
        "why": {"framework_id": str(batch)},
        "checkpoints/find": {"checkpoint": '{"path": "out", "line": "", "number": 1}'},
        "checkpoints/handed": {"folders": "[]"},
        "endpoints": {"service": "web"},
        "fit": Needs(Role("shop"), Resources.of(cpus=100)).match(),
        "memory-share": needs.match(),
        "slurm/trial": {"demand": msgspec.json.encode(needs.demand()).decode()},
        TimeRequest.QUERY: TimeRequest(needs).match(),
    }
    operators = sim.leader.led.operators
    for name in sorted({*operators.sources, *operators.takers}):
        answers[f"query {name}"] = rows(sim, name, "cluster", **matches.get(name, {}))

    # Only a real master has these two.
    return answers | {f"query {name}": [] for name in (NOTIFY_QUERY, mail.QUERY)}
