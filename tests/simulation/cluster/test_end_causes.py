"""The first end that a framework hears of has its cause, also if it comes from a master that has just restarted."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from mesos_actor import Framework, Offer, Reason, Status, command_task, is_terminal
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
