"""The command `apply`, for a file or a folder of files of any kind.

Each definition is a step (steps.py), and all kinds take one sequence:

1. Read: parse and check every file.
2. Find the jobs that the definitions change, and those that `prune` removes.
3. Compare each definition with its job. Up to here, a mistake in any file has changed nothing.
4. Plan, in a dry run; or else claim the jobs, and then change and wait, file by file.

The claims make an earlier deployment of these jobs stop at its next step, and a later one's claims stop this one.
"""

import math
import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from mesos_actor.features.job_client.file_kinds import FileKind, kind_of_file
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey
from mesos_actor.features.jobs.summary import kind_of
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
from mesos_actor.runtime.user_text import name_of, read_argument
lazy from mesos_actor.features.job_client.shell.submitting.batch_step import BatchStep
lazy from mesos_actor.features.job_client.shell.submitting.claims import Superseded
lazy from mesos_actor.features.job_client.shell.submitting.cluster_files import PoolStep, TeamsStep
lazy from mesos_actor.features.job_client.shell.submitting.cron_jobs import CronStep
lazy from mesos_actor.features.job_client.shell.submitting.pruning import Folder, find_removals
lazy from mesos_actor.features.job_client.shell.submitting.services import service_steps
lazy from mesos_actor.features.job_client.shell.submitting.sources import as_label, name_folder
lazy from mesos_actor.protocol.instructions import Source
lazy from mesos_actor.protocol.rows.jobs import Applied

SUFFIXES = (".toml", ".json")
"""The endings of the names of a folder's job files."""


class HeldBack(MesosActorError):
    """The error of a deployment that has stopped at a service whose canaries wait for promotion."""


class Options(NamedTuple):
    """The options of `apply`."""

    role: str = "*"
    wait: bool = False
    dry_run: bool = False
    force: bool = False
    prune: bool = False


class Deployment(NamedTuple):
    """The parsed files that one `apply` deploys, in their order."""

    files: Sequence[JobFile]
    is_folder: bool = False
    kind: FileKind | None = None
    """The kind of its file, if the command tells that, as `service apply` does."""
    folder: Path | None = None
    """The folder of the files; None for a definition that is in no file."""


def read_source(path: Path, variables: FileVariables | None = None) -> JobFile:
    """Read a file of any kind; `-` is standard input. Raises InvalidInput."""
    text = read_argument(path)
    advice.refuse_directives(name_of(path), text.encode())
    return JobFile(path, text, variables)


def read_deployment(path: Path, values: Mapping[str, str]) -> Deployment:
    """Read a file, or the job files of a folder, with these values for their variables. Raises InvalidInput."""
    is_folder = str(path) != "-" and path.is_dir()
    variables = FileVariables(values)
    files = [read_source(file, variables) for file in (_job_files_in(path) if is_folder else [path])]
    variables.refuse_unused(name_of(path))
    if is_folder:
        return Deployment(files, is_folder=True, folder=path)
    return Deployment(files, folder=path.parent if str(path) != "-" and path.is_file() else None)


def _job_files_in(folder: Path) -> list[Path]:
    try:
        paths = [path for path in folder.iterdir() if path.suffix.lower() in SUFFIXES and path.name[0] != "."]
    except OSError as error:
        raise InvalidInput(f"{folder}: {error.strerror}") from None
    if not paths:
        raise InvalidInput(f"{folder} has no job file; their names end in {' or '.join(SUFFIXES)}")
    if special := next((path for path in paths if path.exists() and not path.is_file()), None):
        raise InvalidInput(f"{special} is no regular file; move it out of the folder")  # a pipe would never answer

    paths.sort()
    by_number = sorted(paths, key=lambda path: int(found[0]) if (found := re.match(r"[0-9]+", path.name)) else math.inf)
    for first, meant in zip(paths, by_number, strict=True):
        if first != meant and first.name[0].isdigit():
            tell(f"{first.name} comes before {meant.name}, by their names; give the numbers the same length")
            break
    return paths


def deploy(cluster: Connection, deployment: Deployment, options: Options) -> Iterator[Applied]:
    """Apply each definition, and yield what was done with it before any wait for it.

    Raises:
        InvalidInput: A definition or an option is refused.
        HeldBack: Later definitions wait for the promotion of canaries.
        MesosActorError: A service has not come up, a batch has failed, the teams need `force`, or somebody else has
            changed one of the jobs meanwhile.
        Unavailable: No master answers.
    """
    files = [_read_steps(cluster, source, deployment, options) for source in deployment.files]
    steps = [step for file in files for step in file]
    _check_options(deployment, steps, options)
    _refuse_doubles(deployment, files)

    folder_name = ""
    if deployment.folder and (options.prune or any(step.kind in ("service", "cron") for step in steps)):
        folder_name = name_folder(deployment.folder, must_be_sure=options.prune)
    if folder_name:
        for source, file in zip(deployment.files, files, strict=True):
            for step in file:
                step.source = Source(folder_name, as_label(source.path.name))

    survey = Survey(cluster, {step.name for step in steps}, lists_all=deployment.is_folder)
    for step in steps:
        step.find(survey)
    if deployment.is_folder:
        _check_order(deployment, files)
        _refuse_other_environments(deployment, files, survey, options.role)
    removals: list[Step] = []
    if options.prune and deployment.folder:
        folder = Folder(deployment.folder, folder_name, {source.path for source in deployment.files})
        removals = find_removals(cluster, survey, folder, steps, options.role, force=options.force)

    survey.read_states([step.job for step in steps if step.job is not None])
    for step in (*steps, *removals):
        step.compare(survey, dry_run=options.dry_run)

    if options.dry_run:
        for step in (*steps, *removals):
            yield from step.plan()
    else:
        yield from _change(cluster, [*files, removals], waits=options.wait or deployment.is_folder)


def _change(cluster: Connection, files: Sequence[Sequence[Step]], *, waits: bool) -> Iterator[Applied]:
    """Change each step once the earlier files and the steps in its `after` are complete."""
    steps = [step for file in files for step in file]
    first_of_files = {file[0] for file in files if file}
    incomplete: dict[str, Step] = {}
    left = deque(steps)
    try:
        for step in steps if len(steps) > 1 else ():
            if step.job and step.claim:
                step.claim.take(cluster)

        for step in steps:
            names = list(incomplete) if step in first_of_files else [name for name in step.after if name in incomplete]
            for name in names:
                if name in step.after:
                    tell(f"{step.name} is applied once {name} is ready")
                if not incomplete.pop(name).wait():
                    raise HeldBack(f"not applied yet: {_name_all(left)}; promote {name}, and then apply again")

            if step is not steps[0]:  # the masters may be restarting, and a half-done deployment should outlast that
                step.cluster = cluster = cluster.patient()
            step.await_turn()
            _verify_before(cluster, step, steps, has_waited=step in first_of_files or bool(step.after))
            yield from step.change() if len(steps) > 1 else _change_alone(step)
            incomplete[left.popleft().name] = step

        for step in incomplete.values() if waits else ():
            step.wait()
        if len(steps) > 1:
            _verify(cluster, steps)
    except Superseded as error:
        rest = f" Not applied: {_name_all(left)}." if left else ""
        raise MesosActorError(
            f"{error}, so this one stops.{rest} To deploy your files all the same, apply again"
        ) from None


def _change_alone(step: Step) -> list[Applied]:
    """Change a deployment's only step. Somebody who has applied the same definition meanwhile is no rival."""
    while True:
        try:
            return list(step.change())
        except Superseded:
            survey = Survey(step.cluster, [step.name])
            step.find(survey)
            step.compare(survey, dry_run=False)
            if not step.is_applied:
                raise


def _verify_before(cluster: Connection, step: Step, steps: Sequence[Step], *, has_waited: bool) -> None:
    """Raise Superseded unless the deployment may take this step. The change of an existing job has its own guard."""
    if step.job is not None or not has_waited:
        return
    if step.kind in ("service", "cron") and step.claim is None:
        # A later deployment claims the jobs in their order. Asking them all for each new job would cost the square.
        _verify(cluster, list(islice((other for other in steps if other.claim), 1)))
    else:
        _verify(cluster, steps)


def _verify(cluster: Connection, steps: Sequence[Step]) -> None:
    for step in steps:
        if step.claim is not None:
            step.claim.verify(cluster)


def _name_all(steps: Iterable[Step]) -> str:
    return ", ".join(step.name or step.kind for step in steps)


def _read_steps(cluster: Connection, source: JobFile, deployment: Deployment, options: Options) -> Sequence[Step]:
    with source.located():
        kind = deployment.kind or kind_of_file(source.written)

    # A short command's time is that of its imports, so only the code for this kind is loaded.
    match kind:
        case FileKind.SERVICE:
            return service_steps(cluster, source, options.role)
        case FileKind.BATCH:
            return [BatchStep(cluster, source, options.role, is_in_folder=deployment.is_folder)]
        case FileKind.CRON_JOB:
            return [CronStep(cluster, source, options.role)]
        case FileKind.POOL:
            return [PoolStep(cluster, source)]
        case FileKind.TEAMS:
            return [TeamsStep(cluster, source, force=options.force)]


def _check_options(deployment: Deployment, steps: Sequence[Step], options: Options) -> None:
    """Raise InvalidInput for an option that would have no effect, or a dangerous one."""
    kinds = {step.kind for step in steps}
    if options.wait and options.dry_run:
        raise InvalidInput("--wait: a dry run starts nothing to wait for; leave out one of them")
    if options.force and not (options.prune or "teams" in kinds):
        raise InvalidInput("--force is only for teams and for --prune; leave it out")
    if options.role != "*" and kinds <= {"pool", "teams"}:
        raise InvalidInput("--role is only for jobs: a pool belongs to no role, and teams name theirs; leave it out")
    if options.prune and not deployment.is_folder:
        raise InvalidInput("--prune is only for a folder, whose former services and cron jobs it removes")
    if options.prune and options.role == "*":
        raise InvalidInput("--prune needs --role, to say in which role the folder's former jobs are to be removed")


def _refuse_doubles(deployment: Deployment, files: Sequence[Sequence[Step]]) -> None:
    """Raise InvalidInput if two files define the same thing, because each deployment would change it twice."""
    first_files: dict[tuple[str, str], JobFile] = {}
    for source, steps in zip(deployment.files, files, strict=True):
        for step in steps:
            first = first_files.setdefault((step.kind, step.name), source)
            if first is not source and step.kind != "batch":
                raise InvalidInput(f"{source.name}: {step.name or step.kind} is also in {first.name}; remove one")


def _check_order(deployment: Deployment, files: Sequence[Sequence[Step]]) -> None:
    """Raise InvalidInput if a file needs the address of a new service of a later file: it would wait for ever."""
    new_services: dict[str, JobFile] = {}
    for source, steps in reversed(list(zip(deployment.files, files, strict=True))):
        needed = (name for step in steps for name in step.needed_services() if name in new_services)
        if name := next(needed, ""):
            raise InvalidInput(
                f"{source.name} needs the service {name}, but {new_services[name].name} comes later. Files are applied "
                "in the order of their names, so number them, as in 10-db.toml and 20-api.toml"
            )
        new_services |= {step.name: source for step in steps if step.kind == "service" and step.job is None}


def _refuse_other_environments(
    deployment: Deployment, files: Sequence[Sequence[Step]], survey: Survey, role: str
) -> None:
    """Raise InvalidInput if a bare name would lead from the folder's role to another role's service. A staging that
    lacks its own database must not migrate that of production."""
    if role == "*":
        return

    services = [job for job in survey.live_jobs if kind_of(job) == "service"]
    own = {job["name"] for job in services if jobs.is_in_team(job, role)}
    own |= {step.name for steps in files for step in steps if step.kind == "service"}
    others = {job["name"]: job["roles"][0].partition("/")[0] for job in services if job["name"] not in own}
    for source, steps in zip(deployment.files, files, strict=True):
        for name in (name for step in steps for name in step.needed_services() if others.get(name, "*") != "*"):
            raise InvalidInput(
                f"{source.name} needs the service {name}, which only the role {others[name]!r} has. Add it to the "
                f"folder, or write {name}.{others[name]} if you mean that one"
            )
