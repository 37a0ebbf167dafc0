"""The output of `squeue --json`. Unlike other output, it has the shape of Slurm 26.05, because that is what today's
tools read.
"""

import json
from collections.abc import Iterable

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.listing import ListingEntry
from mesos_actor.features.slurm.shell import formats
lazy from mesos_actor.protocol.rows import JsonObject


def print_jobs(entries: Iterable[ListingEntry]) -> None:
    """Print the entries as one JSON object."""
    jobs = [_identity(entry) | _progress(entry) | _request(entry) for entry in entries]
    print(json.dumps({"jobs": jobs, "errors": [], "warnings": []}, indent=2))


def _number(value: int | None, *, is_infinite: bool = False) -> JsonObject:
    """Slurm's form of a number that may be missing."""
    return {"set": value is not None, "infinite": is_infinite, "number": value or 0}


def _text(cell: str) -> str:
    return "" if cell in (formats.NULL, "N/A") else cell


def _identity(entry: ListingEntry) -> JsonObject:
    job = entry.job
    is_array = bool(job.request.array)
    is_one_task = len(entry.indexes) == 1
    return {
        "job_id": entry.raw_id,
        "array_job_id": _number(job.number if is_array else 0),
        "array_task_id": _number(entry.indexes[0] if is_array and is_one_task else None),
        "array_task_string": "" if is_one_task else entry.index_text,
        "het_job_id": _number(0 if job.component is None else job.number),
        "het_job_offset": _number(job.component or 0),
        "name": job.request.name,
        "user_name": job.user,
        "account": job.request.account,
        "comment": entry.comment,
        "cluster": CLUSTER_NAME,
    }


def _progress(entry: ListingEntry) -> JsonObject:
    return {
        "job_state": [entry.state],
        "state_reason": entry.reason,
        "priority": _number(formats.priority(entry)),
        "restart_cnt": entry.restarts,
        "submit_time": _number(entry.job.request.submitted_s),
        "eligible_time": _number(formats.eligible_s(entry)),
        "start_time": _number(formats.start_s(entry)),
        "end_time": _number(formats.end_s(entry)),
        "nodes": formats.nodes(entry),
        "scheduled_nodes": _text(formats.scheduled_nodes(entry)),
        "batch_host": formats.batch_host(entry, otherwise=""),
        "tres_alloc_str": formats.resources(entry) if entry.runs else "",
        "job_resources": _allocation(entry) if entry.runs else None,
    }


def _allocation(entry: ListingEntry) -> JsonObject:
    memory = {"allocated": entry.job.request.mem_mib}
    nodes = [
        {"index": index, "name": run.host, "cpus": {"count": run.cpus_milli // 1_000}, "memory": memory}
        for index, run in enumerate(entry.runs)
    ]
    return {
        "cpus": formats.cpus(entry),
        "nodes": {"count": len(nodes), "list": formats.nodes(entry), "allocation": nodes},
    }


def _request(entry: ListingEntry) -> JsonObject:
    request = entry.job.request
    limit_minutes = -(-entry.job.limit_s // 60)
    return {
        "partition": request.partition,
        "qos": _text(formats.qos(entry)),
        "dependency": _text(formats.dependency(entry)),
        "features": request.noted.get("constraint", ""),
        "required_nodes": request.noted.get("nodelist", ""),
        "excluded_nodes": request.noted.get("exclude", ""),
        "nice": entry.job.nice,
        "hold": entry.job.is_held,
        "requeue": request.may_requeue,
        "batch_flag": request.is_batch,
        "time_limit": _number(limit_minutes or None, is_infinite=not limit_minutes),
        "node_count": _number(len(request.layout)),
        "tasks": _number(sum(request.layout)),
        "cpus": _number(formats.cpus(entry)),
        "memory_per_node": _number(request.mem_mib),
        "tres_req_str": formats.resources(entry),
        "tres_per_node": _text(formats.gres(entry)).replace("gres:", "gres/"),
        "command": request.command,
        "current_working_directory": request.directory,
        "standard_input": formats.file(entry, 0),
        "standard_output": formats.file(entry, 1),
        "standard_error": formats.file(entry, 2),
    }
