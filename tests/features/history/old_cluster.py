"""A simulated cluster with a past, and the real commands as its clients."""

import asyncio
import contextlib
import io
import shlex
import sys
from datetime import datetime
from types import SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.master import Master
from mesos_actor.apps.cli import app, events, history, logs, show
from mesos_actor.features.history.job_rows import to_row
from mesos_actor.features.history.shell.port import HistoryPort
from mesos_actor.features.history.shell.store import HistoryStore
from mesos_actor.features.slurm.shell import ended, sacct
from mesos_actor.features.slurm.shell import main as slurm
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Address, FrameworkId, Node, OperationId, Role, framework_id
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.history import DAY_US, HistoryRows
from mesos_actor.protocol.messages.registry import CollectRecords, FrameworkRecord
from mesos_actor.runtime import progress
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import period_us
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, rows, submission, submit
from tests.features.slurm.simulated import sbatch

TEAMS = {"ann": "ads", "abe": "ads", "bob": "web"}
MAX_PAST_JOBS = 10_000


def team_cluster(masters: int = 1, **options: Any) -> SimCluster:
    """Return a cluster with a history and TEAMS."""
    settings = {"history_max_age_ms": 400 * DAY_US // 1_000} | options.pop("master", {})
    sim = cluster(agents=1, masters=masters, master=settings, **options)
    rules = tuple(AccessRule(name, users=(name,), roles=(Role(role),)) for name, role in TEAMS.items())
    data_of(ask(sim, ChangeAccess(OperationId("teams"), rules, enforced=True), "cluster"))
    return sim


def batch(name: str, *command: str, **keys: Any) -> dict[str, Any]:
    return {"name": name, "task": [{"name": name, "command": list(command), "cpus": 0.1, "mem": 32, **keys}]}


def port_of(sim: SimCluster) -> HistoryPort:
    leader = sim.leading_host()
    assert leader is not None
    port = leader.host.port("history")
    assert isinstance(port, HistoryPort)
    return port


def store_of(sim: SimCluster) -> HistoryStore:
    store = port_of(sim).store
    assert store is not None
    return store


def let_the_registry_forget(sim: SimCluster) -> None:
    """Have the registry drop every ended job that it may, as it does after two weeks."""
    sim.run(3)
    led = sim.leader.led

    def collect(ctx: Context, _sender: Address, _query: Message) -> bool:
        led.registry.propose(ctx, "collect", CollectRecords(before_us=ctx.now_us))
        return False

    led.operators.takers["status"] = collect
    rows(sim, "status")
    del led.operators.takers["status"]
    sim.run(1)


def old_cluster(past_jobs: int) -> SimCluster:
    """Return a cluster on which ann's cron job `tick`, her Slurm jobs and bob's batch `other` have run so often.

    The newer half is still in the registry. Her batch `sweep` has just failed, and her service `web` runs.
    """
    sim = team_cluster(invariants=False)
    reserving = replace(submission(sim, "batch", batch("other", "true")), numbers=MAX_PAST_JOBS)
    outcome(sim, FrameworkId(data_of(ask(sim, reserving, "bob"))))
    instruct(sim, submit(sim, "cron", batch("tick", "true") | {"schedule": "@yearly"}), "trigger")
    sbatch(sim, "")
    sim.until(lambda: len(sim.leader.cluster.removed) == 3)
    sim.run(2)

    models = list(sim.leader.cluster.removed.values())
    tasks = {task.framework_id: task for task in store_of(sim).ended_tasks(after=0)}
    model_rows = [to_row(model) for model in models]
    for number in range(2, past_jobs + 2):
        model = models[number % len(models)]
        ended_us = sim.world.now_us - 2 * DAY_US - (past_jobs - number) * 60_000_000
        past_id = framework_id(sim.leader.led.tables.term.cluster_id, number, "0123456789")
        row = replace(model_rows[number % len(models)], framework_id=past_id, ended_us=ended_us)
        times = dict.fromkeys(("launched_us", "started_us", "ended_us", "seen_us"), ended_us)
        task = replace(tasks[model.framework_id], run_id=f"past-{number}", framework_id=past_id, **times)
        store_of(sim).merge([HistoryRows((task,), frameworks=(row,))])
        if number > past_jobs // 2:
            _add_to_leader(sim, replace(model, framework_id=past_id, since_us=ended_us))

    submit(sim, "service", {"name": "web", "command": ["sleep", "100000"], "cpus": 0.1, "mem": 32})
    outcome(sim, submit(sim, "batch", batch("sweep", "false", instances=2)))
    sim.run(15)
    return sim


def _add_to_leader(sim: SimCluster, record: FrameworkRecord) -> None:
    sim.leader.cluster.removed[record.framework_id] = record
    sim.leader.cluster.framework_index.put_ended(record)


class Cost(msgspec.Struct):
    """What a command has cost the cluster."""

    answer_bytes: int = 0
    leader_calls: int = 0
    sqlite_steps: int = 0


class Typed(NamedTuple):
    """The result of a command. `text` has both of its streams."""

    status: int
    text: str
    cost: Cost


class _Asker(Actor):
    def __init__(self, to: Address, request: Message) -> None:
        self._to = to
        self._request = request
        self.answer: Message | None = None

    def on_start(self, ctx: Context) -> None:
        ctx.send(self._to, self._request)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self.answer = message


class _SimChannel:
    """A client's `Channel` into the simulator."""

    keys = None

    def __init__(self, sim: SimCluster, principal: str, cost: Cost) -> None:
        self._sim = sim
        self._principal = principal
        self._cost = cost

    async def open(self) -> None:
        pass

    async def close(self) -> None:
        pass

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        world = self._sim.world
        asker = _Asker(to, message)
        host = world.add_host(f"client{len(world.hosts)}", principal=self._principal)
        host.retired = True
        host.restartable = False
        host.spawn("client", lambda: asker).start()

        deadline_us = world.now_us + 10_000_000
        self._sim.until(lambda: asker.answer is not None or world.now_us > deadline_us)
        host.crash()
        self._cost.answer_bytes += len(msgspec.msgpack.encode(asker.answer))
        return asker.answer

    async def sleep(self, seconds: float) -> None:
        self._sim.run(seconds)

    def is_absent(self, node: Node) -> bool:
        return False

    def is_connected(self, node: Node) -> bool:
        return False


def type_command(sim: SimCluster, line: str, principal: str = "ann") -> Typed:
    """Run a command of mesos-actor, without that first word, or one of Slurm's."""
    cost = Cost()
    leader = sim.leading_host()
    assert leader is not None

    def answer(_connection: Connection, ask: Any) -> Any:
        return asyncio.run(ask(Client([leader.address], None, 600, lambda *_: _SimChannel(sim, principal, cost))))

    now = datetime.fromtimestamp(sim.world.now_us / 1e6)
    output = io.TextIOWrapper(io.BytesIO(), write_through=True)
    with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        patch.setattr(Connection, "ask", answer)
        patch.setattr(Connection, "call", answer)
        patch.setattr(progress._line, "told", None)  # a new process has told nothing yet
        for module in (ended, sacct):
            patch.setattr(module, "time", SimpleNamespace(time=now.timestamp))
        patch.setattr(events, "period_us", lambda since, until, _now: period_us(since, until, now))
        patch.setattr(history, "period_us", events.period_us)
        patch.setattr(logs, "period_us", events.period_us)
        patch.setattr(show, "period_us", events.period_us)
        _count_work(sim, patch, cost)
        status = _run(shlex.split(line))

    if sim.leader.process.keeps_history:
        store_of(sim)._db.set_progress_handler(None, 0)
    output.seek(0)
    return Typed(status, output.read(), cost)


def _count_work(sim: SimCluster, patch: pytest.MonkeyPatch, cost: Cost) -> None:
    on_message = Master.on_message

    def count_call(*_: object) -> None:
        cost.leader_calls += 1

    def count_steps() -> None:
        cost.sqlite_steps += 10

    def counted(master: Master, ctx: Context, sender: Address, message: Message) -> None:
        sys.setprofile(count_call)
        try:
            on_message(master, ctx, sender, message)
        finally:
            sys.setprofile(None)

    patch.setattr(Master, "on_message", counted)
    if sim.leader.process.keeps_history:
        store_of(sim)._db.set_progress_handler(count_steps, 10)


def _run(words: list[str]) -> int:
    try:
        if words[0] in ("sacct", "squeue", "seff", "scontrol", "sinfo", "sprio", "sshare"):
            return slurm._run_command(words[0], words[1:])
        app.run(words)
    except MesosActorError as error:
        print(error)
        return 1
    except SystemExit as stopped:
        return int(stopped.code or 0)
    return 0
