"""Drafts the definition of a batch's rerun. `rerun_plan` decides which instances it runs, and this module with which
settings.

The user gives a whole new definition, or only changes some settings of the job's newest one. In that short form, an
instance has the settings of its own last run, so more memory for some instances changes nothing for the others.

A rerun has the rights of whoever submits it, and names files on that user's machine. So the short form uses only the
definitions that the same user has submitted. The run of a cron job is the exception: see `cron_reruns`.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.job_client.rerun_plan import (
    NOTHING_LEFT,
    Attempt,
    RerunPlan,
    Selection,
    parse_selection,
    plan_rerun,
    selection_text,
)
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import own_variables
from mesos_actor.features.job_client.shell.admitting.hidden_variables import with_files_read_again
from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell, recall
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, latest_run, without_skipped
from mesos_actor.features.job_client.shell.outputs.output_files import lost_instances
from mesos_actor.features.job_client.shell.sending.local_files import has_changed
from mesos_actor.features.job_client.shell.sending.workdirs import with_workdirs
from mesos_actor.features.job_client.shell.submitting.batches import REQUEST_LABEL, Draft
from mesos_actor.features.job_client.shell.submitting.cron_reruns import read_stored_batch
from mesos_actor.features.jobs.batch.checkpoints import inherited_records
from mesos_actor.features.jobs.batch.handed import inherited_folders
from mesos_actor.features.jobs.batch.records import CHANGES
from mesos_actor.features.jobs.batch.scheduler import with_changes
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.cron import SCHEDULED_TIME
from mesos_actor.features.jobs.specs.cron import with_variables
from mesos_actor.features.jobs.specs.fields import CHANGEABLE_KEYS, archives_in, index_texts, workdirs_in
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.features.jobs.specs.placeholders import fill, values_of
from mesos_actor.features.jobs.specs.task_shape import CarriedFile
from mesos_actor.features.jobs.summary import (
    COMMIT_LABEL,
    CRON_LABEL,
    has_ended,
    short_commit,
    state_of,
    submitted_kind,
)
from mesos_actor.features.results.shell.sending import find_workdir
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.environment import TIME_ZONE
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.passed_variables import SHELL_LABEL, missing_options
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.jobs import JobRow

type Table = dict[str, Any]
INNER_TABLES = ("init", "sidecar")
"""The keys of a group whose tables can carry files of their own."""
SETTINGS = frozenset(CHANGEABLE_KEYS) - {"workdir"}
"""The keys, apart from `workdir`, that a rerun may change without a whole new definition."""
SEND_ANEW = "repeat the job's whole command or file, and add --again"
"""The advice for a rerun that needs its files sent again."""
_ZONE_NAME = re.compile(r"[A-Za-z][\w+-]*(/[\w+-]+)*", re.ASCII)
_ISO_TIME = re.compile(r"[0-9]{4}-[0-9T:+Z-]{5,30}")


class _Earlier(NamedTuple):
    """An attempt with its definition."""

    job: JobRow
    attempt: Attempt
    data: Table
    tables: dict[str, Table]
    """The groups in `data`, by name."""
    kept: Mapping[str, bytes]


def draft_of_rerun(
    cluster: Connection, job: JobRow, indexes: str | None, changes: Table | Draft, passed: Sequence[str]
) -> Draft:
    """Return the next attempt of the job that `job` is any attempt of, or of a cron job's latest run.

    It runs the instances `indexes`, or else all that have not finished or have lost their results. `changes` is a
    whole new definition, or has the keys to change in their groups. `passed` names the variables that the user passes
    on. Raises InvalidInput if there is nothing to run or something must be sent again, and Unavailable.
    """
    job = cluster.ask(partial(latest_run, job=job))
    rows = cluster.ask(partial(attempts_of, job=job))
    try:
        return _draft(cluster, rows, indexes, changes, passed)
    except InvalidInput as error:
        raise type(error)(f"--again {rows[-1]['number']}: {error}") from None


def _draft(
    cluster: Connection, rows: list[JobRow], indexes: str | None, changes: Table | Draft, passed: Sequence[str]
) -> Draft:
    job = rows[-1]
    kind = submitted_kind(job)
    if kind != "batch":
        advice = "to change it, use: mesos-actor apply FILE" if kind else "give the job number that submit has printed"
        raise InvalidInput(f"that is not a submitted batch; {advice}")
    lost = cluster.call(partial(lost_instances, attempts=rows))
    if state_of(job) == "finished" and not lost:
        raise InvalidInput(NOTHING_LEFT)

    chain = [_read_attempt(cluster, row) for row in rows]
    newest = chain[-1]
    if any(earlier.attempt.state.spec.row() != newest.attempt.state.spec.row() for earlier in chain[:-1]):
        raise InvalidInput("its attempts differ in their instances; submit the batch without --again")
    named = None if indexes is None else parse_selection(indexes, newest.attempt.state.groups)
    plan = plan_rerun([earlier.attempt for earlier in chain], named, lost)

    if isinstance(changes, Draft):
        spec = changes.spec or batch_spec(changes.data)
        _check_same_instances(newest.attempt.state.spec, spec)
        draft = changes._replace(data=_with_chosen(changes.data, plan.chosen, newest.attempt.state.spec), spec=None)
    elif stored := _stored_batch(cluster, chain, changes, passed):
        spec = batch_spec(stored)
        data = _with_chosen(stored, plan.chosen, newest.attempt.state.spec)
        groups = [group | changes if group["name"] in (named or newest.tables) else group for group in data["task"]]
        draft = Draft(data | {"task": groups}, changes, stored=stored)
    else:
        own = _own_attempts(cluster, chain)
        source = own[-1].job
        spec = own[-1].attempt.state.spec
        data = _next_definition(own, plan.chosen, changes, changed_groups=named or newest.tables)
        _check_supplied(cluster, source, data, _with_makers(newest.attempt.state, plan.chosen), passed)
        _check_not_overridden(data, plan.chosen, changes.get("workdir", ""))
        _tell_of_code(source, data, plan.chosen)
        commit = "" if "workdir" in changes else source["labels"].get(COMMIT_LABEL, "")
        data = with_files_read_again(own_variables.with_secret(data), passed, SEND_ANEW)
        draft = Draft(data, changes, commit=commit, shell=_earlier_shell(source, passed))

    _tell_of_others(job, plan)
    owner = rows[0]["principal"] if draft.stored else ""
    return draft._replace(
        data=draft.data | {"after": _open_dependencies(cluster, rows, spec, newest.attempt.state)},
        predecessor=job["framework_id"],
        leftovers=plan.leftovers(),
        checkpoints=_own_checkpoints(cluster, chain, plan.chosen, owner),
        folders=_own_folders(cluster, chain, plan, owner),
        cron_run=rows[0] if CRON_LABEL in rows[0]["labels"] else None,
    )


def _read_attempt(cluster: Connection, job: JobRow) -> _Earlier:
    submission, kept = jobs.read(cluster, job["framework_id"])
    if submission.scheduler:
        raise InvalidInput("that is a job of sbatch or srun; submit it anew with sbatch or srun")

    data = with_changes(submission.spec, kept)
    state = BatchState(batch_spec(data), kept)
    attempt = Attempt(job["framework_id"], state, is_live=not has_ended(job), has_finished=state_of(job) == "finished")
    return _Earlier(job, attempt, data, {table["name"]: table for table in data["task"]}, kept)


def _stored_batch(
    cluster: Connection, chain: Sequence[_Earlier], changes: Table, passed: Sequence[str]
) -> Table | None:
    """Return the present batch of the job's cron job, if the rerun is to be made from that. An owner who has changed
    the run itself keeps those changes instead. Raises InvalidInput if a colleague's rerun cannot use it."""
    if CRON_LABEL not in chain[0].job["labels"] or passed or changes.keys() - SETTINGS:
        return None

    newest = chain[-1]
    is_owner = cluster.query("access")[0]["asker"] == chain[0].job["principal"]
    if is_owner and (REQUEST_LABEL in newest.job["labels"] or CHANGES in newest.kept or changes):
        return None

    stored = read_stored_batch(cluster, chain[0].job)
    if stored is None:
        return None
    try:
        _check_same_instances(newest.attempt.state.spec, batch_spec(stored))
    except InvalidInput:
        if is_owner:
            return None
        backfill = command("cron", "backfill", id_number(chain[0].job["labels"][CRON_LABEL]), "TIME")
        raise InvalidInput(f"the cron job has other instances now; to run that time anew, use: {backfill}") from None
    return stored


def _own_attempts(cluster: Connection, chain: Sequence[_Earlier]) -> list[_Earlier]:
    """Return the attempts whose definitions this user can run again. Raises InvalidInput if there is none."""
    user = cluster.query("access")[0]["asker"]
    own = [earlier for earlier in chain if earlier.job["principal"] == user]
    newest = chain[-1].job
    if not own:
        number = newest["number"]
        raise InvalidInput(
            f"{newest['principal']} has written that job, and it would run with your rights; ask {newest['principal']} "
            f"to rerun it. To run it as your own, save `{command('show', '--definition', number)}` as FILE, read every "
            f"line, and use: {command('submit', '--again', number, 'FILE')}"
        )

    # `submit` stores only the names of what it has sent. A path would make this client send a local file unasked.
    if not all(WorkdirName.parse(name) for earlier in own for name in archives_in(earlier.data)):
        raise InvalidInput(f"the stored definition names a path in place of files that were sent; {SEND_ANEW}")

    if own[-1] is not chain[-1]:
        tell(
            f"{newest['principal']} has written job {newest['number']}, "
            f"so the rerun uses your own definition, that of job {own[-1].job['number']}"
        )
    return own


def _own_checkpoints(cluster: Connection, chain: Sequence[_Earlier], chosen: Selection, owner: str) -> dict[str, bytes]:
    """Return `Draft.checkpoints` of a rerun that belongs to `owner`, or else to this user. Another user's records do
    not count, since they could name any checkpoint."""
    everybodys = inherited_records([earlier.kept for earlier in chain], chosen)
    if not everybodys:
        return {}

    user = owner or cluster.query("access")[0]["asker"]
    own = inherited_records([earlier.kept for earlier in chain if earlier.job["principal"] == user], chosen)
    if own != everybodys:
        tell("the rerun does not get the checkpoints that another user's attempts have written")
    return own


def _own_folders(cluster: Connection, chain: Sequence[_Earlier], plan: RerunPlan, owner: str) -> dict[str, bytes]:
    """Return `Draft.folders`, likewise. The rerun makes the files again that another user's attempts have handed on."""
    if not any(earlier.attempt.state.handed.made for earlier in chain):
        return {}

    user = owner or cluster.query("access")[0]["asker"]
    last_foreign = max((at for at, earlier in enumerate(chain) if earlier.job["principal"] != user), default=-1)
    own = [earlier.kept for earlier in chain[last_foreign + 1 :]]
    return inherited_folders(own, plan.chosen, plan.left, *plan.running.values())


def _open_dependencies(cluster: Connection, rows: list[JobRow], spec: BatchSpec, before: BatchState) -> list[str]:
    """Return the key `after`. A dependency that was rerun counts again, so that a chain of batches keeps its order."""
    own_ids = {row["framework_id"] for row in rows}
    after = []
    for other in spec.others():
        if other.name in own_ids:
            continue
        newest_id = other.name
        for row in cluster.query("frameworks", {"framework_id": other.name}):
            newest_id = without_skipped(cluster.ask(partial(attempts_of, job=row)))[-1]["framework_id"]
        if newest_id != other.name or other not in before.others or not before.is_met(other):
            after.append(f"{newest_id}:{other.condition}")

    # The tasks of an attempt that has just ended may still have their grace periods.
    return after + [f"{row['framework_id']}:ended" for row in rows if row.get("stopping")]


# -- the definition ---------------------------------------------------------------------------------------------------


def _check_same_instances(earlier: BatchSpec, new: BatchSpec) -> None:
    """What has finished stays finished, so an index must mean the same piece of work in both definitions."""
    if new.name != earlier.name:
        raise InvalidInput(f"the job is named {earlier.name!r}, and not {new.name!r}; give the rerun the same name")

    aspects: dict[str, list[object]] = {
        "groups and numbers of instances": [list(spec.row().items()) for spec in (earlier, new)],
        "items": [{group.name: group.sweep for group in spec.task} for spec in (earlier, new)],
        "gangs": [{group.name: group.gang for group in spec.task} for spec in (earlier, new)],
        "dependencies among its groups": [spec.dependencies() for spec in (earlier, new)],
    }
    for aspect, (before, now) in aspects.items():
        if before != now:
            raise InvalidInput(f"a rerun must have the same {aspect} as the job; for other work, leave out --again")


def _with_chosen(data: Table, chosen: Selection, earlier: BatchSpec) -> Table:
    """Return a whole definition with the instances to run. The run of a cron job keeps its time and its zone."""
    groups = [group | {"indexes": index_texts(chosen.get(group["name"], ()))} for group in data["task"]]
    # Another user may have written the earlier definition, so only values of these forms are taken.
    forms = {SCHEDULED_TIME: _ISO_TIME, TIME_ZONE: _ZONE_NAME}
    env = earlier.task[0].env
    if kept := {name: env[name] for name, form in forms.items() if form.fullmatch(env.get(name, ""))}:
        groups = [with_variables(group, kept) for group in groups]
    role = earlier.role if data.get("role", "*") == "*" else data["role"]
    return data | {"task": groups, "role": role}


def _next_definition(
    chain: Sequence[_Earlier], chosen: Selection, changes: Table, changed_groups: Collection[str]
) -> Table:
    newest = chain[-1]
    settings = {key: value for key, value in changes.items() if key in SETTINGS}
    groups = []
    for name, table in newest.tables.items():
        indexes = chosen.get(name, set())
        group = {key: value for key, value in table.items() if key not in SETTINGS}
        group |= {key: value for key, value in _last_settings(chain, name, indexes).items() if key in SETTINGS}
        group["indexes"] = index_texts(indexes)
        if name in changed_groups:
            group |= settings
        groups.append(group)

    data = newest.data | {"task": groups, "hold": False}
    if "workdir" not in changes:
        return data

    changed = [group for group in groups if group["name"] in changed_groups]
    replaced = {group["workdir"] for group in changed if group.get("workdir")}
    if len(replaced) > 1:
        raise InvalidInput("--workdir: the groups have different folders; choose those of one folder with --indexes")
    if not replaced:
        for group in changed:
            group["workdir"] = changes["workdir"]
    return with_workdirs(data, dict.fromkeys(replaced, str(changes["workdir"])))


def _last_settings(chain: Sequence[_Earlier], name: str, indexes: set[int]) -> Table:
    """Return the group's keys as these instances last ran with them. If they did so in different attempts, the newest
    of those counts, with the largest requests and the longest time limit of any."""
    owners = []
    rest = set(indexes)
    for earlier in reversed(chain):
        if own := rest.intersection(earlier.attempt.state.groups[name].chosen):
            owners.append(earlier)
            rest -= own
    if rest or not owners:
        owners.append(chain[0])

    table = owners[0].tables[name]
    if len(owners) == 1:
        return table

    groups = [earlier.attempt.state.groups[name] for earlier in owners]
    longest = max(groups, key=lambda group: duration_ms(group.spec.time_limit, name) or float("inf"))
    table = table | {"time_limit": longest.spec.time_limit}
    for key in ("cpus", "disk", "mem"):
        amounts = [group.spec.total_resources(name).scalar(key) for group in groups]
        largest = groups[amounts.index(max(amounts))].spec
        table[key] = getattr(largest, key)
    return table


# -- what was sent earlier --------------------------------------------------------------------------------------------


def _with_makers(batch: BatchState, chosen: Selection) -> Selection:
    """Return `chosen`, and all instances that run again if the files that they have handed on to those are lost."""
    wider = dict(chosen)
    for group in reversed(batch.groups.values()):
        for name in (group.spec.files_from or ()) if group.spec.name in wider else ():
            wider[name] = set(batch.groups[name].spec.all_indexes())
    return wider


def _files_in(table: Table) -> Iterator[tuple[str, Table]]:
    yield from ((file["name"], file) for file in table.get("files", ()))
    for key in INNER_TABLES:
        for inner in table.get(key, ()):
            yield from _files_in(inner)


def _needed_files(data: Table, chosen: Selection) -> Iterator[tuple[str, Table]]:
    """Yield each sent file that the chosen instances get, after its path as far as that is known."""
    for table in data.get("service", ()):
        yield from _files_in(table)

    for group in data["task"]:
        if group["name"] not in chosen:
            continue
        yield from _files_in(group)
        if group.get("item_files"):
            sweep = group.get("table") or group["each"]
            items = (values_of(sweep[index], index) for index in chosen[group["name"]])
            paths = {fill(uri, values) for values in items for uri in group["uris"]}
            yield from ((path, file) for path, file in group["item_files"].items() if path in paths)


def _sent_workdirs(data: Table) -> set[str]:
    return set(filter(WorkdirName.parse, workdirs_in(data)))


def _check_supplied(cluster: Connection, job: JobRow, data: Table, chosen: Selection, passed: Sequence[str]) -> None:
    """Raise InvalidInput that names all that the rerun needs, and that the cluster has not kept."""
    lacking = []
    options = []

    empty = ((path, file) for path, file in _needed_files(data, chosen) if not file.get("data"))
    emptied = {path: file for path, file in empty if msgspec.convert(file, CarriedFile).is_emptied}
    stored = {path: file for path, file in _needed_files(data, chosen) if WorkdirName.parse(file.get("stored", ""))}
    for path, file in stored.items():
        if not find_workdir(cluster, data.get("role", "*"), file["stored"]):
            emptied[path] = file
    if emptied:
        raise InvalidInput(f"the cluster has not kept {_first_of(emptied)}; {SEND_ANEW}")

    if not all(find_workdir(cluster, data.get("role", "*"), name) for name in _sent_workdirs(data)):
        lacking.append(f"the workdir{_commit_text(job)}")
        options.append("--workdir DIR")

    if variables := missing_options(job["labels"], passed):
        lacking.append("the variables that were passed on")
        options += variables

    if lacking:
        raise InvalidInput(f"the cluster has not kept {' and '.join(lacking)}; to send yours, add: {' '.join(options)}")


def _earlier_shell(job: JobRow, passed: Sequence[str]) -> OwnShell | None:
    """Return the shell in which the job was typed. The present one may lack a variable such as SEED=7. Raises
    InvalidInput."""
    name = job["labels"].get(SHELL_LABEL)
    shell = recall(name) if name else None
    if name and not shell and own_variables.ALL not in passed:
        raise InvalidInput(
            "only the host on which that job was typed has kept its variables; repeat the job's whole command with "
            "--again, or add --env-all to send your present ones"
        )
    return shell


def _check_not_overridden(data: Table, chosen: Selection, workdir: str) -> None:
    """Raise InvalidInput if a new workdir has corrected a file that the tasks would still get in its earlier form."""
    if not workdir:
        return
    for path, file in _needed_files(data, chosen):
        sources = file.get("sources") or [path]
        if has_changed(file, sources, Path(workdir)):
            raise InvalidInput(
                f"--workdir does not replace {', '.join(sources)}, which was sent by itself; {SEND_ANEW}"
            )


def _first_of(paths: Collection[str]) -> str:
    return min(paths) + (f" and {len(paths) - 1:,} more" if len(paths) > 1 else "")


def _commit_text(job: JobRow) -> str:
    commit = job["labels"].get(COMMIT_LABEL, "")
    return f" (commit {short_commit(commit)})" if commit else ""


def _tell_of_code(job: JobRow, data: Table, chosen: Selection) -> None:
    if _sent_workdirs(data):
        tell(f"the rerun uses the workdir as it was sent earlier{_commit_text(job)}; --workdir DIR sends a new one")

    if paths := {source for path, file in _needed_files(data, chosen) for source in file.get("sources") or [path]}:
        tell(f"the rerun uses {_first_of(paths)} as sent earlier; for a new version, {SEND_ANEW}")


def _tell_of_others(job: JobRow, plan: RerunPlan) -> None:
    if plan.passed_over:
        tell(f"not run again, because they have finished or are being rerun: {selection_text(plan.passed_over)}")
    if plan.running:
        numbers = ", ".join(str(id_number(framework_id)) for framework_id in plan.running)
        tell(f"other instances are still being rerun as job {numbers}; `wait` waits for all attempts")
    if plan.left:
        tell(f"{job['name']} will count as failed until these have been rerun too: {selection_text(plan.left)}")
