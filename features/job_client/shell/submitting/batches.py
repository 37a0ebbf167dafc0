"""Submits a batch: completes its draft, has it admitted, and creates the job.

A short command's time is that of its imports, so what only some batches need is imported where it is used.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit, shapes_of, with_memory_of
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch
from mesos_actor.features.jobs.batch.identity import NewBatch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.dependencies import SAME_INDEX, parse_dependency
from mesos_actor.features.jobs.specs.fields import archives_in
from mesos_actor.features.jobs.specs.front_ends import BATCH
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.features.jobs.specs.notify import without_blanks
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import id_error, id_number
from mesos_actor.protocol.passed_variables import left_at_home_note
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell
lazy from mesos_actor.features.job_client.shell.admitting.own_variables import labels_of
lazy from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, without_skipped
lazy from mesos_actor.features.job_client.shell.finding.names import find_job
lazy from mesos_actor.features.job_client.shell.outputs.markers import submit_batch, tell_of_replaced_logs
lazy from mesos_actor.features.job_client.shell.submitting.cron_jobs import admit_rerun, hand_over_rerun
lazy from mesos_actor.features.job_client.shell.submitting.cron_reruns import rerun_by_cron_job
lazy from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
lazy from mesos_actor.features.jobs.batch.records import LEFTOVERS, Leftover
lazy from mesos_actor.features.jobs.specs.cron import cron_spec
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow
lazy from mesos_actor.runtime.moments import unix_time_s

REQUEST_LABEL = "mesos-actor/request"
"""The label with a random token, by which the submitter of a rerun distinguishes that rerun from a simultaneous one."""


class Draft(NamedTuple):
    """A batch that is not submitted yet."""

    data: dict[str, Any]
    written: dict[str, Any]
    """What the user has written, without the contents of local files."""
    by_options: bool = False
    spec: BatchSpec | None = None
    """The validated form of `data`, if that was checked already."""
    predecessor: str = ""
    """The batch that it runs again."""
    leftovers: "Sequence[Leftover]" = ()  # noqa: UP037 - the class would resolve the lazy import
    checkpoints: Mapping[str, bytes] = {}
    """The records by which a rerun finds the checkpoints of its instances."""
    folders: Mapping[str, bytes] = {}
    """Likewise, for the folders that the job's finished instances have handed on."""
    commit: str = ""
    """The git commit of the workdirs that were sent for the predecessor."""
    cron_run: "JobRow | None" = None  # noqa: UP037 - the class would resolve the lazy import
    """The job's first attempt, if a cron job has started that."""
    stored: dict[str, Any] | None = None
    """That cron job's batch, if `data` is made from it. The cron job then submits the rerun."""
    shell: OwnShell | None = None
    """The user's shell, if the batch is a typed command."""


class Conditions(NamedTuple):
    """The options that a user may add to any batch: when it starts, which job owns it, and who is notified of
    its end.
    """

    after: Sequence[str] = ()
    """Jobs' names or numbers, each with an optional `:failed` or `:ended`."""
    hold: bool = False
    start_at: str = ""
    nice: int | None = None
    parent: str = ""
    notify: str = ""


def with_conditions(cluster: Connection, draft: Draft, conditions: Conditions) -> Draft:
    """Return the draft with the keys that `conditions` set. Raises InvalidInput, Unavailable."""
    keys: dict[str, Any] = {}
    if conditions.after:
        inherited = [] if draft.predecessor else draft.data.get("after", [])
        keys["after"] = [*inherited, *(_with_id(cluster, text) for text in conditions.after)]
    if conditions.hold:
        keys["hold"] = True
    if conditions.start_at:
        keys["start_at"] = unix_time_s(conditions.start_at, "--start-at")
    if conditions.nice is not None:
        keys["nice"] = conditions.nice
    if conditions.parent:
        keys["parent"] = _newest_id(cluster, conditions.parent)
    if conditions.notify:
        keys["notify"] = without_blanks(conditions.notify)

    if not keys:  # checking a large graph again would take seconds
        return draft
    return draft._replace(data=draft.data | keys, spec=None)


def _with_id(cluster: Connection, after: str) -> str:
    name, condition = parse_dependency(after, "--after")
    if condition == SAME_INDEX or id_error(name):
        return after  # refused with the rest of the spec, without a question to the cluster
    return f"{_newest_id(cluster, name)}:{condition}"


def _newest_id(cluster: Connection, word: str) -> str:
    """Return the id of a job's newest attempt, whose outcome is that of the whole job."""
    job = cluster.ask(partial(find_job, word=word))
    return without_skipped(cluster.ask(partial(attempts_of, job=job)))[-1]["framework_id"]


def draft_of_source(cluster: Connection, source: JobFile, role: str, *, is_rerun: bool = False) -> Draft:
    """Return the checked batch of a file; for a rerun, also that of a cron job. Raises InvalidInput, with the line."""
    # The file is checked before options are added to it, so that its errors have their lines.
    with source.located():
        data = source.data
        if is_rerun and isinstance(data, dict) and "schedule" in data:
            data = cron_spec(data).batch_keys
        spec = checked_batch(data, source.written, str(source.path))
        ids = _ids_for_numbers(cluster, spec)
        data = data | ids
        if ids:
            spec = batch_spec(data)
        _check_others(cluster, spec)

    if role != "*":
        return Draft(jobs.with_role(cluster, data, role), source.written)
    return Draft(data, source.written, spec=spec)


def _ids_for_numbers(cluster: Connection, spec: BatchSpec) -> dict[str, Any]:
    """Return those keys of the batch that name jobs by their numbers, with the jobs' ids instead."""
    keys: dict[str, Any] = {}
    if any(name.isdecimal() for name, _ in spec.others()):
        keys["after"] = [_with_id(cluster, text) if text.partition(":")[0].isdecimal() else text for text in spec.after]
    if spec.parent.isdecimal():
        keys["parent"] = _newest_id(cluster, spec.parent)
    return keys


def _check_others(cluster: Connection, spec: BatchSpec) -> None:
    for other, _ in spec.others():
        if not cluster.query("frameworks", {"framework_id": other}):
            raise InvalidInput(f"after: the cluster knows no batch {other!r}; write what submit has printed")


def start_batch(cluster: Connection, draft: Draft, passed: Sequence[str] = (), *, dry_run: bool = False) -> Applied:
    """Check and submit a batch. `passed` names the user's variables that its tasks get. Raises InvalidInput,
    Unavailable."""
    spec = draft.spec or checked_batch(draft.data, draft.written)
    _check_others(cluster, spec)
    if draft.stored and not dry_run:
        return _started(draft, spec, _submit_by_cron_job(cluster, draft))

    data, labels = admit(
        cluster, BATCH, draft.data, spec, passed=passed, shell=draft.shell, earlier_commit=draft.commit, dry_run=dry_run
    )
    spec = batch_spec(data) if archives_in(data) else with_memory_of(data, spec)

    if dry_run:
        Submission("batch", data).message("dry-run", NewBatch(spec))  # refuses a batch that is too large
        lines, can_start = advice.preview(cluster, spec, draft.by_options)
        if draft.shell:
            lines += filter(None, [left_at_home_note(labels_of(passed, draft.shell))])
        return {"kind": "batch", "name": spec.name, "change": "planned", "lines": lines, "can_start": can_start}

    advice.warn(cluster, spec.name, spec.role, shapes_of(spec), draft.by_options)
    return _started(draft, spec, _submit(cluster, draft, spec, Submission("batch", data, labels)))


def _started(draft: Draft, spec: BatchSpec, submitted: str) -> Applied:
    applied = jobs.created("batch", spec.name, submitted)
    if draft.predecessor:
        count = sum(len(group.chosen()) for group in spec.task)
        applied["lines"] = [f"running {count:,} of the instances of {spec.name} again, as job {id_number(submitted)}"]
    applied["lines"][0] += f"; follow it with: {command('logs', '-f', id_number(submitted))}"
    return applied


def _submit(cluster: Connection, draft: Draft, spec: BatchSpec, submission: Submission) -> str:
    def send(complete: Submission) -> str:
        if draft.predecessor:
            return _submit_rerun(cluster, draft, spec, complete)
        return jobs.submit(cluster, complete, "", NewBatch(spec))

    if not spec.saves_output:
        return send(submission)
    if not draft.predecessor:  # a rerun is meant to replace the output of the failed attempts
        tell_of_replaced_logs(spec)
    return submit_batch(spec, submission, send)


def _rerun_records(draft: Draft) -> dict[str, bytes]:
    return {LEFTOVERS: msgspec.json.encode(draft.leftovers), **draft.checkpoints, **draft.folders}


def _submit_by_cron_job(cluster: Connection, draft: Draft) -> str:
    assert draft.cron_run is not None and draft.stored is not None
    admit_rerun(cluster, draft.cron_run)
    return rerun_by_cron_job(
        cluster, draft.cron_run, draft.predecessor, draft.stored, draft.data, _rerun_records(draft)
    )


def _submit_rerun(cluster: Connection, draft: Draft, spec: BatchSpec, submission: Submission) -> str:
    labels = submission.labels | {AGAIN_LABEL: draft.predecessor, REQUEST_LABEL: new_id()}
    if draft.cron_run and admit_rerun(cluster, draft.cron_run):
        labels[CRON_LABEL] = draft.cron_run["labels"][CRON_LABEL]
    labelled = replace(submission, labels=labels)
    kept = _rerun_records(draft)

    # The cluster creates only one job for an operation id, so a batch gets only one successor.
    framework_id = jobs.submit(cluster, labelled, f"again-{draft.predecessor}", NewBatch(spec), kept)
    for job in cluster.query("frameworks", {"framework_id": framework_id}):
        number = job["number"]
        is_new = job["labels"].get(REQUEST_LABEL) == labels[REQUEST_LABEL]
        is_own_job = cluster.ask(partial(attempts_of, job=job))[0]["number"] == number
        if is_own_job and not is_new:
            raise MesosActorError(f"you have rerun that job already, as job {number}; go on with: --again {number}")
        if not is_new:
            raise MesosActorError(f"another rerun was submitted at the same moment, as job {number}; repeat yours")
        if is_own_job:
            earlier = id_number(draft.predecessor)
            tell(f"job {earlier} is another user's, and stays as it is; your rerun is a separate job, {number}")

    if draft.cron_run and CRON_LABEL in labels:
        hand_over_rerun(cluster, draft.cron_run, framework_id)
    return framework_id
