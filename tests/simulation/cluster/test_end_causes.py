"""The first end that a framework hears of has its cause or result, also if its master has just restarted."""

from collections.abc import Sequence

import pytest

from mesos_actor import (
    Executor,
    Framework,
    Offer,
    PythonExecutor,
    Reason,
    Resources,
    Status,
    Task,
    TaskState,
    command_task,
    is_terminal,
)
from mesos_actor.testing import Run, cluster


class OneTask(Framework):
    failover_timeout_s = 3_600
    has_launched = False
    first_end: Status | None = None

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.has_launched:
            self.decline(offers)
            return
        self.has_launched = True
        self.accept(offers[0], [command_task("t", ["work"], offers[0].resources)])

    def on_update(self, status: Status) -> None:
        if is_terminal(status.state):
            self.first_end = self.first_end or status


def first_end(run: Run, crashing_hosts: Sequence[str], lost_message: int) -> Status:
    sim = cluster(agents=1, runs=lambda _launch: run)
    framework = sim.spawn(OneTask())
    sim.run(1)
    sim.faults.drop("agent0", "master", nth=lost_message)
    for host in crashing_hosts:
        sim.faults.crash(host, machine=True, restart_after_s=1)

    sim.until(lambda: framework.first_end is not None, within_s=120)
    assert framework.first_end is not None
    return framework.first_end


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "crashing_hosts", "cause"),
    [
        (Run(duration_us=None), ["agent0", "master"], (Reason.EXIT_STATUS_UNKNOWN, None, None)),
        (Run(duration_us=1_500_000, exit_status=75), ["master"], (Reason.COMMAND_FAILED, 75, None)),
        (Run(duration_us=1_500_000, signal=11), ["master"], (Reason.COMMAND_FAILED, None, 11)),
    ],
)
def test_the_cause_of_an_end_survives_any_lost_agent_message(
    run: Run, crashing_hosts: list[str], cause: object
) -> None:
    ends = [first_end(run, crashing_hosts, lost_message) for lost_message in range(2, 12)]

    assert {(end.reason, end.exit_status, end.signal) for end in ends} == {cause}
    assert any(end.is_reconciled_end for end in ends)


class SlowWorker(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.RUNNING)
        self.set_timer(task.task_id, 1.5)

    def on_timer(self, name: str) -> None:
        self.update(name, TaskState.FINISHED, data=b"result")


class EagerToKnow(OneTask):
    """By default it asks so often that an answer overtakes any update that has to be repeated."""

    worker = PythonExecutor(SlowWorker)

    def __init__(self, asks_every_s: float = 0.2) -> None:
        self.asks_every_s = asks_every_s
        self.updates: list[Status] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.has_launched:
            self.decline(offers)
            return
        self.has_launched = True
        self.accept(offers[0], [self.worker.task("t", Resources.of(cpus=1, mem=32))])
        self.set_timer("ask", self.asks_every_s)

    def on_update(self, status: Status) -> None:
        super().on_update(status)
        self.updates.append(status)

    def on_timer(self, name: str) -> None:
        self.reconcile(["t"])
        self.set_timer(name, self.asks_every_s)


@pytest.mark.slow
@pytest.mark.parametrize("master_crashes", [False, True])
@pytest.mark.parametrize(("source", "destination"), [("agent0", "master"), ("master", "framework0")])
def test_the_first_end_has_the_executors_result_whichever_message_is_lost(
    source: str, destination: str, master_crashes: bool
) -> None:
    for lost_message in range(2, 22):
        sim = cluster(agents=1)
        framework = sim.spawn(EagerToKnow())
        sim.faults.drop(source, destination, nth=lost_message)
        sim.run(1)
        if master_crashes:
            sim.faults.crash("master", machine=True, restart_after_s=1)

        sim.run(60)

        assert framework.first_end is not None, lost_message
        assert framework.first_end.data == b"result", lost_message


def test_the_first_end_from_a_host_that_returns_has_the_executors_result() -> None:
    sim = cluster(agents=1)
    framework = sim.spawn(EagerToKnow(asks_every_s=1_000))
    sim.faults.cut("agent0", "master", at_s=1, for_s=100)

    sim.run(200)

    assert TaskState.UNREACHABLE in [status.state for status in framework.updates]
    assert framework.first_end is not None
    assert framework.first_end.data == b"result"


class NeverAcknowledges(EagerToKnow):
    manual_acknowledge = True


def test_the_answer_about_an_unacknowledged_end_has_the_result() -> None:
    sim = cluster(agents=1)
    framework = sim.spawn(NeverAcknowledges(asks_every_s=10))

    sim.run(15)

    answers = [status for status in framework.updates if status.reason is Reason.RECONCILIATION]
    assert [answer.data for answer in answers] == [b"result"]
