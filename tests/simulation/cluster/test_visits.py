"""A visit passes on a sound cluster, and fails the run when the cluster tells or allows something wrong."""

from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection import queries
from mesos_actor.actors.master_parts.state.key_table import KeyTable
from mesos_actor.features.jobs.report.builder import ReportBuilder
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.testing import cluster, workload
from tests.features.jobs.job_cluster import ask, data_of

AT_US = 2 * SECOND_US
BATCH = workload.sleepers(2, 100)
MISTAKES = [
    (workload.LookAround(AT_US), queries, "answer", lambda *_: "no such list", "no such list"),
    (workload.ShowJob(AT_US, "sleepers"), ReportBuilder, "_count_instances", lambda _: {"finished": 2}, "0 tasks have"),
    (workload.TryFile(AT_US, BATCH), BatchSpec, "check_names", lambda _: 1 / 0, "ZeroDivisionError"),
    (workload.EnterTask(AT_US, "sleepers"), Access, "may", lambda *_: True, "stranger"),
    (workload.InviteGuest(AT_US), KeyTable, "rows", lambda *_: (), "is not listed"),
]


def visit(step: workload.AnyStep) -> None:
    sim = cluster(agents=1)
    if isinstance(step, workload.InviteGuest):  # nobody is invited without the access table
        rule = AccessRule("ann", users=("ann",), roles=(Role("*"),))
        data_of(ask(sim, ChangeAccess(OperationId("table"), (rule,), enforced=True), "cluster"))
    sim.play([workload.RunJob(0, BATCH, "ann"), step])
    sim.run(8)


@pytest.mark.parametrize(("step", "owner", "name", "mistake", "told"), MISTAKES, ids=[row[2] for row in MISTAKES])
def test_a_visit_notices_a_mistake(
    step: workload.AnyStep, owner: object, name: str, mistake: Any, told: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    visit(step)

    monkeypatch.setattr(owner, name, mistake)
    with pytest.raises(AssertionError, match=told):
        visit(step)
