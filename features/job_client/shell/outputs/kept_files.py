"""Asks the hosts of ended tasks how long they keep the tasks' files, and which files are gone."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from mesos_actor.features.job_client.shell.finding.tasks import read_hosts
from mesos_actor.features.jobs.batch.attempts import may_have_written
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import FetchNoted, FindRemovals, Removal, RemovalsFound, ResultsFetched
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.removal_text import removal_cause
from mesos_actor.runtime.fan_out import fan_out
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.explanations import KeptFiles
lazy from mesos_actor.protocol.rows.tasks import LocatedTask, TaskRow

PATIENCE_S = 3.0
"""How long a command waits for a host whose answer it can do without."""


async def _ask_hosts(
    client: Client, tasks: Iterable[LocatedTask], kind: type[FindRemovals | ResultsFetched], timeout_s: float
) -> dict[ContainerId, Message]:
    """Send each connected host the containers of its tasks. Returns the answer for each."""
    by_host: dict[AgentId, list[LocatedTask]] = defaultdict(list)
    for task in {task["container_id"]: task for task in tasks if task["container_id"]}.values():
        by_host[task["agent_id"]].append(task)

    hosts = await read_hosts(client, by_host)
    addresses = {row["agent_id"]: row["address"] for row in hosts if row["state"] == "active"}
    answers: dict[ContainerId, Message] = {}

    async def ask(host: AgentId) -> None:
        for framework_id, containers in _chunks(by_host[host]):
            request = kind(new_id(), framework_id, containers)
            answer = await client.ask(addresses[host], request, request.operation_id, timeout_s)
            if answer is None:
                return
            answers.update(dict.fromkeys(containers, answer))

    await fan_out(addresses, ask)
    return answers


def _chunks(tasks: Sequence[LocatedTask]) -> Iterator[tuple[FrameworkId, tuple[ContainerId, ...]]]:
    """Split the tasks into requests, each of which is about one attempt of a job."""
    for framework_id in dict.fromkeys(task["framework_id"] for task in tasks):
        containers = tuple(task["container_id"] for task in tasks if task["framework_id"] == framework_id)
        for first in range(0, len(containers), MAX_FEW):
            yield framework_id, containers[first : first + MAX_FEW]


def _distinct(answers: Iterable[Message]) -> Iterable[RemovalsFound]:
    return {answer.operation_id: answer for answer in answers if isinstance(answer, RemovalsFound)}.values()


def _removals_in(answers: Iterable[Message]) -> dict[ContainerId, Removal]:
    return {removal.container_id: removal for answer in _distinct(answers) for removal in answer.removals}


async def find_removals(client: Client, tasks: Iterable[LocatedTask]) -> dict[ContainerId, Removal]:
    """Return the sandboxes that the tasks' hosts no longer have. Tells the user of hosts that do not say."""
    on_hosts = [task for task in tasks if task["agent_address"] and task["container_id"]]
    answers = await _ask_hosts(client, on_hosts, FindRemovals, client.timeout_s)
    silent = {task["hostname"] for task in on_hosts if not isinstance(answers.get(task["container_id"]), RemovalsFound)}
    if silent:
        others = f" and {len(silent) - 1} more" if len(silent) > 1 else ""
        tell(f"no answer from the host {min(silent)}{others}, whose files do not count as lost yet")
    return _removals_in(answers.values())


async def report_fetched(client: Client, tasks: Iterable[LocatedTask]) -> None:
    """Tell the hosts that these tasks' output files have arrived, and the leader if they may be saved. Whoever misses
    this keeps them, and `status` names them later."""
    tasks = [task for task in {task["container_id"]: task for task in tasks}.values() if task["container_id"]]
    answers = await _ask_hosts(client, tasks, ResultsFetched, PATIENCE_S)
    unsaved = {name for name, answer in answers.items() if isinstance(answer, FetchNoted) and not answer.may_be_saved}

    leader = None
    for framework_id, containers in _chunks([task for task in tasks if task["container_id"] not in unsaved]):
        leader = leader or await client.leader()
        request = ResultsFetched(new_id(), framework_id, containers)
        if not leader or await client.ask(leader, request, request.operation_id, PATIENCE_S) is None:
            return


async def describe_files(client: Client, tasks: Sequence[TaskRow]) -> KeptFiles:
    """Return what has become of the sandboxes of those tasks that have ended."""
    ended = [task for task in tasks if task["state"] in TERMINAL and task["container_id"]]
    ended = [task for task in ended if may_have_written(task["state"], task["reason"])]
    answers = await _ask_hosts(client, ended, FindRemovals, PATIENCE_S)
    removals = _removals_in(answers.values())
    unfetched = {name for answer in _distinct(answers.values()) for name in answer.unfetched}

    files: KeptFiles = {"removed": {}, "on_former_hosts": 0, "unknown": 0}
    for task in ended:
        answer = answers.get(task["container_id"])
        if task["container_id"] in removals:
            files["removed"][task["task_id"]] = removal_cause(removals[task["container_id"]])
        elif isinstance(answer, RemovalsFound):
            if task["container_id"] in unfetched:
                files["unfetched"] = files.get("unfetched", 0) + 1
            until_us = _end_us(task) + answer.kept_ms * 1_000
            files["kept_until_us"] = min(until_us, files.get("kept_until_us", until_us))
        elif task["agent_address"]:
            files["unknown"] += 1
        else:
            files["on_former_hosts"] += 1

    if files["on_former_hosts"]:
        first = min((task for task in ended if not task["agent_address"]), key=_end_us)
        answer = await client.read_saved(FindRemovals(new_id(), first["framework_id"], ()))
        if isinstance(answer, RemovalsFound):
            files["saved_until_us"] = _end_us(first) + answer.kept_ms * 1_000
    return files


def _end_us(task: TaskRow) -> int:
    return task.get("ended_us") or task["updated_us"]
