"""Uploads the large files among a job's `uris` to the masters, which store them as they store a workdir."""

import copy
from typing import Any

from mesos_actor.features.job_client.shell.sending.local_files import MAX_SPEC_BYTES, inline_keys, sends_times
from mesos_actor.features.job_client.shell.sending.sent_files import SentFile
from mesos_actor.features.jobs.specs.fields import stored_files_in
from mesos_actor.features.results.shell.sending import find_workdir, send_folder
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_CARRIED_BYTES
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.connection import Connection


def with_sent_files(cluster: Connection, role: str, job: dict[str, Any], most: int, *, dry_run: bool) -> dict[str, Any]:
    """Return a job's keys with its large files sent. The masters store `most`, and the others go into the definition if
    they fit. Raises InvalidInput, Unavailable."""
    job = copy.deepcopy(job)
    files = list(stored_files_in(job))
    sources = list(dict.fromkeys(file["stored"] for file in files))
    keys = _inline_surplus(sources, most, sends_times(job))
    for source in sources:
        if WorkdirName.parse(source):  # a rerun has checked that the files which it needs are still there
            keys[source] = {"stored": find_workdir(cluster, role, source) or source}
        elif source not in keys:
            sent = SentFile(source, keeps_times=sends_times(job))
            keys[source] = {"stored": send_folder(cluster, role, sent, dry_run=dry_run)}

    for file in files:
        file.update(keys.get(file["stored"], {}))  # groups may share one table
    return job


def _inline_surplus(sources: list[str], most: int, keeps_times: bool) -> dict[str, dict[str, str]]:
    keys: dict[str, dict[str, str]] = {}
    size_bytes = 0
    for source in sources:
        if len(sources) - len(keys) > most and size_bytes < MAX_SPEC_BYTES and not WorkdirName.parse(source):
            content = SentFile(source, keeps_times=keeps_times).packed(MAX_CARRIED_BYTES)
            if content is not None:
                keys[source] = inline_keys(content) | {"stored": ""}
                size_bytes += len(content)

    if len(sources) - len(keys) > most:
        raise InvalidInput(
            f"uris: the job has {len(sources):,} large files, and {most} can be sent; name their directory instead, or "
            "give absolute paths or URLs"
        )
    return keys
