"""When the leader starts a backup, and what it reports, with a clock that the test sets."""

import subprocess
from unittest.mock import Mock

import pytest

from mesos_actor.apps.backups.port import RETRY_US, TICK_US, TIME_LIMIT_US, BackupPlan, BackupPort
from mesos_actor.protocol.messages.history import DAY_US

PLAN = BackupPlan(master="m:1", key_dir="", directory="/backups", count=7, low_bytes=0)


def test_only_a_leader_backs_up_once_a_day_and_again_after_a_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    child: Mock = Mock(returncode=0, poll=lambda: child.returncode, communicate=lambda: (b"", None))
    spawn = Mock(return_value=child)
    monkeypatch.setattr(subprocess, "Popen", spawn)
    outlet = Mock(now_us=Mock(return_value=0))
    leads = Mock(return_value=False)
    BackupPort(lambda: PLAN, leads, outlet.now_us).start(outlet)

    def starts_after(pause_us: int) -> int:
        for step_us in (pause_us, TICK_US):
            outlet.now_us.return_value += step_us
            outlet.call_later.call_args.args[1]()
        return spawn.call_count

    assert starts_after(TICK_US) == 0
    leads.return_value = True
    assert [starts_after(pause_us) for pause_us in (TICK_US, RETRY_US, DAY_US)] == [1, 1, 2]

    child.returncode = None
    assert starts_after(DAY_US) == 3
    assert starts_after(TIME_LIMIT_US) == 3
    assert child.kill.called and "within an hour" in outlet.send.call_args.args[1].text

    child.returncode = -9
    assert starts_after(TICK_US) == 4
    assert starts_after(TICK_US) == 4
    child.returncode = 0
    assert starts_after(RETRY_US) == 5
    assert outlet.send.call_args.args[1].text == ""
