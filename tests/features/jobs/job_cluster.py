"""A client that submits jobs to a simulated cluster and instructs them."""

import json
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.features.jobs.hosting.log import chunks_of
from mesos_actor.features.jobs.hosting.runner import make_scheduler
from mesos_actor.features.jobs.hosting.submission import SUBMISSION, Submission
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, Query, QueryResult
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.jobs import JobKind, SubmitJob
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OperationResult, Refused, Teardown
from mesos_actor.simulation.world.host import Host
from mesos_actor.testing import SimCluster

Answer = OperationResult | QueryResult | FileData | Refused


class Requester(Actor):
    """Sends one request to all masters until there is a final answer."""

    def __init__(self, sim: SimCluster, request: Message) -> None:
        self.masters, self.request = [master.address for master in sim.masters], request
        self.answers: list[Answer] = []

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "retry")

    def on_timer(self, ctx: Context, name: str) -> None:
        for master in self.masters:
            ctx.send(master, self.request)
        ctx.set_timer(name, 500_000)

    @handles(OperationResult, QueryResult, FileData, Refused)
    def on_answer(self, ctx: Context, sender: Address, message: Answer) -> None:
        if isinstance(message, QueryResult | FileData) or message.reason not in (*ASK_ELSEWHERE, "unavailable"):
            self.answers.append(message)


def ask(sim: SimCluster, request: Message, principal: str = "ann") -> OperationResult | Refused:
    answer = answer_to(sim, request, principal)
    assert not isinstance(answer, QueryResult | FileData)
    return answer


def rows(sim: SimCluster, what: str, principal: str = "ann", **match: str) -> list[Any]:
    return rows_of(sim, Query(OperationId("q"), what, match), principal)


def rows_of(sim: SimCluster, query: Message, principal: str = "ann") -> list[Any]:
    answer = answer_to(sim, query, principal)
    assert isinstance(answer, QueryResult)
    return list(map(json.loads, answer.rows))


def answer_to(sim: SimCluster, request: Message, principal: str) -> Answer:
    """Return the answer to a request from a new host, which then vanishes."""
    requester = Requester(sim, request)
    host = sim.world.add_host(f"client{len(sim.world.hosts)}", principal=principal)
    host.retired, host.restartable = True, False
    host.spawn("client", lambda: requester).start()
    sim.until(lambda: bool(requester.answers), 200)
    host.crash()
    return requester.answers[0]


def data_of(answer: OperationResult | Refused) -> str:
    assert isinstance(answer, OperationResult) and answer.ok, answer
    return answer.data.decode()


def submission(sim: SimCluster, kind: JobKind, spec: Any, padding: dict[str, bytes] | None = None) -> SubmitJob:
    """`padding`: further keys of the job's log, which take space as a spec's files do."""
    job = Submission(kind, spec)
    message = job.message(f"submit-{len(sim.world.hosts)}", make_scheduler(CronSchedule, job))
    return replace(message, chunks=chunks_of({SUBMISSION: msgspec.json.encode(job), **(padding or {})}))


def submit(sim: SimCluster, kind: JobKind, spec: Any, principal: str = "ann", **more: Any) -> FrameworkId:
    return FrameworkId(data_of(ask(sim, submission(sim, kind, spec, **more), principal)))


def instruct(sim: SimCluster, job: FrameworkId, do: str = "show", operation_id: str = "", **more: Any) -> Any:
    operation = OperationId(operation_id or f"instruct-{len(sim.world.hosts)}")
    return json.loads(data_of(ask(sim, Instruct(operation, job, json.dumps({"do": do, **more}).encode()))))


def cancel(sim: SimCluster, job: FrameworkId) -> None:
    data_of(ask(sim, Teardown(job, OperationId("cancel")), "cluster"))


def outcome(sim: SimCluster, job: FrameworkId) -> str:
    sim.until(lambda: (leader := sim.leading()) is not None and job in leader.cluster.removed, 1_200)
    return sim.leader.cluster.removed[job].outcome


def processes(sim: SimCluster) -> list[Host]:
    return [host for master in sim.masters for host in master.schedulers.running.values()]
