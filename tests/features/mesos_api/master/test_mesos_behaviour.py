"""The scheduler API compared with the measured behaviour of Apache Mesos 1.11.0, on a simulated cluster.

Each row of TABLE is a scenario and what a real master answered. DIFFERENCES lists the rows that are answered otherwise,
with the answer and the reason. captures/scheduler.jsonl has one recorded call for each shape and answer, with its ids
replaced. More malformed requests are in test_scheduler_api.py and ../encoding; the operator API and the v0
endpoints are in test_captures.py.

Reservations and volumes are in test_operations.py. ACLs, `--roles`,
`--root_submissions` and quota cannot be set up here, and no master redirects (docs/reference/http.md).
"""

import json
import re
from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from tests.features.mesos_api.master.captured_answers import captured
from tests.features.mesos_api.mesos_client import Client

T, X = {"value": "t"}, {"value": "x"}
UUID = "AAAAAAAAQACAAAAAAAAAAA=="
AWARE, MULTI = "PARTITION_AWARE", "MULTI_ROLE"
INVALID_CALL = "400|Failed to validate scheduler::Call: "
INVALID_ROLE = "'FrameworkInfo.role' is not a valid role: "
INVALID_TASK = "TASK_ERROR|REASON_TASK_INVALID|"
INVALID_OFFERS = "|REASON_INVALID_OFFERS|Task launched with invalid offers: "
RECONCILED = "|REASON_RECONCILIATION|Reconciliation: "
FIXED = "400|FrameworkInfo update is not valid: Updating 'FrameworkInfo.{}' is unsupported; attempted to update from {}"
MISMATCH = "Authenticated principal 'bob' does not match principal 'alice' set in `FrameworkInfo`"

# -- scenarios


def new(*capabilities: str, **info: Any) -> Client:
    return Client().subscribe(*capabilities, **info)


def unacknowledged() -> Client:
    return new().having(acknowledges=False).launch("true")


def decline(client: Client, **filters: float) -> Client:
    return client.call("DECLINE", offer_ids=[client.offer["id"]], filters=filters)


def change(client: Client, **info: Any) -> Client:
    return client.call("UPDATE_FRAMEWORK", framework_info=client.info | info)


def reconcile(client: Client, with_agent: bool = True) -> Client:
    return client.call(
        "RECONCILE", tasks=[{"task_id": T, "agent_id": client.offer["agent_id"] if with_agent else None}]
    )


def replaced() -> Client:
    client = new()
    old = client.stream
    return client.subscribe().having(stream=old).wait(0)


def unreachable(*capabilities: str) -> Client:
    client = new(*capabilities).launch().having(seen=[])
    client.sim.world.cut("agent0", "master")
    return client.wait(100)


def returned() -> Client:
    client = unreachable().having(seen=[])
    client.sim.world.heal("agent0", "master")
    return client.wait(70)


def gone() -> Client:
    client = new(AWARE).launch()
    return client.operate("MARK_AGENT_GONE", agent_id=client.offer["agent_id"])


def restarted(host: str) -> Client:
    client = new().launch().having(seen=[])
    client.sim.world.hosts[host].crash()
    client.sim.world.hosts[host].start()
    return client.wait(10)


def group(client: Client, **changes: object) -> Client:
    executor = {"type": "DEFAULT", "executor_id": X, "framework_id": client.info["id"], "resources": cpus(0.1)}
    launch = {"executor": executor | changes, "task_group": {"tasks": [task_info("t", client.offer, "true")]}}
    return client.accept({"type": "LAUNCH_GROUP", "launch_group": launch})


def twice(client: Client) -> Client:
    return client.launch(offers=[client.offer["id"]] * 2)


def launch_two(client: Client, **operation: object) -> Client:
    tasks = [task_info(name, client.offer, "true") for name in ("a/b", "t")]
    return client.accept({"type": "LAUNCH", "launch": {"task_infos": tasks}, **operation})


def recovering() -> Client:
    client = new().launch()
    client.sim.world.cut("agent0", "master")
    client.sim.master.crash()
    client.sim.master.start()
    return client.wait(5)


def custom(client: Client, name: str = "t") -> Client:
    return client.launch(task_id={"value": name}, command=None, executor={"executor_id": X, "command": {"value": name}})


def executor_killed() -> Client:
    client = custom(new().call("SUPPRESS"))
    (agent,) = client.sim.agents
    agent._executor_down(next(iter(agent.survivors.containers)), "crash")
    return client.wait(1)


def cpus(value: float, **fields: object) -> list[Json]:
    return [{"name": "cpus", "type": "SCALAR", "scalar": {"value": value}, **fields}]


# -- observations


def response(client: Client) -> str:
    return client.all("RESPONSE", "status", "text")[0]


def events(client: Client) -> str:
    """The status of the last call, and the events since. Heartbeats have rows of their own."""
    kinds = [str(one.get("status", one["type"])) for one in client.seen if one["type"] != "HEARTBEAT"]
    return " ".join(kinds if client.stream.is_open else [*kinds, "closed"])


def error(client: Client) -> str:
    return "".join(client.all("ERROR", "message"))


def states(client: Client) -> str:
    return " ".join(client.all("UPDATE", "state")).replace("TASK_", "")


def update(client: Client) -> str:
    return client.all("UPDATE", "state", "reason", "message")[-1]


def fields(client: Client) -> str:
    status = [one for one in client.seen if one["type"] == "UPDATE"][-1]
    return " ".join([status["source"], *sorted(status.keys() - {"type", "task_id", "state", "source", "timestamp"})])


def operation(client: Client) -> str:
    return "".join(client.all("UPDATE_OPERATION_STATUS", "state", "message"))


def without_ids(text: str) -> str:
    return re.sub(r"\S+-[OS]\d\S*", "ID", text)


def resource(client: Client) -> str:
    return str({key: value for key, value in client.offer["resources"][-1].items() if key not in cpus(0)[0]})


# fmt: off
TABLE: dict[str, tuple[Callable[[], object], object]] = {
    # subscription
    "first events": (lambda: [one["type"] for one in new().seen[1:]], ["SUBSCRIBED", "HEARTBEAT", "OFFERS"]),
    "stream headers": (lambda: list(new().stream.headers), ["Mesos-Stream-Id", "Content-Type"]),
    "heartbeats": (lambda: len(new().wait(31).all("HEARTBEAT")), 3),
    "empty user and name": (lambda: events(new(user="", name="")), "200 SUBSCRIBED OFFERS"),
    "empty id": (lambda: events(new(id={"value": ""})), "200 SUBSCRIBED OFFERS"),
    "unknown id": (lambda: error(new(id=X)), ""),
    "id with a slash": (lambda: error(new(id={"value": "a/b"})), "'a/b' contains invalid characters"),
    "negative failover timeout": (lambda: events(new(failover_timeout=-1)), "200 SUBSCRIBED OFFERS"),
    "no roles": (lambda: events(new(MULTI)), "200 SUBSCRIBED"),
    "refusal": (lambda: events(new(role="")), "200 ERROR closed"),
    "empty role": (lambda: error(new(role="")), INVALID_ROLE + "Role names cannot be the empty string"),
    "role with a slash": (lambda: error(new(role="/a")), INVALID_ROLE + "Role '/a' cannot start with a slash"),
    "role with *": (lambda: error(new(role="a/*")), INVALID_ROLE + "Role 'a/*' cannot include '*' as a component"),
    "role with a dash": (lambda: error(new(role="-a")),
        INVALID_ROLE + "Role component '-a' is invalid because it starts with a dash"),
    "role with ..": (lambda: error(new(role="..")), INVALID_ROLE + "Role '..' cannot include '..' as a component"),
    "master's capabilities": (lambda: new().seen[1]["master_info"]["capabilities"],
        [{"type": "AGENT_UPDATE"}, {"type": "AGENT_DRAINING"}, {}]),
    "foreign suppressed role": (lambda: error(new(suppressed=("b",))),
        "Suppressed role 'b' is not contained in the list of roles"),
    "failover": (lambda: error(replaced()), "Framework failed over"),
    "back in time": (lambda: events(new(failover_timeout=9).disconnect().subscribe()), "200 SUBSCRIBED OFFERS"),
    "back too late": (lambda: error(new().disconnect().subscribe()), "Framework has been removed"),
    "back after teardown": (lambda: error(new().call("TEARDOWN").subscribe()), "Framework has been removed"),
    "back as another user": (lambda: events(new().subscribe(user="other")), "200 SUBSCRIBED OFFERS"),
    "master restarts": (lambda: events(restarted("master")), "closed"),
    # principals
    "back as another principal": (lambda: error(new().having(principal="bob").subscribe()),
        "Changing framework's principal is not allowed."),
    "foreign principal": (lambda: response(Client().having(principal="bob").subscribe(principal="alice")),
        INVALID_CALL + MISMATCH),
    "call of another principal": (lambda: response(new().having(principal="bob").call("REVIVE")), "400|" + MISMATCH),
    "call without credentials": (lambda: response(new().having(principal="").call("REVIVE")), "401|401 Unauthorized."),
    # other calls
    "call while disconnected": (lambda: response(new(failover_timeout=9).disconnect().call("REVIVE")),
        "403|Framework is not subscribed"),
    "call after removal": (lambda: response(new().disconnect().call("REVIVE")), "400|Framework cannot be found"),
    "teardown": (lambda: events(new().call("TEARDOWN")), "202 closed"),
    "call after teardown": (lambda: response(new().call("TEARDOWN").call("REVIVE")), "400|Framework cannot be found"),
    "unknown acknowledgement": (lambda: events(new().call("ACKNOWLEDGE", agent_id=X, task_id=X, uuid=UUID)), "202"),
    "invalid uuid": (lambda: response(new().call("ACKNOWLEDGE", agent_id=X, task_id=X, uuid="aGk=")),
        INVALID_CALL + "Not a valid UUID"),
    "message to nobody": (lambda: events(new().call("MESSAGE", agent_id=X, executor_id=X, data="")), "202"),
    "shutdown of nobody": (lambda: events(new().call("SHUTDOWN", agent_id=X, executor_id=X)), "202"),
    "request": (lambda: events(new().call("REQUEST")), "202"),
    "update of roles": (lambda: events(change(new(MULTI, roles=["a"]), roles=["b"])), "200 RESCIND OFFERS"),
    "update of user": (lambda: response(change(new(), user="other")), FIXED.format("user", "'root' to 'other'")),
    "update of checkpoint": (lambda: response(change(new(), checkpoint=True)),
        FIXED.format("checkpoint", "'false' to 'true'")),
    "update without id": (lambda: response(change(new(), id=None)),
        INVALID_CALL + "'framework_id' differs from 'update_framework.framework_info.id'"),
    # offers
    "offer fields": (lambda: " ".join(new().offer), "id framework_id agent_id hostname url resources"),
    "resource order": (lambda: [one["name"] for one in new().offer["resources"]], ["ports", "cpus", "mem", "disk"]),
    "plain resource": (lambda: resource(new()), "{'role': '*'}"),
    "static reservation": (lambda: resource(new(role="r")), "{'role': 'r'}"),
    "multi-role resource": (lambda: resource(new(MULTI, roles=["a"])),
        "{'role': '*', 'allocation_info': {'role': 'a'}}"),
    "refined resource": (lambda: resource(new("RESERVATION_REFINEMENT", role="r")),
        "{'reservations': [{'type': 'STATIC', 'role': 'r'}]}"),
    "default filter holds": (lambda: events(decline(new()).wait(4)), "202"),
    "default filter ends": (lambda: events(decline(new()).wait(6)), "202 OFFERS"),
    "no filter": (lambda: events(decline(new(), refuse_seconds=0).wait(1)), "202 OFFERS"),
    "revive": (lambda: events(decline(new()).call("REVIVE")), "202 OFFERS"),
    "revive of a foreign role": (lambda: events(decline(new()).call("REVIVE", roles=["*", "z"])), "202"),
    "revive with an offer out": (lambda: events(new().call("REVIVE")), "202"),
    "suppress keeps offers": (lambda: states(new().call("SUPPRESS").launch()), "STARTING RUNNING"),
    "suppress": (lambda: events(decline(new().call("SUPPRESS")).wait(10)), "202"),
    "decline of an unknown offer": (lambda: events(new().call("DECLINE", offer_ids=[X])), "202"),
    "empty accept": (lambda: events(new().accept({}).wait(1)), "202 OFFERS"),
    "unanswered offer": (lambda: "RESCIND" in events(new().wait(400)), False),
    "unknown offer": (lambda: update(new().launch(offers=[X])), f"TASK_LOST{INVALID_OFFERS}Offer x is no longer valid"),
    "no offer": (lambda: update(new(AWARE).launch(offers=[])), f"TASK_DROPPED{INVALID_OFFERS}No offers specified"),
    "unknown offer's fields": (lambda: fields(new().launch(offers=[X])), "SOURCE_MASTER agent_id message reason"),
    "duplicate offer": (lambda: without_ids(update(twice(new()))),
        f"TASK_LOST{INVALID_OFFERS}Duplicate offer ID in offer list"),
    "offer names executors": (lambda: custom(new()).wait(1).offer["executor_ids"], [X]),
    "unknown inverse offer": (lambda: events(new().call("DECLINE_INVERSE_OFFERS", inverse_offer_ids=[X])), "202"),
    # operations
    "operation on an unknown offer": (lambda: operation(new().accept({"type": "RESERVE", "id": X}, offers=[X])),
        "OPERATION_ERROR|Operation attempted with invalid offers: Offer x is no longer valid"),
    "no operations": (lambda: events(new().call("RECONCILE_OPERATIONS")), "202"),
    "reserve": (lambda: operation(new(role="a").accept({"type": "RESERVE", "id": X,
        "reserve": {"resources": cpus(1, role="a", reservation={"principal": "alice"})}})), "OPERATION_FINISHED|-"),
    "unknown operation": (lambda: operation(new().call("RECONCILE_OPERATIONS", operations=[{"operation_id": X}])),
        "OPERATION_UNKNOWN|Reconciliation: Operation is unknown and no 'agent_id' was provided"),
    "operation's acknowledgement": (
        lambda: response(new().call("ACKNOWLEDGE_OPERATION_STATUS", operation_id=X, uuid=UUID)),
        INVALID_CALL + "Expecting 'agent_id' to be present"),
    # tasks
    "states": (lambda: states(new().launch("true")), "STARTING RUNNING FINISHED"),
    "success": (lambda: update(new().launch("true")), "TASK_FINISHED|-|Command exited with status 0"),
    "failure": (lambda: update(new().launch("exit 3")), "TASK_FAILED|-|Command exited with status 3"),
    "status fields": (lambda: fields(new().launch("true")),
        "SOURCE_EXECUTOR agent_id container_status executor_id message uuid"),
    "kill": (lambda: states(new().launch().call("KILL", task_id=T)), "KILLED"),
    "kill's text": (lambda: update(new().launch().call("KILL", task_id=T)),
        "TASK_KILLED|-|Command terminated with signal Terminated"),
    "killing state": (lambda: states(new("TASK_KILLING_STATE").launch().call("KILL", task_id=T)), "KILLING KILLED"),
    "kill of an unknown task, fields": (lambda: fields(new().call("KILL", task_id=T)), "SOURCE_MASTER message reason"),
    "check": (lambda: states(new().launch(check={"type": "TCP", "tcp": {"port": 1}, "delay_seconds": 0})),
        "STARTING RUNNING RUNNING"),
    "kill on a wrong agent": (lambda: states(new().launch().call("KILL", task_id=T, agent_id=X)), ""),
    "kill of an unknown task": (lambda: update(new().call("KILL", task_id=T)), f"TASK_LOST{RECONCILED}Task is unknown"),
    "time limit": (lambda: update(new().launch(max_completion_time={"nanoseconds": 10**9}).wait(2)),
        "TASK_FAILED|REASON_MAX_COMPLETION_TIME_REACHED|Command terminated with signal Terminated"),
    "health check": (lambda: states(new().launch(health_check={"command": {"value": "true"}, "delay_seconds": 0})),
        "STARTING RUNNING RUNNING"),
    "missing program": (lambda: update(new().launch(command={"shell": False, "value": "no-such-program"})),
        "TASK_FAILED|-|Command exited with status 1"),
    "executor dies": (lambda: update(executor_killed()),
        "TASK_FAILED|REASON_EXECUTOR_TERMINATED|Executor terminated"),
    "executor dies, events": (lambda: events(executor_killed()), "202 9 UPDATE"),
    "task group": (lambda: states(group(new())), "STARTING RUNNING FINISHED"),
    "agent restarts": (lambda: states(restarted("agent0")), "LOST"),
    # invalid tasks
    "valid beside invalid": (lambda: states(launch_two(new())), "ERROR STARTING RUNNING FINISHED"),
    "launch with an id": (lambda: update(launch_two(new(), id=X)),
        INVALID_TASK + "The `id` field cannot be set on LAUNCH operations"),
    "wrong agent": (lambda: without_ids(update(new().launch(agent_id=X))),
        INVALID_TASK + "Task uses invalid agent x while agent ID is expected"),
    "changed executor": (lambda: update(custom(custom(new()), "u")).partition(".")[0],
        INVALID_TASK + "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID"),
    "group without framework id": (lambda: update(group(new(), framework_id=None)),
        "TASK_ERROR|REASON_TASK_GROUP_INVALID|'ExecutorInfo.framework_id' must be set"),
    "group without resources": (lambda: states(group(new(), resources=[])), "ERROR"),
    "duplicate id": (lambda: update(new().launch().launch()), INVALID_TASK + "Task has duplicate ID: t"),
    "reused id": (lambda: states(new().launch("true").launch()), "STARTING RUNNING"),
    "task id with a slash": (lambda: update(new().launch(task_id={"value": "a/b"})),
        INVALID_TASK + "'a/b' contains invalid characters"),
    "task id with a space": (lambda: states(new().launch(task_id={"value": "a b"})), "STARTING RUNNING"),
    "empty task id": (lambda: update(new().launch(task_id={"value": ""})), INVALID_TASK + "ID must not be empty"),
    "long task id": (lambda: update(new().launch(task_id={"value": "a" * 256})),
        INVALID_TASK + "ID must not be greater than 255 characters"),
    "no resources": (lambda: update(new().launch(resources=[])), INVALID_TASK + "Task uses no resources"),
    "negative resources": (lambda: update(new().launch(resources=cpus(-1))),
        INVALID_TASK + "Resource 'cpus:-1' is invalid: Invalid scalar resource: value <= 0"),
    "tiny resources": (lambda: states(new().launch(resources=cpus(0.001))), "STARTING RUNNING"),
    "many decimals": (lambda: states(new().launch(resources=cpus(1 / 3))), "STARTING RUNNING"),
    "excess resources": (lambda: update(new().launch(resources=cpus(1000))).partition(" required")[0],
        INVALID_TASK + "Total resources cpus(allocated: *):1000"),
    "no command": (lambda: update(new().launch(command=None)),
        INVALID_TASK + "Task should have at least one (but not both) of CommandInfo or ExecutorInfo present"),
    "negative time limit": (lambda: update(new().launch(max_completion_time={"nanoseconds": -1})),
        INVALID_TASK + "Task's `max_completion_time` must be non-negative"),
    "limit below request": (lambda: update(new().launch(limits={"cpus": {"value": 0.5}})),
        INVALID_TASK + "The cpu limit must be greater than or equal to the cpu request"),
    "offer survives a 400": (lambda: states(new().launch(name=None).launch()), "STARTING RUNNING"),
    # acknowledgement and reconciliation
    "one update at a time": (lambda: states(unacknowledged().wait(5)), "STARTING"),
    "repeat": (lambda: states(unacknowledged().wait(11)), "STARTING STARTING"),
    "repeat after failover": (lambda: states(unacknowledged().subscribe()), "STARTING"),
    "unacknowledged state": (lambda: states(unacknowledged().call("RECONCILE")), "STARTING"),
    "no tasks": (lambda: events(new().call("RECONCILE")), "202"),
    "live task": (lambda: update(reconcile(new().launch())), f"TASK_RUNNING{RECONCILED}Latest task state"),
    "live task's fields": (lambda: fields(reconcile(new().launch())),
        "SOURCE_MASTER agent_id container_status message reason"),
    "ended task": (lambda: update(reconcile(new(AWARE).launch("true"))),
        f"TASK_GONE{RECONCILED}Task is unknown to the agent"),
    "ended task, no agent": (lambda: update(reconcile(new(AWARE).launch("true"), with_agent=False)),
        f"TASK_UNKNOWN{RECONCILED}Task is unknown"),
    "live task, wrong agent": (
        lambda: states(new().launch().call("RECONCILE", tasks=[{"task_id": T, "agent_id": X}])), "RUNNING"),
    "custom executor's id": (lambda: reconcile(custom(new())).all("UPDATE", "executor_id"), [str(X)]),
    "agents not back": (lambda: events(reconcile(recovering(), with_agent=False)), "202"),
    # lost agents
    "unreachable, fields": (lambda: fields(unreachable()), "SOURCE_MASTER agent_id message reason unreachable_time"),
    "unreachable, killed": (lambda: states((one := unreachable(AWARE)).call("KILL", task_id=T,
        agent_id=one.offer["agent_id"])), "UNREACHABLE"),
    "gone, events": (lambda: events(gone()), "200 UPDATE RESCIND FAILURE"),
    "gone, no agent": (lambda: states(reconcile(gone(), with_agent=False)), "UNKNOWN"),
    "unreachable": (lambda: update(unreachable()), "TASK_LOST|REASON_AGENT_REMOVED|health check timed out"),
    "unreachable, events": (lambda: events(unreachable()), "UPDATE RESCIND FAILURE"),
    "unreachable, reconciled": (lambda: update(reconcile(unreachable(AWARE))),
        f"TASK_UNREACHABLE{RECONCILED}Task is unreachable"),
    "unreachable, no agent": (lambda: states(reconcile(unreachable(AWARE), with_agent=False)), "UNKNOWN"),
    "agent returns": (lambda: update(returned()),
        "TASK_RUNNING|REASON_AGENT_REREGISTERED|Unreachable agent re-reregistered"),
    "gone": (lambda: update(gone()),
        "TASK_GONE_BY_OPERATOR|REASON_AGENT_REMOVED_BY_OPERATOR|Agent has been marked gone"),
    "gone, reconciled": (lambda: update(reconcile(gone())), f"TASK_GONE_BY_OPERATOR{RECONCILED}Task is gone"),
}

DIFFERENCES: dict[str, tuple[object, str]] = {
    "unknown id": ("Framework has been removed", "The registry issues all ids, so nobody can claim another's"),
    "master restarts": ("RESCIND OFFERS", "The gateway resubscribes and reconciles for its client"),
    "unanswered offer": (True, "Offers time out by default, as with Mesos' --offer_timeout"),
    "group without resources": ("STARTING RUNNING FINISHED", "A group has no executor process that needs any"),
    "gone, events": ("200 RESCIND UPDATE FAILURE", "Offers are rescinded first, so no replacement is launched there"),
    "unreachable, fields": ("SOURCE_MASTER agent_id container_status message reason unreachable_time",
        "The container's id distinguishes two runs with the same task id"),
    "missing program": ("TASK_FAILED|REASON_CONTAINER_LAUNCH_FAILED|no such program: 'no-such-program'",
        "Every failed launch names its cause in this form: also an unknown user, a URI, a missing containerizer"),
    "executor dies, events": ("202 UPDATE 9", "The agent ends an executor's tasks before it reports the executor"),
    "agent restarts": ("", "All tasks are checkpointed"),
    "excess resources": (INVALID_TASK + "Total resources cpus:1000", "Resources are printed without their allocation"),
    "unreachable, events": ("RESCIND UPDATE FAILURE", "Offers are rescinded as soon as the agent's link is lost"),
    "unreachable, no agent": ("UNREACHABLE", "The master remembers the agent of an unreachable task"),
}
# fmt: on


@pytest.mark.parametrize("name", sorted({*TABLE, *DIFFERENCES}))
def test_the_answer_is_that_of_mesos_or_a_listed_difference(name: str) -> None:
    scenario, of_mesos = TABLE[name]
    found = scenario()

    assert found == (DIFFERENCES[name][0] if name in DIFFERENCES else of_mesos)
    assert (found != of_mesos) == (name in DIFFERENCES)


def test_recorded_calls_get_the_recorded_responses() -> None:
    client = new()
    for row in captured("scheduler"):
        text = json.dumps(row).replace("<framework>", client.info["id"]["value"])
        call = json.loads(text.replace("<stream>", client.stream.headers["Mesos-Stream-Id"]))
        answer = client.gateway.request(
            "/api/v1/scheduler", json.dumps(call["call"]).encode(), call["headers"], "alice"
        )
        client.sim.run(0.1)

        assert answer.status == call["status"], row
        assert answer.body.decode() == call["text"], row


@pytest.mark.slow
def test_a_running_task_does_not_start_again_after_the_gateway_has_restarted() -> None:
    client = new(failover_timeout=100).having(acknowledges=False).launch()
    (starting,) = (one for one in client.seen if one["type"] == "UPDATE")
    client.call("ACKNOWLEDGE", **{name: starting[name] for name in ("agent_id", "task_id", "uuid")})
    assert states(client) == "RUNNING"
    client.gateway.host.crash()
    client.gateway.host.start()
    assert states(client.having(acknowledges=True).wait(3).subscribe().wait(30)) == "RUNNING"
