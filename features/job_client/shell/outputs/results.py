"""Copies a file from the newest attempt of each instance of a job."""

from collections.abc import Collection
from pathlib import Path

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.features.job_client.shell.finding.results import MAX_NAMED, ResultTasks, find_result_tasks
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget
from mesos_actor.features.job_client.shell.outputs.copying import copy_out
from mesos_actor.features.job_client.shell.outputs.fetching import writing
from mesos_actor.features.job_client.shell.outputs.partial_copies import check_name
from mesos_actor.features.job_client.shell.outputs.set_aside import SetAside, first_of
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.ids import id_error
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import SandboxClient, check_path
from mesos_actor.runtime.clients.read_ahead import fan_out_reads
from mesos_actor.runtime.fan_out import await_turn
from mesos_actor.runtime.progress import tell


async def copy_from_job(
    client: Client, target: JobTarget, path: str, destination: str, *, is_single_direct: bool = False
) -> dict[str, Path]:
    """Copy `path` of each instance into a folder of that instance's name in `destination`, and return the copies.

    With `is_single_direct`, the file of an only instance goes to `destination` itself, as with `cp`. Raises
    MesosActorError if files are missing, after the others are copied.
    """
    check_path(path, "path")
    found = await find_result_tasks(client, target)
    set_aside = SetAside()
    try:
        if not (found.is_single and is_single_direct):
            if not (target.part or found.gap):
                _clear_other_instances(Path(destination), found.by_instance, set_aside)
            return await _copy_all(client, found, path, destination, set_aside)

        copies = {}
        for instance, task in found.by_instance.items():
            sandbox = SandboxClient(client, task)
            await _check_not_mixed(sandbox, path, destination, set_aside)
            copies[instance] = await copy_out(sandbox, path, destination, set_aside)
        _check_whole(found.gap, destination)
        return copies
    finally:
        set_aside.report("the copy")


async def _copy_all(
    client: Client, found: ResultTasks, path: str, destination: str, set_aside: SetAside
) -> dict[str, Path]:
    """Like `copy_from_job`, with a folder for each instance."""
    tasks, _, gap = found
    copies: dict[str, Path] = {}
    unanswered: list[str] = []

    async def copy(instance: str) -> None:
        task = tasks[instance]
        try:
            copies[instance] = await _copy_instance(SandboxClient(client, task), path, destination, instance, set_aside)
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
    _check_whole(gap, destination)
    return {instance: copies[instance] for instance in tasks}


def _check_whole(gap: str, destination: str) -> None:
    if gap:
        raise MesosActorError(f"the copy in {destination!r} is not known to be whole: {gap}")


def _clear_other_instances(destination: Path, instances: Collection[str], set_aside: SetAside) -> None:
    """Set aside the folders that a job of the same name, with more instances, has left. Raises MesosActorError."""
    groups = {instance.rpartition(".")[0] for instance in instances}
    with writing():
        for path in list(destination.iterdir()) if destination.is_dir() else ():
            group, _, index = path.name.rpartition(".")
            if group in groups and index.isdecimal() and path.name not in instances and path.is_dir():
                set_aside.move(path, path)


async def _check_not_mixed(sandbox: SandboxClient, path: str, destination: str, set_aside: SetAside) -> None:
    """Raise MesosActorError if a whole sandbox would be mixed with other files. For `cp JOB . ~/Downloads` nobody
    expects those files to be moved."""
    folder = Path(destination)
    if Path(path).name or not folder.is_dir():
        return
    entries, _ = await sandbox.entries(path)
    with writing():
        strays = sorted(map(str, set_aside.find_strays(folder, folder, {entry.name: entry.mode for entry in entries})))
    if strays:
        raise MesosActorError(f"{first_of(strays)} is no file of this task; copy the sandbox to a folder of its own")


async def _copy_instance(
    sandbox: SandboxClient, path: str, destination: str, instance: str, set_aside: SetAside
) -> Path:
    """Copy `path` into the instance's folder, and return the copy. Raises MesosActorError, OSError."""
    if problem := id_error(instance):  # the name comes from a peer, and becomes a path here
        raise MesosActorError(problem)

    folder = Path(destination, instance)
    check_name(folder)
    is_new = not folder.exists()
    folder.mkdir(parents=True, exist_ok=True)
    try:
        return await copy_out(sandbox, path, f"{folder}/", set_aside)
    except BaseException:
        if is_new and not any(folder.iterdir()):  # in a listing, an empty folder would pass for a result
            folder.rmdir()
        raise
