"""Finds and instructs a service, waits for its update, and says why an update does not go on."""

import json
import math
import time
from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.finding.names import find_live_job
from mesos_actor.features.jobs.summary import kind_of
from mesos_actor.protocol import instructions
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.suggestions import command, service_word, task_words
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import activity, tell
lazy from mesos_actor.protocol.rows.jobs import JobRow

LOOK_AGAIN_S = 0.5
"""The polling interval for a scheduler that holds no question, because it is away or busy."""
PAUSE_PER_INSTANCE_S = 0.001
"""The pause before the next question, for each unsettled instance in an answer."""
PROGRESS_S = 10.0
"""The time between two progress lines about an image pull."""
PATIENCE_S = 3.0
"""The shortest delay of an update that is reported, because every instance has to wait for an offer."""


class WantedVersion(NamedTuple):
    """A service, and the version that it is to run."""

    framework_id: str
    version: int


def live_services(cluster: Connection, name: str) -> list[JobRow]:
    """Return the services that have not ended, optionally filtered by name."""
    rows = jobs.named(cluster, name)
    return [row for row in rows if kind_of(row) == "service"]


def the_service(cluster: Connection, name: str) -> JobRow:
    """Return the live service with this name or number. Raises NotFound."""
    return cluster.ask(lambda client: find_live_job(client, name, "service"))


def instruct_service(cluster: Connection, framework: JobRow, wanted: instructions.AnyInstruction) -> dict[str, Any]:
    """Send an instruction to a service and return its resulting state."""
    if framework["state"] != "active" and "job" not in framework:
        raise MesosActorError(
            f"the scheduler of service {framework['name']} is {framework['state']}, and the cluster has no definition "
            f"of it. If the service is newer than a restored backup, run `{command('cancel', framework['number'])}` "
            "and apply it again; its volumes stay. If a program of yours runs the service, start that program"
        )
    return jobs.instruct(cluster, framework["framework_id"], wanted)


def rollback_text(row: Mapping[str, Any]) -> str:
    """Say why the service has gone back to an earlier version; empty if it has not."""
    update = row.get("update") or {}
    if not update.get("failure"):
        return ""
    return (
        f"{row['name']}: version {update['failed_version']} failed: {update['failure']}. The service "
        f"{'is rolling' if update['behind'] else 'has rolled'} back to version {row['version']}; correct its file and "
        "apply it"
    )


def _service_command(row: Mapping[str, Any], verb: str) -> str:
    return command("service", verb, id_number(row["framework_id"]))


def _awaited_request(row: Mapping[str, Any]) -> str:
    """What an operator must do for the update to go on; empty if nothing."""
    update = row.get("update") or {}
    name = row["name"]
    if 0 < update.get("canaries", 0) <= update.get("healthy_updated", 0):
        return f"{name}: its canaries are healthy; go on with: {_service_command(row, 'promote')}"
    return (
        f"{name}: the update is paused; go on with: {_service_command(row, 'resume')}" if update.get("paused") else ""
    )


def why_blocked(row: Mapping[str, Any]) -> str:
    """Explain why a service has not reached its desired state and what to do, or return an empty string."""
    if away := row.get("away"):
        return str(away)
    update = row.get("update") or {}
    version = f"{row['name']}: version {row.get('version')}"
    if update.get("stopped"):
        back = f", or go back with: {_service_command(row, 'rollback')}" if update["can_go_back"] else ""
        return (
            f"{version} did not come up, and the update has stopped: {update['stopped']}. {row['running']} "
            f"instances run; correct the service's file and apply it{back}"
        )
    if request := _awaited_request(row):
        return request
    if row.get("volume_problem"):
        return f"{row['name']}: {row['volume_problem']}"
    if update.get("held_back"):
        return f"{version} stops no instance yet: {update['held_back']}"
    if update.get("waiting"):
        return (
            f"{version} waits for a host that can take one more instance; "
            f"see: {command('why', id_number(row['framework_id']))}. "
            "Where there is no free capacity beside the running instances, set update.order to 'stop-first'"
        )
    if bound := next((instance for instance in row["copies"] if instance.get("waits_for")), None):
        return f"{row['name']}: instance {bound['index']} waits: {bound['waits_for']}; see: mesos-actor volume list"
    if missing := update.get("missing"):
        why = command("why", id_number(row["framework_id"]))
        return (
            f"{row['name']}: {missing} of {row['instances']} instances wait for a host that can take them; see: {why}"
        )
    if unready := next((instance for instance in row["copies"] if instance.get("unready")), None):
        return f"{row['name']}: {unready['task_id']} is not ready: {unready['unready']}"
    waiting = [instance for instance in row["copies"] if instance["failures"] and not instance["task_id"]]
    return _failing(row, max(waiting, key=lambda instance: instance["failures"])) if waiting else ""


def _failing(row: Mapping[str, Any], instance: Mapping[str, Any]) -> str:
    name = row["name"]
    if refusal := row.get("refusal"):
        return f"{name}: instance {instance['index']} cannot start: {refusal}. Then: {_service_command(row, 'retry')}"
    see = (
        command("logs", *task_words(row["framework_id"], instance["failed_task_id"]))
        if instance.get("failed_task_id")
        else command("show", id_number(row["framework_id"]))
    )
    return (
        f"{name}: instance {instance['index']} has ended {instance['failures']} times in a row; see: {see}. "
        f"The next attempt comes after a while, or at once with: {_service_command(row, 'retry')}"
    )


def tell_if_scaled_to_zero(name: str, shown: Mapping[str, Any]) -> None:
    """Tell the user if the service will start no instance until somebody scales it."""
    spec = shown.get("spec", {})
    if shown.get("instances") == 0 and not spec.get("every_host") and "scale" not in spec:
        scale = command("service", "scale", service_word(name, spec.get("role", "")), "N")
        tell(f"{name} is scaled to 0, so no instance starts; use: {scale}")


def _fail_if_given_up(name: str, row: Mapping[str, Any], problem: str) -> None:
    update = row["update"]
    if update["stopped"] or row.get("lost_volumes"):
        raise MesosActorError(problem)
    if update["overdue"]:
        raise MesosActorError(f"{problem or name}; gave up: {update['overdue']}")
    most = row["spec"]["update"]["max_failures"]
    for instance in row["copies"]:
        if instance["failures"] >= most and not update["behind"]:
            raise MesosActorError(_failing(row, instance))


def _is_up_to_date(row: Mapping[str, Any]) -> bool:
    """Whether the service's update is complete. A service that scales by itself may always want more instances than
    find capacity.
    """
    update = row["update"]
    healthy = update["healthy"]
    table = row["spec"].get("scale")
    if table and update["missing"] and not update["behind"] and healthy >= max(1, table["min"]):
        return bool(healthy + update["missing"] == row["instances"])
    return bool(healthy == row["instances"] and update["done"])


def _tell_of_fetch(cluster: Connection, framework_id: str) -> None:
    """Tell how far the image or the files have come for which an instance waits, if one does."""
    staging = cluster.query("tasks", {"framework_id": framework_id, "state": "STAGING"})
    if task := next((task for task in staging if task["message"]), None):
        tell(f"{task['task_id']} on {task['hostname']}: {task['message']}")


async def _watch(client: Client, row: Mapping[str, Any]) -> dict[str, Any] | None:
    """Ask a question that the scheduler holds until the state changes. None if there is no answer, as in a failover."""
    question = instructions.encode(instructions.Show(brief=True, unless=row["digest"]))
    message = Instruct(new_id(), row["framework_id"], question)
    answer = await client.ask(await client.leader(), message, message.operation_id, instructions.HOLD_S + 1)
    return json.loads(answer.data) if isinstance(answer, OperationResult) and answer.ok else None


def _next_state(cluster: Connection, row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the service's state as soon as it differs from `row`, or else after a while."""
    # A state with thousands of instances changes all the time, and is expensive to send.
    time.sleep(min(LOOK_AGAIN_S, PAUSE_PER_INSTANCE_S * len(row["copies"])))
    asked_s = time.monotonic()
    state = cluster.ask(partial(_watch, row=row))
    pause_s = max(0.0, asked_s + LOOK_AGAIN_S - time.monotonic())
    if state is not None and (state["digest"] != row["digest"] or not pause_s):
        return state

    time.sleep(pause_s)
    return instruct_service(cluster, the_service(cluster, row["framework_id"]), instructions.Show(brief=True))


def _wait_for_old_instances(cluster: Connection, row: Mapping[str, Any]) -> None:
    """Wait until the replaced and surplus instances have ended, and tell if one had to be killed. Raises
    MesosActorError if that takes `start_within` longer than their graces allow."""
    spec = row["spec"]
    limits = (spec["update"]["start_within"], spec["kill_grace"], spec.get("shutdown_delay") or 0)
    deadline_s = time.monotonic() + sum(duration_ms(limit, "limit") for limit in limits) / 1_000
    while row["stopping"]:
        if time.monotonic() > deadline_s:
            see = command("show", id_number(row["framework_id"]))
            raise MesosActorError(f"{row['name']}: {row['stopping']} of its old instances have not ended; see: {see}")
        row = _next_state(cluster, row)
    if row["slow_stop"]:
        tell(row["slow_stop"])


class _Standstill:
    """Ends a wait for a service that has been blocked for `start_within` without coming closer to its goal. Only an
    update has a deadline in the scheduler, and not while it is paused or rolls back."""

    def __init__(self) -> None:
        self._most_healthy = -1
        self._fewest_behind = math.inf
        self._blocked_s = 0.0
        self._looked_s = time.monotonic()

    def check(self, cluster: Connection, row: Mapping[str, Any], problem: str) -> None:
        update = row["update"]
        now_s = time.monotonic()
        if problem:  # an outage of the masters does not count
            self._blocked_s += min(now_s - self._looked_s, 2 * instructions.HOLD_S)
        self._looked_s = now_s
        if update["healthy"] > self._most_healthy or update["behind"] < self._fewest_behind:
            self._most_healthy = max(self._most_healthy, update["healthy"])
            self._fewest_behind = min(self._fewest_behind, update["behind"])
            self._blocked_s = 0.0

        # The scheduler's own verdict says more, so it may come first.
        limit = row["spec"]["update"]["start_within"]
        if self._blocked_s <= duration_ms(limit, "start_within") / 1_000 + (0 if update["done"] else PROGRESS_S):
            return
        # An instance that only waits for its turn, or for a host that is starting, is no problem to `status`.
        if update["missing"] and not any(
            found["framework_id"] == row["framework_id"] for found in cluster.query("problems")
        ):
            self._blocked_s -= PROGRESS_S
            return
        raise MesosActorError(f"{problem}; gave up after {limit} (update.start_within)")


def wait_until_updated(cluster: Connection, name: str, wanted: WantedVersion) -> bool:
    """Return True when every instance runs the version and is healthy, and the old ones have ended; or False when its
    canaries wait for promotion. Raises MesosActorError when the update has failed, or a new service does not come up.
    """
    cluster = cluster.patient()
    framework_id, version = wanted
    standstill = _Standstill()
    told = ""
    last = ""
    since_s = time.monotonic()
    progress_due_s = since_s + PROGRESS_S / 2
    with activity(f"waiting for {name}") as shown:
        row = instruct_service(cluster, the_service(cluster, framework_id), instructions.Show(brief=True))
        while True:
            update = row["update"]
            if row["version"] != version:
                other = f"{name}: version {row['version']} was asked for meanwhile, in place of {version}"
                raise MesosActorError(rollback_text(row) if update["failed_version"] == version else other)
            if _is_up_to_date(row):
                shown.text = f"{name}: the old instances are stopping"
                _wait_for_old_instances(cluster, row)
                return True
            if update["canaries"] and not update["paused"] and (request := _awaited_request(row)):
                tell(request)
                return False
            current = max(0, min(update["healthy"], row["instances"] - update["behind"]))
            shown.text = f"{name}: {current} of {row['instances']} instances are healthy on version {row['version']}"
            shown.fraction = current / max(1, row["instances"])
            problem = why_blocked(row)
            _fail_if_given_up(name, row, problem)

            if problem != last:
                last = problem
                since_s = time.monotonic()
            standstill.check(cluster, row, problem)
            if problem and problem != told and time.monotonic() - since_s > PATIENCE_S:
                tell(problem)
                told = problem
            if time.monotonic() >= progress_due_s:
                progress_due_s = time.monotonic() + PROGRESS_S
                _tell_of_fetch(cluster, framework_id)
            row = _next_state(cluster, row)


def wait_until_removed(cluster: Connection, service: JobRow) -> None:
    """Return when a service that is being removed has ended with all its instances."""
    with activity(f"{service['name']}: its instances are stopping"):
        cluster.patient().ask(lambda client: client.wait_for(service["framework_id"], "over", math.inf))
