"""Each kind of actor alone, as an author would test it."""

from collections.abc import Callable, Sequence

import pytest

from mesos_actor import (
    Executor,
    Framework,
    Launch,
    LocalError,
    Offer,
    PythonExecutor,
    Resources,
    Status,
    Task,
    TaskState,
    reserve,
)
from mesos_actor.protocol import messages
from mesos_actor.protocol.messages.agents import RegisterAgent, Registered
from mesos_actor.protocol.messages.scheduler import Acknowledge, Kill, Offers, Rescind, Subscribe
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.simulation.harness import base
from mesos_actor.testing import AgentHarness, ExecutorHarness, FrameworkHarness, MasterHarness

EACH = Resources.of(cpus=1, mem=32)
HOST = "cpus:4;mem:1024"


class Doubler(Executor):
    def run_task(self, task: Task) -> bytes:
        return b"%d" % (2 * int(task.data))


class Impatient(Framework):
    roles = ("lab",)
    worker = PythonExecutor(Doubler)

    def __init__(self, launch: Callable[[Framework, Offer, list[Task]], None] = Framework.accept) -> None:
        self.launch = launch

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if "result" not in self.kept:
            self.launch(self, offers[0], [self.worker.task("t", EACH, offers[0].role.encode())])
            self.set_timer("t", 600)

    def on_timer(self, name: str) -> None:
        self.kill(name)

    def on_update(self, status: Status) -> None:
        self.persist("result", status.data)
        int(status.data)

    def on_posted(self, value: bytes) -> None:
        self.persist("posted", value)


@pytest.mark.parametrize(
    "launch",
    [
        Framework.accept,
        lambda mine, offer, tasks: mine.accept_gang([(offer, tasks)]),
        lambda mine, offer, tasks: mine.accept(offer, operations=[reserve(EACH, "lab"), Launch(tuple(tasks))]),
    ],
)
def test_an_offer_returns_every_kind_of_launch(launch: Callable[[Framework, Offer, list[Task]], None]) -> None:
    (task,) = FrameworkHarness(Impatient(launch)).offer(HOST)

    assert task.data == b"lab"


def test_time_brings_timers_and_posted_values_but_no_disconnection() -> None:
    mine = Impatient()
    harness = FrameworkHarness(mine)
    harness.offer(HOST)
    mine.post(b"hello")

    harness.wait(0)
    assert mine.kept == {"posted": b"hello"}
    harness.wait(599)
    assert not harness.messages(Kill)
    harness.wait(1)
    assert [kill.task_id for kill in harness.messages(Kill)] == ["t"]

    harness.lose_link("tcp://master:5050")
    assert not mine.connected


def test_a_restart_finds_what_was_stored_by_callbacks_that_returned() -> None:
    failed = FrameworkHarness(Impatient())
    failed.offer(HOST)
    with pytest.raises(ValueError, match="nonsense"):
        failed.update("t", TaskState.FINISHED, data=b"nonsense")

    again = FrameworkHarness(Impatient(), failed.stored)
    assert again.offer(HOST)
    again.update("t", TaskState.FINISHED, data=b"4")

    assert again.messages(Acknowledge)
    assert not FrameworkHarness(Impatient(), again.stored).offer(HOST)


def test_an_endless_timer_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    class Restless(Framework):
        def on_start(self) -> None:
            self.set_timer("spin", 0)

        def on_timer(self, name: str) -> None:
            self.set_timer(name, 0)

    monkeypatch.setattr(base, "MAX_TIMERS_AT_ONCE", 10)

    with pytest.raises(LocalError, match="spin"):
        FrameworkHarness(Restless()).wait(1)


def test_an_executor_reports_results_and_errors_once() -> None:
    harness = ExecutorHarness(Doubler())
    harness.launch("bad", b"x")
    harness.launch("good", b"21")
    harness.wait(3_600)

    assert [status.state.value for status in harness.updates] == ["RUNNING", "FAILED", "RUNNING", "FINISHED"]
    assert harness.updates[-1].data == b"42"


def test_an_executor_hears_of_a_kill() -> None:
    class Idler(Executor):
        def on_launch(self, task: Task) -> None:
            self.update(task.task_id, TaskState.RUNNING)

    harness = ExecutorHarness(Idler())
    harness.launch("t")
    harness.kill("t")

    assert harness.updates[-1].state is TaskState.KILLED


def test_a_master_offers_what_an_agent_has_registered() -> None:
    agent = AgentHarness(resources="cpus:2;mem:512")
    master = MasterHarness(offer_timeout_ms=5_000)
    master.tell(base.AGENT, agent.messages(RegisterAgent)[0])
    (registered,) = master.messages(Registered)
    agent.tell(base.MASTER, registered)
    master.tell("peer:mine/framework", Subscribe(FrameworkInfo("mine")))
    master.wait(7)

    assert master.messages(Offers)[0].offers[0].resources == Resources.of(cpus=2, mem=512)
    assert master.messages(Rescind)
    assert f"agent/{registered.agent_id}" in master.stored
    restarted = AgentHarness(agent.stored, resources="cpus:2;mem:512")
    assert restarted.actor.registration.agent_id == registered.agent_id


def test_every_message_can_be_imported_from_the_module_that_the_guide_names() -> None:
    assert {name: getattr(messages, name) for name in messages.MESSAGES} == messages.MESSAGES
    assert not hasattr(messages, "NoSuchMessage")
