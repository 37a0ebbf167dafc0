"""A step of an update costs no more with many instances. Work is counted: the lines that run, and the items sorted."""

import builtins
import sys
from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.service.assignment import Assignment
from mesos_actor.features.jobs.service.demands import ServiceDemands
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.attributes import Attributes
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.service.service_states import S, note, offer, spec

STEPS = 10


def in_zone(zone: str) -> Offer:
    return replace(offer(), attributes=Attributes.parse(f"zone:{zone}"))


def work_of_steps(instances: int, kept_share: float, order: str, monkeypatch: pytest.MonkeyPatch) -> int:
    """Update a service, which moves to a new host with each step, and count the work after the first steps."""
    service = MovableService(spec(instances=instances, cpus=1, ports=0))
    work, now_us, plain_sorted = 0, 0, sorted

    def step() -> None:
        nonlocal now_us
        now_us += 10 * S
        for task_id, _ in service.advance(now_us):
            note(service, task_id, TaskState.KILLED, now_us)
        host = replace(in_zone("z"), agent_id=AgentId(f"a{now_us}"), resources=Resources.of(cpus=instances))
        wishes = ServiceDemands(service, {}, {}, ()).wishes(service.missing(now_us))
        host = replace(host, assigned=tuple((wish.demand.key, wish.demand.count) for wish in wishes))
        share = Assignment(wishes, {}, ()).share_of(host)
        for task in service.place(host, now_us, share):
            note(service, task.task_id, TaskState.RUNNING, now_us)
        assert service.ready == service.running >= service.progress(now_us)["healthy"]
        service.next_wake_us(now_us)

    def count_line(*_: object) -> Any:
        nonlocal work
        work += 1
        return count_line

    def counting_sorted(items: Iterable[Any], **options: Any) -> list[Any]:
        nonlocal work
        work += len(items := plain_sorted(items, **options))
        return items

    step()
    step()
    service.apply(spec(instances=int(instances * kept_share), cpus=1, ports=0, env={"V": "2"}, update={"order": order}))
    for _ in range(4):
        step()
    behind, tracer = len(service.behind), sys.gettrace()
    with monkeypatch.context() as patch:
        patch.setattr(builtins, "sorted", counting_sorted)
        sys.settrace(count_line)
        try:
            for _ in range(STEPS):
                step()
        finally:
            sys.settrace(tracer)
    assert behind - len(service.behind) == STEPS
    return work


@pytest.mark.parametrize(("kept_share", "order"), [(1, "start-first"), (1, "stop-first"), (0.5, "start-first")])
def test_a_step_costs_no_more_with_many_instances(
    kept_share: float, order: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    few, many = (work_of_steps(instances, kept_share, order, monkeypatch) for instances in (40, 400))
    assert many < 1.02 * few
