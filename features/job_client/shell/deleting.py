"""Deletes a job's files in the cluster: its sandboxes and checkpoints on hosts, and its results on the masters."""

from typing import NamedTuple

from mesos_actor.actors.master_parts.problems.problem import command, named
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, read_hosts, tasks_of_attempt
from mesos_actor.features.jobs.summary import is_over
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound
from mesos_actor.protocol.ids import AgentId, FrameworkId, id_number
from mesos_actor.protocol.messages.results import DeleteResults, ResultsDeleted
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.runtime.client import Client, new_id, refusal_error
from mesos_actor.runtime.fan_out import fan_out

HOST_PATIENCE_S = 60.0
"""How long a host may take to delete one job's sandboxes before it counts as silent. It goes on deleting."""


class Deleted(NamedTuple):
    """The numbers of tasks whose files were deleted, and of deleted checkpoint folders."""

    on_hosts: int
    on_masters: int
    checkpoints: int


async def delete_files(client: Client, word: str) -> Deleted:
    """Delete the files of an ended job and of its reruns. Raises MesosActorError if some may be left, after the others
    are deleted."""
    on_hosts: list[ResultsDeleted] = []
    on_masters = 0
    problems: list[str] = []
    for framework_id, agent_ids in (await _find_hosts(client, word)).items():
        # The hosts go first, so that a drain does not save the files again.
        on_hosts += await _delete_on_hosts(client, framework_id, agent_ids, problems)
        saved = await client.read_saved(DeleteResults(new_id(), framework_id))
        assert isinstance(saved, ResultsDeleted)
        on_masters += saved.tasks
        if saved.problem:
            problems.append(saved.problem)
        on_hosts += await _delete_on_hosts(client, framework_id, set(saved.agents) - agent_ids, problems)

    if problems:
        raise MesosActorError(
            f"some files may be left: {named(list(dict.fromkeys(problems)))}; repeat the command later"
        )
    return Deleted(sum(host.tasks for host in on_hosts), on_masters, sum(host.checkpoints for host in on_hosts))


async def _find_hosts(client: Client, word: str) -> dict[FrameworkId, set[AgentId]]:
    """Return the hosts of each attempt of the job, as far as the cluster remembers its tasks."""
    try:
        job = await find_job(client, word)
    except NotFound:
        # Unfetched results can outlast the record of their job.
        for problem in await client.query("problems"):
            if problem["kind"].startswith("results-") and str(id_number(problem["framework_id"])) == word:
                return {FrameworkId(problem["framework_id"]): set()}
        raise

    hosts = {}
    for attempt in await attempts_of(client, job):
        if not is_over(attempt):
            cancel = command("cancel", str(attempt["number"]))
            raise InvalidInput(f"job {attempt['number']} has not ended; wait for it, or end it with: {cancel}")
        tasks = await tasks_of_attempt(client, JobTarget(attempt))
        hosts[attempt["framework_id"]] = {task["agent_id"] for task in tasks}
    return hosts


async def _delete_on_hosts(
    client: Client, job: FrameworkId, agent_ids: set[AgentId], problems: list[str]
) -> list[ResultsDeleted]:
    """Return the hosts' answers, and add to `problems`. Raises InvalidInput if the user may not."""
    hosts = {row["agent_id"]: row for row in await read_hosts(client, agent_ids) if row["state"] != "gone"}
    deleted = []

    async def delete(agent_id: AgentId) -> None:
        host = hosts[agent_id]
        request = DeleteResults(new_id(), job)
        answer = None
        if host["state"] == "active":
            answer = await client.ask(host["address"], request, request.operation_id, HOST_PATIENCE_S)

        if isinstance(answer, ResultsDeleted):
            deleted.append(answer)
            problem = answer.problem
        elif isinstance(answer, Refused) and answer.reason == "unauthorized":
            raise refusal_error(answer.reason, answer.text)
        else:
            problem = answer.text if isinstance(answer, Refused) else "it does not answer"
        if problem:
            problems.append(f"on {host['hostname']} ({problem})")

    await fan_out(hosts, delete)
    return deleted
