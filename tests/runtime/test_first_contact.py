"""No client waits for ever, or in silence, for a cluster that is not there."""

import pytest

from mesos_actor import ClusterExecutor, Commands, Framework, Unavailable, run
from mesos_actor.protocol import environment
from mesos_actor.runtime import session
from mesos_actor.runtime.logs import MemoryLog
from tests.patience import PATIENCE_S

pytestmark = [pytest.mark.zmq, pytest.mark.slow]
NOBODY = "127.0.0.1:1"
PROBLEM = f"no leading master answers at {NOBODY}"


@pytest.fixture(autouse=True)
def _short_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "FIRST_CONTACT_WARNING_S", 0.1)
    monkeypatch.setattr(session, "FIRST_CONTACT_LIMIT_S", 0.5)


class Patient(Framework):
    failover_timeout_s = 3_600

    def on_timer(self, name: str) -> None:
        self.stop(failover=True)


def test_a_new_framework_warns_and_gives_up(caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(Unavailable, match=PROBLEM):
        run(Patient(), NOBODY)

    assert f"{PROBLEM}; trying for" in caplog.text


def test_a_framework_in_a_task_waits_out_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    class Nested(Patient):
        def on_start(self) -> None:
            self.set_timer("leave", 3 * session.FIRST_CONTACT_LIMIT_S)

    monkeypatch.setenv(environment.CONTAINER_ID, "c")

    assert run(Nested(), NOBODY, log=MemoryLog()).run_has_ended


def test_a_call_fails_with_the_cause() -> None:
    with pytest.raises(Exception, match=PROBLEM), ClusterExecutor(masters=NOBODY) as calls:
        calls.submit(abs, -1).result(PATIENCE_S)


def test_a_command_fails_with_the_cause() -> None:
    with Commands(masters=NOBODY) as commands:
        result = commands.start("true").done.result(PATIENCE_S)

    assert not result.ok
    assert PROBLEM in result.message
