"""`mesos-actor submit`. With `--again` it resubmits the unfinished part of an ended batch as a new batch."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from typer import Argument, BadParameter, Context, Option

from ....features.jobs.batch.scheduler import Batch, with_changes
from ....features.jobs.batch.state import BatchState
from ....features.jobs.hosting.submission import Submission
from ....features.jobs.shell.names import id_if_number, job_id
from ....features.jobs.specs.dependencies import SAME_INDEX, parse_dependency
from ....features.jobs.specs.fields import index_texts, workdirs_in
from ....features.jobs.specs.jobs import BatchSpec, batch_spec
from ....features.jobs.summary import AGAIN_LABEL, kind_of
from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ids import Principal, id_error, id_number
from ....protocol.messages.jobs import OUTPUT_LABEL
from ....protocol.ownership import may_act_for
from ....runtime.connection import Connection
from ..exit_status import Exit
from ..options import HAS_DASHES, SLOWEST_CLUSTER
from ..output import note, print_submitted
from . import advice, jobs, own_variables
from . import local_files as spec_files
from .local_files import checked_batch, with_local_files
from .task_options import (
    FROM_INPUT,
    ITEMS,
    TaskOptions,
    changed_fields,
    command_lines,
    is_spec,
    refuse_task_options,
    with_task_options,
    without_spec_location,
)

if TYPE_CHECKING:
    from ....protocol.rows.jobs import JobRow
    from .job_file import JobFile


NOTHING_LEFT = "every instance has finished; to run the batch again, submit it without --again"


def rest_of(cluster: Connection, framework_id: str, changes: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Return the spec for the rest of a batch (see `unfinished`), and the id of the batch that it continues. If the
    batch was already resubmitted, that is its latest run, so that repeating the command runs nothing twice."""
    known: dict[str, JobRow] = {row["framework_id"]: row for row in cluster.query("frameworks")}
    newest = newest_run(known, framework_id)
    return unfinished(cluster, known, newest, changes), newest


def newest_run(known: dict[str, JobRow], framework_id: str) -> str:
    """Return the id of the batch's latest resubmission, or its own id. `known` has the cluster's frameworks by id."""
    seen = set()
    while framework_id not in seen:
        seen.add(framework_id)
        framework_id = _successor(known, framework_id) or framework_id
    return framework_id


def _successor(known: dict[str, JobRow], framework_id: str) -> str:
    owner = known[framework_id]["principal"] if framework_id in known else Principal("")
    # Any framework can have the label, so check its principal too.
    labelled = (name for name, row in known.items() if row["labels"].get(AGAIN_LABEL) == framework_id)
    return next((name for name in labelled if may_act_for(owner, known[name]["principal"])), "")


def _ended_batch(
    cluster: Connection, framework_id: str, row: JobRow | None, has_lost_results: bool
) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the spec and the records of an ended batch. `row` is None if the cluster has forgotten the batch."""
    if not row:
        raise NotFound(
            f"--again {id_number(framework_id)}: the cluster knows no such batch, or it ended too long ago; submit it "
            "without --again"
        )
    if (kind := row.get("job", {}).get("kind")) != "batch":
        advice = "to change it, use: mesos-actor apply FILE" if kind else "give the job number that submit has printed"
        raise InvalidInput(f"--again {id_number(framework_id)}: that is not a submitted batch; {advice}")
    if row["state"] != "removed":
        raise InvalidInput(
            f"--again {id_number(framework_id)}: the batch has not ended; "
            f"see: mesos-actor wait {id_number(framework_id)}"
        )
    if row.get("outcome") == "finished" and not has_lost_results:
        raise InvalidInput(f"--again {id_number(framework_id)}: {NOTHING_LEFT}")
    submission, kept = jobs.read(cluster, framework_id)
    if submission.scheduler:
        raise InvalidInput(
            f"--again {id_number(framework_id)}: that is a job of sbatch or srun; submit it anew with sbatch or srun"
        )
    return with_changes(submission.spec, kept) | {"hold": False}, kept


def _lost_instances(cluster: Connection, row: JobRow | None) -> set[tuple[str, int]]:
    if row is None or row["state"] != "removed":
        return set()
    if OUTPUT_LABEL not in row["labels"] and row.get("outcome") != "finished":
        return set()  # its user wants the failures repeated, and its results may be on a file server

    from .output_files import lost_instances

    return cluster.call(partial(lost_instances, batch=row))


def unfinished(
    cluster: Connection, known: dict[str, JobRow], framework_id: str, changes: dict[str, Any]
) -> dict[str, Any]:
    """Return the spec of a batch, with finished instances marked as done unless their files are lost.

    The spec depends on the latest run of each of the original dependencies. `changes` overrides task fields; its files
    are added, replacing those of the same name. Raises InvalidInput if there is nothing to run or the batch has not
    ended.
    """
    row = known.get(framework_id)
    lost = _lost_instances(cluster, row)
    data, kept = _ended_batch(cluster, framework_id, row, has_lost_results=bool(lost))
    before = BatchState(batch_spec(data), kept)
    again = {} if known[framework_id].get("outcome") == "finished" else before.unfinished()
    for name, index in lost:
        again.setdefault(name, set()).add(index)
    if not again:
        raise InvalidInput(f"--again {id_number(framework_id)}: {NOTHING_LEFT}")
    groups = [
        {**_changed(group, changes), "indexes": index_texts(again.get(group["name"], ()))} for group in data["task"]
    ]
    newest = [(other, newest_run(known, other.name)) for other in before.others]
    after = [f"{name}:{other.condition}" for other, name in newest if name != other.name or not before.is_met(other)]
    if known[framework_id].get("stopping"):  # its tasks still have their grace periods
        after.append(f"{framework_id}:ended")
    return {**data, "after": after, "task": groups}


def _changed(group: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    files = {file["name"]: file for file in (*group.get("files", ()), *changes.get("files", ()))}
    uris = dict.fromkeys((*group.get("uris", ()), *changes.get("uris", ())))
    own = dict(group.get("item_files", {}))
    for name in [file["name"] for file in changes.get("files", ())]:
        paths = [path for path, file in own.items() if file["name"] == name]
        if len(paths) > 1:
            raise InvalidInput(f"--uri: several items have a file {name!r}; submit the batch anew, with --indexes")
        if paths:
            own[paths[0]] = files.pop(name)
    if own:
        changes = changes | {"item_files": own}
    return {**group, **changes, "files": list(files.values()), "uris": list(uris)}


def _check_others(cluster: Connection, spec: BatchSpec) -> None:
    for other, _ in spec.others():
        if not cluster.query("frameworks", {"framework_id": other}):
            raise InvalidInput(f"after: the cluster knows no batch {other!r}; write what submit has printed")


class _Draft(NamedTuple):
    """A batch before --after, --hold, --start-at and --nice are added to it."""

    data: dict[str, Any]
    written: dict[str, Any]
    """What the user has written, without the contents of local files."""
    by_options: bool = False
    spec: BatchSpec | None = None
    """Set if `data` was checked already."""
    predecessor: str = ""
    """The batch that it runs again."""


def _draft_of_options(given: TaskOptions, words: list[str]) -> _Draft:
    written = given(words)
    return _Draft(with_local_files(written), written, by_options=True)


def _draft_of_rerun(cluster: Connection, line: Context, given: TaskOptions, job: str) -> _Draft:
    written = changed_fields(line, given)
    changes = with_local_files(written)
    data, predecessor = rest_of(cluster, job_id(cluster, job, exact=True), changes)
    own_variables.check_repeated(cluster, predecessor, own_variables.names_given(given))
    return _Draft(own_variables.with_secret(data), written, predecessor=predecessor)


def _draft_of_file(cluster: Connection, line: Context, given: TaskOptions, name: str) -> _Draft:
    """Read a job file. Standard input may hold a list of commands instead."""
    raw = b""
    if name == FROM_INPUT:
        raw = spec_files.read_file(Path(name))
        advice.refuse_directives("standard input", raw)
        if not is_spec(raw):
            return _draft_of_options(partial(given, each=True), [ITEMS, *command_lines(raw)])

    from .job_file import JobFile

    refuse_task_options(line, given)
    path = Path(name)
    raw = raw or spec_files.read_file(path)
    advice.refuse_directives(str(path), raw)
    return _draft_of_source(cluster, JobFile(path, raw), given.keywords["role"])


def _draft_of_source(cluster: Connection, source: JobFile, role: str) -> _Draft:
    # The file is checked before options are added to it, so that its errors have their lines.
    with source.located():
        spec = checked_batch(source.data, source.written, str(source.path))
        ids = _ids_for_numbers(cluster, spec)
        data = source.data | ids
        if ids:
            spec = batch_spec(data)
        _check_others(cluster, spec)

    if role != "*":
        return _Draft(jobs.with_role(cluster, data, role), source.written)
    return _Draft(data, source.written, spec=spec)


def _ids_for_numbers(cluster: Connection, spec: BatchSpec) -> dict[str, Any]:
    """Return those keys of the batch that name jobs by their numbers, with the jobs' ids instead."""
    keys: dict[str, Any] = {}
    if any(name.isdecimal() for name, _ in spec.others()):
        keys["after"] = [f"{id_if_number(cluster, name)}:{condition}" for name, condition in spec.others()]
    if spec.parent.isdecimal():
        keys["parent"] = job_id(cluster, spec.parent)
    return keys


def _start_conditions(
    cluster: Connection, draft: _Draft, after: list[str], hold: bool, start_at: str, nice: int | None
) -> dict[str, Any]:
    """Return the keys of the batch that these options set."""
    keys: dict[str, Any] = {}
    if after:
        inherited = [] if draft.predecessor else draft.data.get("after", [])
        keys["after"] = [*inherited, *(_with_id(cluster, text) for text in after)]
    if hold:
        keys["hold"] = True
    if start_at:
        from ....runtime.moments import unix_time_s

        keys["start_at"] = unix_time_s(start_at, "--start-at")
    if nice is not None:
        keys["nice"] = nice
    return keys


def _check_draft(cluster: Connection, draft: _Draft, conditions: dict[str, Any]) -> BatchSpec:
    if draft.spec is not None and not conditions:  # checking a large graph again would take seconds
        return draft.spec

    try:
        spec = checked_batch(draft.data | conditions, draft.written)
    except InvalidInput as error:
        if draft.by_options:
            raise without_spec_location(error, draft.data, "submit") from None
        raise
    _check_others(cluster, spec)
    return spec


def _with_id(cluster: Connection, after: str) -> str:
    name, condition = parse_dependency(after, "--after")
    if condition == SAME_INDEX or id_error(name):
        return after  # refused with the rest of the spec, without a question to the cluster
    return f"{job_id(cluster, name, exact=True)}:{condition}"


def _with_pinned_workers(cluster: Connection, spec: BatchSpec, data: dict[str, Any]) -> dict[str, Any]:
    from ....features.jobs.specs.workers import worker_specs
    from .image_pins import ImagePins

    services = worker_specs(spec)
    advice.warn(cluster, spec.name, spec.role, services)
    return data | {"service": list(map(ImagePins(cluster, spec.role).pin, spec.service, services))}


def _submit(cluster: Connection, spec: BatchSpec, submission: Submission, operation_id: str) -> str:
    if not spec.saves_output:
        return jobs.submit(cluster, submission, operation_id, Batch(spec))
    from .output_files import submit_batch

    return submit_batch(cluster, spec, submission, operation_id)


@with_task_options
def submit(
    line: Context,
    words: Annotated[
        list[str] | None,
        Argument(
            metavar="FILE | -- CMD…",
            help="A batch file in TOML or JSON, or a command after --, as for run. Give - to read a batch file or a "
            "list of commands, one per line, from standard input.",
        ),
    ] = None,
    *,
    after: Annotated[
        list[str] | None,
        Option(
            metavar="JOB[:failed|:ended]",
            help="Begin when this other batch has finished, has failed, or has ended in any way; may be repeated.",
        ),
    ] = None,
    again: Annotated[
        str,
        Option(
            metavar="JOB",
            help="Submit an ended batch again, and run only the instances that have not finished or have lost their "
            "files. For example, add --mem 4GiB for more memory, or --uri part.sh to send a corrected file.",
        ),
    ] = "",
    dry_run: Annotated[
        bool,
        Option(
            "--dry-run",
            help="Submit nothing: check the batch, show its commands, and exit with 1 if a task fits on no host.",
        ),
    ] = False,
    hold: Annotated[bool, Option("--hold", help="Start nothing until `mesos-actor release`.")] = False,
    start_at: Annotated[
        str, Option(metavar="TIME", help="The earliest start: 22:00, 2030-01-31T22:00, or in 2h.")
    ] = "",
    nice: Annotated[int | None, Option(metavar="N", help="Among your jobs, the lower value starts first.")] = None,
    given: TaskOptions,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a batch and return; in a pipe, print only the job's number.

    Tasks write the files of --stdout and --stderr where their host shares the directory; `wait` fetches the remaining
    files.

    \b
    Examples:
      mesos-actor submit --uri part.sh --instances 100 --max-running 10 -- ./part.sh
      mesos-actor submit --cwd "$PWD" --each --max-failures 5 -- gzip ::: "${files[@]}"
      mesos-actor submit - < commands.txt        one a line
      mesos-actor submit --after JOB --uri report.sh -- ./report.sh
      mesos-actor submit --again JOB
      mesos-actor submit jobs.toml        with jobs.toml:
        name = "count"
        [[task]]
        name = "map"
        command = ["python3", "map.py"]
        instances = 20
        retries = 2
        [[task]]
        name = "reduce"
        command = ["python3", "reduce.py"]
        after = ["map"]
    """
    words = words or []
    by_options = bool(line.meta[HAS_DASHES] or given.keywords["each"] or given.keywords["image"])
    names_new_work = by_options or len(words) == 1
    if bool(again) == names_new_work:
        raise BadParameter("give one FILE, or a command after --, or --again JOB")

    if again:
        draft = _draft_of_rerun(cluster, line, given, again)
    elif by_options:
        draft = _draft_of_options(given, words)
    else:
        draft = _draft_of_file(cluster, line, given, words[0])

    conditions = _start_conditions(cluster, draft, after or [], hold, start_at, nice)
    if given.keywords["parent"]:
        conditions["parent"] = job_id(cluster, given.keywords["parent"], exact=True)
    if given.keywords["notify"]:
        conditions["notify"] = given.keywords["notify"]
    _start_batch(cluster, draft, conditions, own_variables.names_given(given), dry_run=dry_run)


def apply_batch(cluster: Connection, source: JobFile, role: str, *, dry_run: bool) -> None:
    """Start the batch of a file as a new job, as `submit FILE` does, and print its number."""
    draft = _draft_of_source(cluster, source, role)

    # For every other kind of file, a second `apply` changes the job, so a user may expect that of a batch too.
    name = draft.data["name"]
    earlier = [job for job in jobs.named(cluster, name) if job["name"] == name and kind_of(job) == "batch"]
    if earlier:
        number = id_number(earlier[-1]["framework_id"])
        note(
            f"mesos-actor: the batch {name} has not ended as job {number}. apply never changes a batch, but starts "
            f"another; to end the earlier batch, use: mesos-actor cancel {number}"
        )

    _start_batch(cluster, draft, conditions={}, passed=[], dry_run=dry_run)


def _start_batch(
    cluster: Connection, draft: _Draft, conditions: dict[str, Any], passed: list[str], *, dry_run: bool
) -> None:
    """Check and submit a batch, and print its number. `passed` names the user's variables that its tasks get."""
    spec = _check_draft(cluster, draft, conditions)
    advice.refuse_slurm_scripts(spec.task)

    own_variables.read(passed)
    advice.check_can_notify(cluster, spec.notify)
    data = draft.data | conditions
    if draft.by_options:
        data = advice.with_memory_share(cluster, spec, data)
        spec = batch_spec(data)
    data = advice.apply_time_limits(cluster, spec, data)

    if any(workdirs_in(data)):
        from .workdirs import with_sent_workdirs

        data = with_sent_workdirs(cluster, spec.role, data, dry_run=dry_run)
        spec = batch_spec(data)

    if dry_run:
        Submission("batch", data).message("dry-run", Batch(spec))  # refuses a batch that is too large
        raise SystemExit(Exit.DONE if advice.preview(cluster, spec, draft.by_options) else Exit.FAILED)

    advice.warn(cluster, spec.name, spec.role, spec.task, draft.by_options)
    if any(group.has_image() for group in spec.task):
        from .image_pins import ImagePins

        data = ImagePins(cluster, spec.role).pin_groups(data, spec.task)

    if spec.service:
        data = _with_pinned_workers(cluster, spec, data)

    data, labels = own_variables.store(cluster, data, passed)
    operation_id = ""
    if draft.predecessor:
        labels[AGAIN_LABEL] = draft.predecessor
        # The cluster creates only one job for an operation id, so a batch gets only one successor.
        operation_id = f"again-{draft.predecessor}"

    submitted = _submit(cluster, spec, Submission("batch", data, labels), operation_id)
    number = id_number(submitted)
    print_submitted(
        submitted, f"created the batch {spec.name} ({number}); follow it with: mesos-actor logs -f {number}"
    )
