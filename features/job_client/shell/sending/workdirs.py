"""Sends the folders that a job names as `workdir`, and puts their archives' names into its definition."""

from collections.abc import Mapping
from typing import Any

from mesos_actor.features.job_client.shell.sending.local_files import sends_times
from mesos_actor.features.jobs.specs.fields import TABLES_WITH_WORKDIRS, stored_files_in, workdirs_in
from mesos_actor.features.jobs.summary import COMMIT_LABEL
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIRS_PER_JOB, WorkdirName
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.admitting.absolute_paths import refuse_paths_into_workdirs
lazy from mesos_actor.features.job_client.shell.sending.large_files import with_sent_files
lazy from mesos_actor.features.results.shell.git_view import read_commit
lazy from mesos_actor.features.results.shell.packing import Folder
lazy from mesos_actor.features.results.shell.sending import claim_workdir, send_folder

MAX_FOLDERS = MAX_WORKDIRS_PER_JOB // 2
"""The most folders that one definition may name as `workdir`. A service that is being updated needs those of two
versions.
"""

type Table = dict[str, Any]


def with_sent_workdirs(cluster: Connection, role: str, job: Table, *, dry_run: bool = False) -> Table:
    """Return the keys of a checked job with its folders and large files sent. Raises InvalidInput, Unavailable."""
    paths = dict.fromkeys(workdirs_in(job))
    if len(paths) > MAX_FOLDERS:
        raise InvalidInput(
            f"workdir: a job has at most {MAX_FOLDERS} different folders; send their parent, and set cwd"
        )

    if any(stored_files_in(job)):
        job = with_sent_files(cluster, role, job, MAX_FOLDERS - len(paths), dry_run=dry_run)
    if not paths:
        return job

    folders = {path: Folder(path, keeps_times=sends_times(job)) for path in paths if not WorkdirName.parse(path)}
    try:
        refuse_paths_into_workdirs(job, folders)
    except InvalidInput as error:
        if "task" in job and "schedule" not in job:
            raise
        tell(str(error))  # the file of a running service or cron job stays valid (docs/reference/compatibility.md)

    names = {path: claim_workdir(cluster, role, path) for path in paths if path not in folders}
    for path, folder in folders.items():
        tell(folder.describe())
        names[path] = send_folder(cluster, role, folder, dry_run=dry_run)
    return with_workdirs(job, names)


def commit_labels(job: Table, earlier_commit: str = "") -> dict[str, str]:
    """Return the label with the git commit of a job's folders, if they agree on one. `job` names the folders as its
    user does, and those that were sent before are of `earlier_commit`."""
    commits = {earlier_commit if WorkdirName.parse(path) else read_commit(path) for path in set(workdirs_in(job))}
    if "" in commits or len({commit.partition("+")[0] for commit in commits}) != 1:
        return {}
    return {COMMIT_LABEL: max(commits, key=len)}


def with_workdirs(table: Table, names: Mapping[str, str]) -> Table:
    """Return a job's keys with each `workdir` replaced that `names` has."""
    changed = dict(table)
    if table.get("workdir") in names:
        changed["workdir"] = names[table["workdir"]]
    for key in TABLES_WITH_WORKDIRS:
        if key in table:
            changed[key] = [with_workdirs(inner, names) for inner in table[key]]
    return changed
