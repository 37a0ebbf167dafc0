"""Native drivers: libprocess messages in and out, as recorded between Mesos 1.11.0 and its driver."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from mesos_actor.protocol.ids import Principal, UpdateId, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import ClosePeer, HttpRequest, HttpResponse, PeerGone, PeerMessage
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    Decline,
    Kill,
    Offers,
    Reconcile,
    Refused,
    Revive,
    Subscribe,
    Suppress,
    Teardown,
    ToExecutor,
    Unsubscribe,
)
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from tests.features.mesos_api.scheduler.scheduler_bench import FRAMEWORK, INFO, MASTERS, Bench, offer, update

DRIVER = "scheduler-1@10.0.0.9:4711"
NAME = "native-framework-1"


class DriverBench(Bench):
    """The gateway, and one driver's end of the conversation."""

    principal = Principal("alice")

    def call(self, kind: str, peer: str = DRIVER, framework: bool = True, **payload: Any) -> int:
        """Send a call; the status of the answer."""
        call = {"type": kind, kind.lower(): payload} | ({"framework_id": {"value": FRAMEWORK}} if framework else {})
        return self.send("mesos.scheduler.Call", call, peer)

    def legacy(self, name: str, **fields: Any) -> int:
        """Send one of the messages that preceded calls; the status of the answer."""
        return self.send(f"mesos.internal.{name}Message", fields, DRIVER)

    def send(self, kind: str, message: dict[str, Any], peer: str) -> int:
        self.exchange += 1
        request = HttpRequest(
            self.exchange,
            "POST",
            f"/master/{kind}",
            headers={"libprocess-from": peer},
            body=write_protobuf(kind, message),
            principal=self.principal,
            here="10.0.0.1:5050",
            peer="10.0.0.9",
        )
        self.give("gateway", request, local("http"))
        ((_, response),) = self.take(HttpResponse)
        return int(response.status)

    def messages(self) -> list[tuple[str, dict[str, Any]]]:
        """What the driver was sent."""
        found = [message for _, message in self.take(PeerMessage)]
        assert {(one.to, one.sender) for one in found} <= {(DRIVER, "master@10.0.0.1:5050")}
        return [(one.name.rpartition(".")[2], read_protobuf(one.name, one.body)) for one in found]

    def register(self) -> None:
        assert self.call("SUBSCRIBE", framework=False, framework_info=INFO) == 202
        self.lead(NAME)


@pytest.fixture
def bench() -> DriverBench:
    return DriverBench()


def test_a_driver_is_registered_offered_and_told(bench: DriverBench) -> None:
    bench.register()
    ((name, registered),) = bench.messages()
    bench.give(NAME, Offers((offer(),)))
    ((offers_name, offers),) = bench.messages()
    bench.give(NAME, update(1, TaskState.FAILED))
    ((update_name, told),) = bench.messages()
    status = told["update"]["status"]
    ids = {field: status[field] for field in ("agent_id", "task_id")}
    assert bench.call("ACKNOWLEDGE", **ids, uuid=told["update"]["uuid"]) == 202

    assert name == "FrameworkRegisteredMessage"
    assert offers_name == "ResourceOffersMessage"
    assert registered["framework_id"] == {"value": FRAMEWORK}
    assert offers["pids"] == ["slave(1)@10.0.0.7:5051"]
    assert offers["offers"][0]["hostname"] == "h"
    assert update_name == "StatusUpdateMessage"
    assert status["state"] == "TASK_FAILED"
    assert told["pid"] == offers["pids"][0]
    bench.fire("native-framework-1", "flush")
    assert [message.update_id for _, message in bench.take(Acknowledge)] == ["t.0:1"]


def test_a_repeated_registration_is_answered_again_and_makes_no_second_framework(bench: DriverBench) -> None:
    bench.register()
    first = bench.messages()
    bench.call("SUBSCRIBE", framework=False, framework_info=INFO)

    assert bench.messages() == first
    assert [name for name in bench.actors if name.startswith("native")] == [NAME]


def test_a_masters_own_word_names_no_mailbox(bench: DriverBench) -> None:
    """Or the driver would acknowledge it."""
    bench.register()
    bench.messages()
    bench.call("KILL", task_id={"value": "nobody"})
    assert bench.take(Kill)
    told = update(1, TaskState.UNKNOWN)
    bench.give(NAME, replace(told, status=replace(told.status, update_id=UpdateId(""))))

    ((_, message),) = bench.messages()
    assert message["update"]["status"]["state"] == "TASK_LOST"
    assert "uuid" not in message["update"]
    assert "pid" not in message


def test_a_driver_whose_connection_ends_is_away(bench: DriverBench) -> None:
    bench.register()
    bench.give("gateway", PeerGone(DRIVER), local("libprocess"))

    assert [to for to, _ in bench.take(Unsubscribe)] == [MASTERS[0]]
    assert bench.call("REVIVE") == 202
    assert NAME in bench.actors


def test_a_replaced_driver_is_notified(bench: DriverBench) -> None:
    bench.register()
    bench.messages()
    bench.give(NAME, Refused("failed-over", "Framework failed over", fatal=True))

    assert bench.messages() == [("FrameworkErrorMessage", {"message": "Framework failed over"})]
    assert bench.take(ClosePeer)


@pytest.mark.parametrize("is_legacy", [False, True])
@pytest.mark.parametrize("force", [False, True])
def test_a_driver_without_force_yields(bench: DriverBench, force: bool, is_legacy: bool) -> None:
    info = INFO | {"id": {"value": FRAMEWORK}}
    if is_legacy:
        bench.legacy("ReregisterFramework", framework=info, failover=force)
    else:
        bench.call("SUBSCRIBE", framework_info=info, force=force)

    assert [(one.driver, one.yields) for _, one in bench.take(Subscribe)] == [(DRIVER, not force)]


def test_a_driver_that_has_moved_gets_no_error_from_its_former_gateway(bench: DriverBench) -> None:
    bench.register()
    bench.messages()
    bench.give(NAME, Refused("moved", "Framework failed over", fatal=True))

    assert bench.messages() == []
    assert bench.take(ClosePeer)


def test_another_principal_on_the_drivers_host_cannot_act_for_it(bench: DriverBench) -> None:
    bench.register()
    bench.principal = Principal("bob")

    assert bench.call("KILL", task_id={"value": "t"}) == 403
    assert bench.take(Kill) == []


@pytest.mark.parametrize(
    "peer",
    [
        "",
        "scheduler@10.0.0.8:1",
        "scheduler@10.0.0.9",
        "scheduler@10.0.0.9:65536",
        "@10.0.0.9:1",
        "scheduler?@10.0.0.9:1",
    ],
)
def test_only_the_address_that_a_call_comes_from_is_answered(bench: DriverBench, peer: str) -> None:
    """Or anybody could have others sent to."""
    assert bench.call("SUBSCRIBE", peer=peer, framework=False, framework_info=INFO) == 403
    assert [name for name in bench.actors if name.startswith("native")] == []


OURS = {"framework_id": {"value": FRAMEWORK}}
AGENT, TASK = {"agent_id": {"value": offer().agent_id}}, {"task_id": {"value": "t"}}
OFFERED = {"offer_ids": [{"value": offer().offer_id}], "filters": {"refuse_seconds": 2.0}}


@pytest.mark.parametrize(
    ("name", "fields", "forwarded"),
    [
        ("UnregisterFramework", {}, Teardown),
        ("DeactivateFramework", {}, Suppress),
        ("ReviveOffers", {}, Revive),
        ("LaunchTasks", OFFERED, Decline),
        ("LaunchTasks", OFFERED | {"tasks": [task_info("t", AGENT, "true")]}, Accept),
        ("KillTask", TASK, Kill),
        ("ReconcileTasks", {"statuses": [TASK | {"state": "TASK_RUNNING"}]}, Reconcile),
        ("FrameworkToExecutor", AGENT | {"executor_id": {"value": "e"}, "data": b"ping"}, ToExecutor),
    ],
)
def test_a_legacy_message_has_the_effect_of_its_call(
    bench: DriverBench, name: str, fields: dict[str, Any], forwarded: type[Message]
) -> None:
    assert bench.legacy("RegisterFramework", framework=INFO) == 202
    bench.lead(NAME)
    bench.give(NAME, Offers((offer(),)))

    assert bench.legacy(name, **OURS, **fields) == 202
    assert [to for to, _ in bench.take(forwarded)] == [MASTERS[0]]


def test_a_legacy_driver_reregisters_with_its_id_and_acknowledges(bench: DriverBench) -> None:
    bench.legacy("ReregisterFramework", framework=INFO | {"id": OURS["framework_id"]}, failover=True)
    assert [message.framework_id for _, message in bench.sent if isinstance(message, Subscribe)] == [FRAMEWORK]
    bench.lead(NAME)
    bench.give(NAME, update(1, TaskState.FAILED))
    told = bench.messages()[-1][1]["update"]
    ids = {field: told["status"][field] for field in ("agent_id", "task_id", "uuid")}

    bench.legacy("StatusUpdateAcknowledgement", **OURS, **ids)
    bench.fire(NAME, "flush")

    assert [message.update_id for _, message in bench.take(Acknowledge)] == ["t.0:1"]
