"""Admission of a job: the one list of steps that check and complete a job between its user's definition and its start.
(Nomad: job hooks)

`run`, `submit`, `apply` and the Python classes all call `admit`. A step asks the cluster only if the job needs it. A
short command's time is that of its imports, so the code of such a step is imported only then, too.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.time_limits import with_default_time_limits
from mesos_actor.features.jobs.default_memory import MEMORY_SHARE, questions_of, with_memory
from mesos_actor.features.jobs.specs.fields import archives_in, tables_in
from mesos_actor.features.jobs.specs.front_ends import BATCH, CRON, RUN, SERVICE, FrontEnd
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.notify import NOTIFY_QUERY
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.passed_variables import PREFIX, SECRET_LABEL
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.admitting.hidden_variables import (
    hide,
    with_credentials_marked,
    with_recorded_paths,
)
lazy from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
lazy from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell
lazy from mesos_actor.features.job_client.shell.admitting.own_variables import read, store
lazy from mesos_actor.features.job_client.shell.finding.names import job_id
lazy from mesos_actor.features.job_client.shell.sending.workdirs import commit_labels, with_sent_workdirs
lazy from mesos_actor.features.jobs.specs.services import ServiceSpec
lazy from mesos_actor.features.jobs.specs.sidecars import GroupShape
lazy from mesos_actor.features.jobs.specs.workers import worker_specs
lazy from mesos_actor.protocol.messages.checkpoints import HOSTS_QUERY
lazy from mesos_actor.protocol.validation.mounts import missing_volume_error

type Table = dict[str, Any]


class Admitted(NamedTuple):
    """An admitted job: its keys as the cluster is to get them, and the labels that say where its code and variables are
    from.
    """

    data: Table
    labels: dict[str, str]


def admit(
    cluster: Connection,
    front_end: FrontEnd,
    data: Table,
    spec: BatchSpec | ServiceSpec,
    *,
    passed: Sequence[str] = (),
    shell: OwnShell | None = None,
    pins: ImagePins | None = None,
    find_owners_job: Callable[[], str] = lambda: "",
    find_stored: Callable[[], Sequence[object]] = lambda: (),
    earlier_commit: str = "",
    are_archives_sent: bool = False,
    dry_run: bool = False,
) -> Admitted:
    """Check a job against the cluster, add the defaults, pin its images, and send its folders and variables.

    Args:
        cluster: Where the job is to run.
        front_end: How the job has come in.
        data: The job's keys, with the contents of its local files. They are not changed.
        spec: The valid form of `data`.
        passed: The names of this process's variables that the tasks get.
        shell: The user's shell, if the job is a typed command.
        pins: The images that the job has already, if it exists.
        find_owners_job: Returns the id of the job that `data` is to change, unless this user is to own the job.
        find_stored: Returns the definition of the service that `data` is to change.
        earlier_commit: The git commit of those of its folders that were sent before.
        are_archives_sent: Its folders and large files are those of a live job, so the masters have them.
        dry_run: Store nothing in the cluster.

    Raises:
        InvalidInput: The job is refused.
        Unavailable: No master answers.
    """
    shapes = shapes_of(spec)
    _check_scripts(front_end, shapes)
    if passed or shell:
        read(passed, shell)
    if spec.notify:
        _require_mail_program(cluster)
    if isinstance(spec, BatchSpec) and any(group.checkpoint for group in spec.task):
        _require_host_for_checkpoints(cluster)
    if spec.parent.isdecimal():
        data = data | {"parent": job_id(cluster, spec.parent)}

    if isinstance(spec, BatchSpec):
        if front_end.defaults == "stored":
            data = _with_defaults(cluster, spec, data)
        elif front_end.defaults == "checked" and any(group.time_limit for group in spec.task):
            cluster.ask(partial(with_default_time_limits, spec=spec, data=data))

    # A registry may deny the image, which is better known before a large folder has been sent.
    if any(shape.has_image() for shape in shapes):
        pins = pins or ImagePins(cluster, spec.role)
        data = pins.pin_job(data, shapes)
        if isinstance(spec, BatchSpec) and spec.service:
            _check_workers_volumes(spec, pins)

    labels: dict[str, str] = {}
    if not are_archives_sent and archives_in(data):
        unsent = data
        data = with_sent_workdirs(cluster, spec.role, unsent, dry_run=dry_run)
        labels = commit_labels(unsent, earlier_commit)
    if (passed or shell) and not dry_run:
        data, secret_labels = store(cluster, data, passed, shell, may_rerun=front_end is BATCH)
        labels |= secret_labels
    if front_end in (BATCH, CRON, RUN, SERVICE) and any(table.get("env") for table in tables_in(data)):
        data = with_credentials_marked(data, find_stored)
    if any(name in table.get("env", ()) for table in tables_in(data) for name in table.get("hidden_env", ())):
        if front_end in (BATCH, CRON) and not dry_run:
            data = with_recorded_paths(data)
        secret = labels.setdefault(SECRET_LABEL, PREFIX + new_id()) if front_end in (BATCH, RUN) else ""
        data = hide(cluster, data, batch_secret=secret, owners_job=find_owners_job(), dry_run=dry_run)
    return Admitted(data, labels)


def shapes_of(spec: BatchSpec | ServiceSpec) -> Sequence[GroupShape]:
    """Return all that a job runs: a service itself, or a batch's groups followed by its services."""
    if not isinstance(spec, BatchSpec):
        return [spec]
    if not spec.service:
        return spec.task
    return [*spec.task, *worker_specs(spec)]


def _check_scripts(front_end: FrontEnd, shapes: Sequence[GroupShape]) -> None:
    try:
        advice.refuse_slurm_scripts(shapes)
    except InvalidInput as error:
        if front_end not in (CRON, SERVICE):
            raise
        tell(str(error))  # such a file has been valid, and job files stay valid (docs/reference/compatibility.md)


def _check_workers_volumes(spec: BatchSpec, pins: ImagePins) -> None:
    for worker in worker_specs(spec):
        if missing := pins.find_missing_volumes(worker):
            raise InvalidInput(f"service {worker.name}: {missing_volume_error(missing)}")


def _require_mail_program(cluster: Connection) -> None:
    """Raise InvalidInput if the leader has no mail program, and Unavailable if there is no leader."""
    try:
        cluster.query(NOTIFY_QUERY)
    except InvalidInput:
        raise InvalidInput(
            "notify: this cluster cannot send mail; leave it out, or ask an operator to start the masters with "
            "--mail-program"
        ) from None


def _require_host_for_checkpoints(cluster: Connection) -> None:
    """Raise InvalidInput if a checkpoint could end with its host, and Unavailable if there is no leader."""
    if problems := cluster.query(HOSTS_QUERY):
        raise InvalidInput(f"checkpoint: {problems[0]['text']}")


def _with_defaults(cluster: Connection, spec: BatchSpec, data: Table) -> Table:
    questions = questions_of(spec, data)

    async def ask(client: Client) -> Table:
        answers_mib = {
            question: question.default_mib(await client.query(MEMORY_SHARE, question.needs.match()))
            for question in dict.fromkeys(questions.values())
        }
        sized = with_memory(data, {name: answers_mib[question] for name, question in questions.items()})

        # The memory decides which partitions suit a task, and those decide its time limit.
        return await with_default_time_limits(client, with_memory_of(sized, spec), sized)

    return cluster.ask(ask)


def with_memory_of(data: Table, spec: BatchSpec) -> BatchSpec:
    """Copy each group's memory into the checked spec. Checking a large graph again would take seconds."""
    pairs = zip(spec.task, data["task"], strict=True)
    return replace(spec, task=tuple(replace(group, mem=table.get("mem", group.mem)) for group, table in pairs))
