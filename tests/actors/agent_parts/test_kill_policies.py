"""Grace periods, signals and executor shutdowns, from a framework's call to the task's end."""

import pytest

from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Status, Task
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.world.commands import Run
from tests.features.mesos_api.agent.http_scene import Owner, on_executor, sleeper
from tests.features.mesos_api.mesos_client import Client


class Interrupting(Owner):
    def __init__(self, number: int, *more: Task) -> None:
        super().__init__([sleeper("t"), *more])
        self.number = number
        self.results: list[tuple[bool, str]] = []

    def on_update(self, status: Status) -> None:
        super().on_update(status)
        if status.state == "RUNNING":
            self.send_signal(status, self.number, "signal")
            self.shut_down_executor(status.agent_id, "e")

    def on_operation(self, result: OperationResult) -> None:
        self.results.append((result.ok, result.reason))


@pytest.mark.parametrize(("number", "result", "received"), [(10, (True, ""), 10), (99, (False, "invalid"), None)])
def test_a_framework_signals_a_task_and_stops_an_executor(number: int, result: object, received: int | None) -> None:
    sim = cluster(1)
    owner = sim.spawn(Interrupting(number, on_executor("u", "e")))
    sim.run(10)

    last = {status.task_id[0]: status for status in owner.statuses}
    assert owner.results == [result]
    assert last["t"].signal == received
    assert last["u"].reason == "EXECUTOR_TERMINATED"


def test_the_grace_period_of_a_mesos_kill_overrides_the_tasks_and_can_only_be_shortened(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("mesos_actor.simulation.world.commands.Run", lambda **fields: Run(**fields, ignores_term=True))
    client = Client().subscribe().launch()

    def states_after(grace_s: int, wait_s: int) -> list[str]:
        client.call("KILL", task_id={"value": "t"}, kill_policy={"grace_period": {"nanoseconds": grace_s * 10**9}})
        return client.wait(wait_s).all("UPDATE", "state")

    assert states_after(100, 10) == []
    assert states_after(10, 5) == []
    assert states_after(100, 6) == ["TASK_KILLED"]
