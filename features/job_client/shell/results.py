"""Copies a file from the newest attempt of each instance of a job."""

from __future__ import annotations

from pathlib import Path

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.features.job_client.shell.copying import copy_out
from mesos_actor.features.job_client.shell.partial_copies import check_name
from mesos_actor.features.jobs.shell.results import MAX_NAMED, find_result_tasks
from mesos_actor.features.jobs.shell.tasks import JobTarget
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.ids import id_error
from mesos_actor.runtime.agent_client import SandboxClient, check_path
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.fan_out import await_turn
from mesos_actor.runtime.progress import tell
from mesos_actor.runtime.read_ahead import fan_out_reads


async def copy_from_job(
    client: Client, target: JobTarget, path: str, destination: str, *, is_single_direct: bool = False
) -> dict[str, Path]:
    """Copy `path` of each instance into a folder of that instance's name in `destination`, and return the copies.

    With `is_single_direct`, the file of an only instance goes to `destination` itself, as with `cp`. Raises
    MesosActorError if files are missing, after the others are copied.
    """
    check_path(path, "path")
    tasks, is_single, gap = await find_result_tasks(client, target)
    copies: dict[str, Path] = {}
    unanswered: list[str] = []

    async def copy(instance: str) -> None:
        task = tasks[instance]
        if is_single and is_single_direct:
            copies[instance] = await copy_out(SandboxClient(client, task), path, destination)
            return
        try:
            copies[instance] = await _copy_instance(SandboxClient(client, task), path, destination, instance)
        except OSError as error:
            raise MesosActorError(f"cannot write to {destination!r}: {error.strerror}") from None
        except Unavailable as error:
            await await_turn()
            unanswered.append(instance)
            tell(f"{path} of {task['task_id']} on {task['hostname']}: {error}")
        except MesosActorError as error:
            await await_turn()
            tell(str(error))

    await fan_out_reads(client, list(tasks), lambda instance: (tasks[instance], [path]), copy)
    if unanswered:
        tell(
            f"there was no answer about {named(unanswered, MAX_NAMED)}; find the cause with `mesos-actor status`, "
            "and then repeat the copy"
        )
    if missing := len(tasks) - len(copies):
        if gap:
            tell(gap)
        raise MesosActorError(
            f"{path!r} of {missing} of the {len(tasks)} tasks is missing or incomplete; the rest is in {destination!r}"
        )
    if gap:
        raise MesosActorError(f"the copy in {destination!r} is not known to be whole: {gap}")
    return {instance: copies[instance] for instance in tasks}


async def _copy_instance(sandbox: SandboxClient, path: str, destination: str, instance: str) -> Path:
    """Copy `path` into the instance's folder, and return the copy. Raises MesosActorError, OSError."""
    if problem := id_error(instance):  # the name comes from a peer, and becomes a path here
        raise MesosActorError(problem)

    folder = Path(destination, instance)
    check_name(folder)
    is_new = not folder.exists()
    folder.mkdir(parents=True, exist_ok=True)
    try:
        return await copy_out(sandbox, path, f"{folder}/")
    except BaseException:
        if is_new and not any(folder.iterdir()):  # in a listing, an empty folder would pass for a result
            folder.rmdir()
        raise
