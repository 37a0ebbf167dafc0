"""What a replica refuses while its disk is full, and when it leaves the lead to others."""

from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.disk import DiskSpace
from mesos_actor.protocol.messages.registry import AdmitFramework, MarkUnreachable
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.raft.disk_status import STEP_DOWN_US, DiskStatus

NEW = AdmitFramework(FrameworkInfo("f"), "", 0)  # type: ignore[arg-type]
OLD = MarkUnreachable(AgentId("a"), 0)
FULL = DiskSpace(1, 9, "space", 0, "the disk of /w is full")


class Clock:
    now_us = 1_000


def test_with_little_space_only_new_work_is_refused() -> None:
    disk_status = DiskStatus(lambda: Clock.now_us)
    assert disk_status.refusal(NEW) == ""
    assert disk_status.condition == ""

    assert disk_status.record_space(FULL) is True
    assert disk_status.record_space(FULL) is False
    assert "takes nothing new: the disk of /w is full" in disk_status.refusal(NEW)
    assert disk_status.refusal(OLD) == ""
    assert disk_status.condition == FULL.text
    assert disk_status.since_us == 1_000
    assert not disk_status.record_space(DiskSpace(20, 0))
    assert disk_status.refusal(NEW) == ""
    assert disk_status.condition == ""


def test_a_full_disk_refuses_all_writes_and_later_gives_up_leadership() -> None:
    clock = Clock()
    disk_status = DiskStatus(lambda: clock.now_us)

    assert disk_status.record_failure("/w: the disk is full") is True
    assert disk_status.record_failure("/w: it is read-only") is False
    assert disk_status.refusal(OLD) == "This master can keep nothing now: /w: it is read-only"
    assert disk_status.condition == "nothing can be kept: /w: it is read-only"
    assert not disk_status.must_step_down()
    clock.now_us += STEP_DOWN_US
    assert disk_status.must_step_down()
    disk_status.blocked_since_us = 0
    assert not disk_status.must_step_down()


@pytest.mark.parametrize(("leads", "others"), [(True, ("b",)), (True, ()), (False, ("b",))])
def test_a_read_only_disk_takes_nothing_and_who_leads_others_hands_over(leads: bool, others: tuple[str, ...]) -> None:
    asked: list[str] = []
    leadership = SimpleNamespace(transfer=asked.append)
    replica = cast(Any, SimpleNamespace(engine=SimpleNamespace(leads=leads, others=others), leadership=leadership))
    disk_status = DiskStatus(lambda: Clock.now_us)

    disk_status.on_disk(ReportCondition("clock", "it was set"), replica, lambda *_, **__: None)
    assert disk_status.refusal(OLD) == ""
    disk_status.on_disk(ReportCondition("disk-read-only", "/w: it is read-only"), replica, lambda *_, **__: None)
    assert disk_status.refusal(OLD) == "This master can keep nothing now: /w: it is read-only"
    assert disk_status.condition == "nothing can be kept: /w: it is read-only"
    assert disk_status.since_us == 1_000
    assert len(asked) == (leads and bool(others))
    disk_status.on_disk(ReportCondition("disk-read-only"), replica, lambda *_, **__: None)
    assert disk_status.refusal(NEW) == ""
    assert disk_status.condition == ""


@pytest.mark.parametrize(
    ("refusal", "expected"), [("", "another master is asked to lead"), ("none is up", "none is up")]
)
def test_a_leader_with_a_full_disk_logs_whether_it_can_hand_over(refusal: str, expected: str) -> None:
    replica, log = Mock(), Mock()
    replica.leadership.transfer.return_value = refusal

    DiskStatus(lambda: Clock.now_us).on_disk(FULL, replica, log)

    log.assert_called_with("registry_hands_over", text=expected)
