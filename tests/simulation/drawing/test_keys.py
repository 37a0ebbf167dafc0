"""The search keeps up with the product: each key and each request is drawn, or is said to have no effect on scheduling.

If a test here fails for something that you have added, draw it in simulation/drawing and teach simulation/judge what it
promises. List it below only if it cannot change when, where or how often a task runs.
"""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, get_args

import msgspec
import pytest

from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.specs.scale import ScaleTable
from mesos_actor.features.jobs.specs.services import ServiceSpec, UpdateSpec
from mesos_actor.features.pools.spec import PoolFile
from mesos_actor.protocol import instructions
from mesos_actor.protocol.messages.clients import ChangeRequest
from mesos_actor.simulation.cluster.play_jobs import check_job
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.drawing.queues import draw_queue_scene
from mesos_actor.simulation.drawing.trials import draw_trial
from mesos_actor.testing import workload
from tests.structure.sources import ROOT

SEEDS = 1_000
OF_THE_PROCESS = {
    *("shell", "env", "env_file", "secret_env", "credential", "template", "uris", "files", "packages"),
    *("cwd", "terminal", "user", "umask", "rlimits", "output", "stop_signal", "group_volumes", "reuse_container"),
    *("workdir", "oom_kill", "hidden_env"),
}
"""What a host does to start a process once the task is there. The simulated hosts run no real process. If a host cannot
do so, as for want of a file or a secret, the launch fails, and failed launches are drawn."""
NO_EFFECT: dict[type[msgspec.Struct], set[str]] = {
    # `defaults` are written into the groups before a batch is sent.
    BatchSpec: {"notify", "defaults"},
    # The rows of `table` are scheduled as the items of `each` are, which are drawn.
    TaskSpec: OF_THE_PROCESS | {"table", "item_files", "stdout", "stderr", "warn_signal"},
    # `after` is carried out by `apply`, which sends one service at a time.
    ServiceSpec: (OF_THE_PROCESS - {"env"}) | {"labels", "after", "notify", "requires_volumes"},
    UpdateSpec: set(),
    # These say where the number is read. What follows from the number is drawn.
    ScaleTable: {"https", "command", "shell", "json", "metric", "job", "port", "headers", "timeout"},
    CronTiming: {"history", "notify_every_run"},
    # These say how a provider is called, and how a machine joins.
    PoolFile: {"setup", "program", "masters", "slurm", "ec2"},
    instructions.Update: set(),
}
REQUESTS: dict[str, type[AnyStep] | None] = {
    "Teardown": workload.CancelJob,
    "KillByOperator": workload.KillTask,
    "MarkAgentGone": workload.MarkGone,
    "SetRoleWeight": workload.Weigh,
    "UpdateQuotas": workload.SetQuota,
    "ApplyTeams": workload.SetQuota,
    "UpdateTimeLimit": workload.SetTimeLimit,
    "Instruct": workload.OrderJob,
    "CordonAgent": workload.DrainAgent,
    "UncordonAgent": workload.DrainAgent,
    "ChangeMaintenance": workload.PlanMaintenance,
    "ChangeResources": workload.ReserveResources,
    "MoveVolume": workload.MoveVolume,
    "ChangeAccess": workload.FormTeam,
    "PutSecret": workload.SetSecret,
    "ApplyPool": workload.ApplyPool,
    "ReleaseRestored": workload.ReleaseRestored,
    "RemovePool": workload.RemovePool,
    "FinishUpgrade": None,  # needs two releases, so cluster/test_upgrades.py draws it
    # These decide who may do what. The invariants of access check them.
    **dict.fromkeys(("TakeOverJob", "RemoveSecret", "Invite", "RevokeKeys")),
    **dict.fromkeys(("SetHttpSecret", "SignIn")),
}
"""Each request that an operator can send -> the step that sends it, or None if it has no effect on scheduling."""
QUESTIONS = {"show", "plan", "history", "checkrights"}
SCHEDULERS = {
    "batch": ("batch/engine.py", "batch/scheduler.py"),
    "service": ("service/scheduler.py",),
    "cron": ("cron.py",),
}


@cache
def drawn() -> list[tuple[AnyStep, ...]]:
    return [draw_trial(seed)[0].work for seed in range(SEEDS)]


def tables() -> Iterator[tuple[type, dict[str, Any]]]:
    """Yield each table that is drawn, with its schema."""
    for step in (step for work in drawn() for step in work):
        if isinstance(step, workload.ApplyPool):
            yield PoolFile, step.file
        elif isinstance(step, workload.OrderJob) and isinstance(step.order, instructions.Update):
            yield instructions.Update, step.order.changes()
        elif isinstance(step, workload.RunJob):
            yield {"batch": BatchSpec, "service": ServiceSpec, "cron": CronTiming}[step.kind], step.file
            yield from ((TaskSpec, group) for group in step.file.get("task", ()))
            yield UpdateSpec, step.file.get("update", {})
            yield ScaleTable, step.file.get("scale", {})


@pytest.mark.slow
@pytest.mark.parametrize("schema", NO_EFFECT, ids=lambda schema: schema.__name__)
def test_each_key_is_drawn_or_has_no_effect_on_scheduling(schema: type[msgspec.Struct]) -> None:
    keys = {key for kind, table in tables() if kind is schema for key in table}

    assert set(schema.__struct_fields__) - keys <= NO_EFFECT[schema] <= set(schema.__struct_fields__)


def test_each_operators_request_is_drawn_or_has_no_effect_on_scheduling() -> None:
    steps = {type(step) for work in drawn() for step in work}

    assert {request.__name__ for request in get_args(ChangeRequest)} == set(REQUESTS)
    assert set(REQUESTS.values()) - steps == {None}


def test_each_kind_of_step_is_drawn() -> None:
    of_queues = [draw_queue_scene(seed).work for seed in range(50)]
    assert {type(step) for work in drawn() + of_queues for step in work} == set(get_args(AnyStep))


@pytest.mark.parametrize("kind", SCHEDULERS)
def test_each_request_that_a_job_takes_is_drawn(kind: str) -> None:
    source = "".join((ROOT / "features/jobs" / path).read_text() for path in SCHEDULERS[kind])
    named = re.findall(r"instructions\.([A-Z]\w+)", source)
    taken = {name.lower() for name in named if name != "AnyInstruction"}

    given = set()
    for work in drawn():
        names = {step.file["name"] for step in work if isinstance(step, workload.RunJob) and step.kind == kind}
        given |= {step.order.verb() for step in work if isinstance(step, workload.OrderJob) and step.job in names}
        # Their user sends these requests, which need the ids of runs or the present time.
        for step in (step for step in work if kind == "cron" and isinstance(step, workload.KeepSchedule)):
            drawn_for = {
                "rerun" if step.cron_reruns else "adoptrerun": step.rerun_us,
                "backfill": step.backfill_us,
                "cancelbackfill": step.cancel_backfill_us,
                "giveup": step.gives_up,
            }
            given |= {verb for verb, time_us in drawn_for.items() if time_us}

    assert taken - QUESTIONS == given


@pytest.mark.slow
def test_each_drawn_file_is_one_that_apply_accepts() -> None:
    for step in (step for work in drawn() for step in work):
        if isinstance(step, workload.RunJob):
            check_job(step)
