"""`mesos-actor submit`. With `--again` it resubmits the unfinished part of an ended batch as a new batch."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from ....features.jobs.batch.scheduler import Batch, with_changes
from ....features.jobs.batch.state import BatchState
from ....features.jobs.hosting.submission import Submission
from ....features.jobs.shell.orders import unix_time_s
from ....features.jobs.specs.dependencies import SAME_INDEX, parse_dependency
from ....features.jobs.specs.fields import index_texts
from ....features.jobs.specs.jobs import BatchSpec, batch_spec
from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ids import FrameworkId, id_error, id_number
from ....protocol.ownership import may_act_for
from ....runtime.client import Row
from ....runtime.connection import Connection
from ...terminal.parameters import Argument, BadParameter, Option, Typed
from ..exit_status import Exit
from ..names import job_id
from ..options import SLOWEST_CLUSTER
from ..output import note
from . import advice, jobs, own_variables
from . import local_files as spec_files
from .jobs import AGAIN_LABEL
from .local_files import with_local_files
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
    from .job_file import JobFile

NOTHING_LEFT = "every instance has finished; to run it anew, submit it"


def rest_of(cluster: Connection, framework_id: str, changes: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Return the spec for the rest of a batch (see `unfinished`), and the id of the batch that it continues. If the
    batch was already resubmitted, that is its latest run, so that repeating the command runs nothing twice."""
    known = {row["framework_id"]: row for row in cluster.query("frameworks")}
    newest = newest_run(known, framework_id)
    return unfinished(cluster, known, newest, changes), newest


def newest_run(known: dict[str, Row], framework_id: str) -> str:
    """Return the id of the batch's latest resubmission, or its own id. `known` has the cluster's frameworks by id."""
    seen = set()
    while framework_id not in seen:
        seen.add(framework_id)
        framework_id = _successor(known, framework_id) or framework_id
    return framework_id


def _successor(known: dict[str, Row], framework_id: str) -> str:
    owner = known.get(framework_id, {}).get("principal", "")
    # Any framework can have the label, so check its principal too.
    labelled = (name for name, row in known.items() if row["labels"].get(AGAIN_LABEL) == framework_id)
    return next((name for name in labelled if may_act_for(owner, known[name]["principal"])), "")


def _ended_batch(cluster: Connection, framework_id: str, row: Row) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the spec and the records of an ended batch. `row` is empty if the cluster has forgotten the batch."""
    if not row:
        raise NotFound(f"--again {framework_id}: the cluster knows no such batch, or it ended too long ago; submit it")
    if (kind := row.get("job", {}).get("kind")) != "batch":
        advice = f"see mesos-actor {kind} apply" if kind else "give what submit has printed"
        raise InvalidInput(f"--again {framework_id}: that is not a submitted batch; {advice}")
    if row["state"] != "removed":
        raise InvalidInput(f"--again {framework_id}: the batch has not ended; see: mesos-actor wait {framework_id}")
    if row["outcome"] == "finished":
        raise InvalidInput(f"--again {framework_id}: {NOTHING_LEFT}")
    submission, kept = jobs.read(cluster, framework_id)
    if submission.scheduler:
        raise InvalidInput(f"--again {framework_id}: that is a job of sbatch or srun; submit it anew with those")
    return with_changes(submission.spec, kept) | {"hold": False}, kept


def unfinished(
    cluster: Connection, known: dict[str, Row], framework_id: str, changes: dict[str, Any]
) -> dict[str, Any]:
    """Return the spec of a batch, with finished instances marked as done.

    The spec depends on the latest run of each of the original dependencies. `changes` overrides task fields; its files
    are added, replacing those of the same name. Raises InvalidInput if there is nothing to run or the batch has not
    ended.
    """
    data, kept = _ended_batch(cluster, framework_id, known.get(framework_id, {}))
    before = BatchState(batch_spec(data), kept)
    again = before.unfinished()
    if not again:
        raise InvalidInput(f"--again {framework_id}: {NOTHING_LEFT}")
    groups = [
        {**_changed(group, changes), "indexes": index_texts(again.get(group["name"], ()))} for group in data["task"]
    ]
    newest = [(other, newest_run(known, other.name)) for other in before.others]
    after = [f"{name}:{other.condition}" for other, name in newest if name != other.name or not before.is_met(other)]
    after += [f"{framework_id}:ended"] if known[framework_id].get("stopping") else []
    return {**data, "after": after, "task": groups}


def _changed(group: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    files = {file["name"]: file for file in (*group.get("files", ()), *changes.get("files", ()))}
    uris = dict.fromkeys((*group.get("uris", ()), *changes.get("uris", ())))
    own = dict(group.get("item_files", {}))
    for name in [file["name"] for file in changes.get("files", ())]:
        if len(paths := [path for path, file in own.items() if file["name"] == name]) > 1:
            raise InvalidInput(f"--uri: several items have a file {name!r}; submit the batch anew, with --indexes")
        if paths:
            own[paths[0]] = files.pop(name)
    changes = changes | {"item_files": own} if own else changes
    return {**group, **changes, "files": list(files.values()), "uris": list(uris)}


def _check_others(cluster: Connection, spec: BatchSpec) -> None:
    for other, _ in spec.others():
        if not cluster.query("frameworks", {"framework_id": other}):
            raise InvalidInput(f"after: the cluster knows no batch {other!r}; write what submit has printed")


def _batch_in(cluster: Connection, source: JobFile) -> tuple[Any, BatchSpec]:
    """Return the file's batch, checked before options are added to it, so that its errors have their lines."""
    with source.located():
        spec = batch_spec(source.data)
        spec.check_names()
        _check_others(cluster, spec)
    return source.data, spec


def _with_id(cluster: Connection, after: str) -> str:
    name, condition = parse_dependency(after, "--after")
    if condition == SAME_INDEX or id_error(name):
        return after  # refused with the rest of the spec, without a question to the cluster
    return f"{job_id(cluster, name, exact=True)}:{condition}"


def _submit(cluster: Connection, spec: BatchSpec, submission: Submission, operation_id: str) -> str:
    if not any(group.output_patterns() for group in spec.task):
        return jobs.submit(cluster, submission, operation_id, Batch(spec))
    from .output_files import submit_batch

    return submit_batch(cluster, spec, submission, operation_id)


@with_task_options
def submit(
    line: Typed,
    words: Annotated[
        list[str] | None,
        Argument(
            metavar="FILE | -- CMD…",
            help="The batch, as TOML or JSON; - reads that from standard input, or commands, one a line. Or a command "
            "after --, as for run.",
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
            help="Submit a batch anew that has ended, and run only what has not finished. With --mem 4GiB it has more "
            "memory, with --uri part.sh a mended file.",
        ),
    ] = "",
    dry_run: Annotated[
        bool,
        Option(
            "--dry-run", help="Submit nothing: check it, show its commands, and exit with 1 if no host could run one."
        ),
    ] = False,
    hold: Annotated[bool, Option("--hold", help="Start nothing until `mesos-actor release`.")] = False,
    start_at: Annotated[str, Option(metavar="TIME", help="Not before: 22:00, 2030-01-31T22:00, or in 2h.")] = "",
    given: TaskOptions,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a batch and return; prints its id. The cluster runs the batch's scheduler.

    Tasks write the files of --stdout and --stderr where their host shares the directory; `wait` fetches the others.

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
    by_options = line.has_dashes or given.keywords["each"] or bool(given.keywords["image"])
    if bool(again) + (by_options or len(words or []) == 1) != 1:
        raise BadParameter("give one FILE, or a command after --, or --again JOB")
    raw = b""
    if words == [FROM_INPUT] and not by_options:
        advice.refuse_directives("standard input", raw := spec_files.read_file(Path(FROM_INPUT)))
        if not is_spec(raw):
            words = [ITEMS, *command_lines(raw)]
            given = partial(given, each=True)
            by_options = True
    spec = None
    predecessor = ""
    passed = own_variables.names_given(given)
    if again:
        changes = with_local_files(changed_fields(line, given))
        data, predecessor = rest_of(cluster, job_id(cluster, again, exact=True), changes)
        own_variables.check_repeated(cluster, predecessor, passed)
        data = own_variables.with_secret(data)
    elif by_options:
        data = with_local_files(given(words or []))
    else:
        from .job_file import JobFile

        refuse_task_options(line, given)
        path = Path((words or [""])[0])
        advice.refuse_directives(str(path), raw := raw or spec_files.read_file(path))
        data, spec = _batch_in(cluster, JobFile(path, raw))
    if after := [_with_id(cluster, text) for text in after or ()]:
        data = {**data, "after": after if again else [*data.get("after", []), *after]}
    data |= {"hold": True} if hold else {}
    data |= {"start_at": unix_time_s(start_at, "--start-at")} if start_at else {}
    if spec is None or after or hold or start_at:  # checking a large graph again would take seconds
        try:
            spec = batch_spec(data)
            spec.check_names()
        except InvalidInput as error:
            raise (without_spec_location(error, data, "submit") if by_options else error) from None
        _check_others(cluster, spec)
    advice.refuse_slurm_scripts(spec.task)
    if dry_run:
        own_variables.read(passed)
        Submission("batch", data).message("dry-run", Batch(spec))  # refuses a batch that is too large
        raise SystemExit(Exit.DONE if advice.preview(cluster, spec, bool(by_options)) else Exit.FAILED)
    advice.warn(cluster, spec.name, spec.role, spec.task, bool(by_options))
    data, labels = own_variables.store(cluster, data, passed)
    submission = Submission("batch", data, labels | ({AGAIN_LABEL: predecessor} if again else {}))
    # The cluster creates only one job for an operation id, so a batch gets only one successor.
    print(submitted := _submit(cluster, spec, submission, again and f"again-{predecessor}"), flush=True)
    if sys.stdout.isatty():
        number = id_number(FrameworkId(submitted))
        note(f"{spec.name} is job {number}; follow it with: mesos-actor logs -f {number}")
