"""`scontrol`."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby

from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ids import host_of
from ....runtime.client import Client, Row
from ...jobs.summary import task_id_of
from .. import hostlist
from ..allocation import CLUSTER_NAME
from ..hosts import Host, natural, partitions_of
from ..listing import LIVE, RUNNING, Entry, parse_ids
from ..options import Options, count, limit_s
from ..request import MAX_ARRAY_TASKS
from . import cluster, formats, sinfo, squeue
from .commands import SLURM_VERSION
from .formats import NULL, date, duration

OPTIONS = "all|a clusters|M= details|d local oneliner|o quiet|Q"
VERBS = "show, hold, release, requeue, requeuehold, update and ping"
CONFIG = {"ClusterName": CLUSTER_NAME, "KillWait": "30 sec", "MaxArraySize": MAX_ARRAY_TASKS + 1, "MpiDefault": "none"}
CONFIG |= {"MinJobAge": f"{cluster.MIN_JOB_AGE_S} sec", "SLURM_VERSION": SLURM_VERSION}
Record = Sequence[Mapping[str, object]]
"""The lines of one thing, each with its keys and values."""


def _job(one: Entry) -> Record:
    request = one.job.request
    start_s = formats.started_s(one)
    array = {"ArrayJobId": one.job.number, "ArrayTaskId": one.index_text} if request.array else {}
    return [
        {"JobId": one.raw_id, **array, "JobName": request.name},
        {"UserId": request.user, "Account": request.account or NULL},
        {"JobState": one.state, "Reason": one.reason, "Dependency": formats.dependency(one)},
        {"Requeue": int(request.may_requeue), "Restarts": one.restarts, "BatchFlag": int(not request.is_attended)}
        | {"ExitCode": one.exit_code},
        {"RunTime": duration(formats.elapsed_s(one)), "TimeLimit": formats.limit(one)},
        {"SubmitTime": date(request.submitted_s)},
        {"StartTime": date(start_s or one.job.begin_s), "EndTime": date(squeue.end_s(one))},
        {"Partition": request.partition},
        {"NodeList": formats.nodes(one) or NULL},
        *([{"BatchHost": one.runs[0].host}] if one.runs else []),
        {"NumNodes": len(request.layout), "NumCPUs": formats.cpus(one), "NumTasks": sum(request.layout)}
        | {"CPUs/Task": request.variables.get("SLURM_CPUS_PER_TASK", 1)},
        {"MinCPUsNode": request.cpus, "MinMemoryNode": formats.size(request.mem_mib)},
        {"Command": request.command},
        {"WorkDir": request.directory},
        *([{"Comment": request.comment}] if request.comment else []),
        *({key: formats.file(one, at)} for key, at in (("StdErr", 2), ("StdIn", 0), ("StdOut", 1))),
        *([{"TresPerNode": squeue.gres(one)}] if request.gpus else []),
    ]


def _node(host: Host) -> Record:
    return [
        {"NodeName": host.name},
        {"CPUAlloc": host.used_cpus, "CPUTot": host.cpus},
        {"AvailableFeatures": host.attributes.get("features", NULL)},
        {"Gres": sinfo.gres(host)},
        {"RealMemory": host.mem_mib, "AllocMem": host.used_mib},
        {"State": host.state.upper()},
        {"Partitions": ",".join(host.partitions)},
    ]


def _partitions(hosts: Sequence[Host]) -> Iterator[Record]:
    for at, name in enumerate(partitions_of(hosts)):
        own = [one for one in hosts if name in one.partitions]
        yield [
            {"PartitionName": name},
            {"Default": "NO" if at else "YES", "MaxTime": "UNLIMITED"},
            {"Nodes": hostlist.compress(one.name for one in own)},
            {"State": "UP", "TotalCPUs": sum(one.cpus for one in own), "TotalNodes": len(own)},
        ]


def _entries(text: str) -> list[Entry]:
    """The entries of the jobs in a list; without any, of all recent ones. Raises NotFound."""
    ids = parse_ids(text)
    age_s = None if ids else cluster.MIN_JOB_AGE_S
    jobs = cluster.connection().ask(lambda client: cluster.read_jobs(client, ids, age_s, runs=True))
    if not all(cluster.entries_of(jobs, [one]) for one in ids):
        raise NotFound(cluster.INVALID_ID)
    return cluster.entries_of(jobs, ids)


def _show(subject: str, text: str, is_one_line: bool) -> None:
    records: Iterable[Record] = ()
    if subject in ("hostname", "hostnames"):
        print(*hostlist.expand(text or os.environ.get("SLURM_JOB_NODELIST", "")), sep="\n")
    elif subject in ("hostlist", "hostlistsorted"):
        names = hostlist.expand(text)
        print(hostlist.compress(names if subject == "hostlist" else sorted(names, key=natural)))
    elif subject in ("conf", "config", "configuration"):
        print(*(f"{key:23} = {value}" for key, value in sorted(CONFIG.items())), sep="\n")
    elif subject in ("job", "jobs", "jobid"):
        if not (records := list(map(_job, formats.chosen(_entries(text), {}, "all")))):
            print("No jobs in the system")
    elif subject in ("node", "nodes", "part", "partition", "partitions"):
        hosts = cluster.connection().ask(cluster.read_hosts)
        names = hostlist.expand(text)
        every = {str(*one[0].values()): one for one in (map(_node, hosts) if subject[0] == "n" else _partitions(hosts))}
        if unknown := [name for name in names if name not in every]:
            raise NotFound(f"{unknown[0]} not found; see: sinfo")
        records = [every[name] for name in names or every]
    else:
        raise InvalidInput(f"show {subject} is not supported; try job, node, partition, config, hostnames or hostlist")
    for record in records:
        lines = (" ".join(f"{key}={formats.text_of(value)}" for key, value in line.items()) for line in record)
        print(" ".join(lines) if is_one_line else "\n   ".join(lines) + "\n")


def _changes(pairs: Options, entry: Entry) -> Row:
    """The instruction for `scontrol update`."""
    if unknown := pairs.keys() - {"timelimit", "starttime", "arraytaskthrottle"}:
        raise InvalidInput(f"updating {min(unknown)} is not supported; try TimeLimit, StartTime or ArrayTaskThrottle")
    changes: Row = {"do": "update"}
    if (text := pairs.get("timelimit")) is not None:
        sign = {"+": 1, "-": -1}.get(text[:1], 0) * (text != "-1")
        changes["time_limit"] = max(60, entry.job.limit_s + sign * limit_s(text[1:])) if sign else limit_s(text)
    if "starttime" in pairs:
        changes["start_at"] = cluster.unix_time_s(pairs["starttime"], is_future=True)
    if "arraytaskthrottle" in pairs:
        if len(entry.job.request.layout) > 1:
            raise InvalidInput("ArrayTaskThrottle of an array on several nodes is not supported; submit it anew")
        changes["max_running"] = count(pairs, "arraytaskthrottle", 0)
    return changes


async def _change(client: Client, verb: str, entries: Sequence[Entry], pairs: Options) -> None:
    for job, some in ((job, list(some)) for job, some in groupby(entries, lambda one: one.job)):
        if not any(one.state in LIVE for one in some):
            raise InvalidInput(f"Job has already finished for job {job.number}; submit it anew")
        if verb != "requeue" and sum(len(one.indexes) for one in some) < len(job.request.indexes()):
            raise InvalidInput(f"{verb} of single tasks of an array is not supported; give {job.number}")
        if verb.startswith("requeue") and not job.request.may_requeue:
            raise InvalidInput(f"Requested operation is presently disabled for job {job.number}: it has --no-requeue")
        if verb != "requeue":
            held = {"do": "update", "hold": verb != "release"}
            await cluster.instruct(client, job, _changes(pairs, some[0]) if verb == "update" else held)
        tasks = [task_id_of(name, one.attempt) for one in some if one.state == RUNNING for name in one.instances]
        if verb.startswith("requeue") and tasks:
            await cluster.instruct(client, job, {"do": "requeue", "tasks": tasks})


def main(options: Options, words: list[str]) -> None:
    """Show or change jobs, or show the cluster."""
    verb, *rest = words or [""]
    verb = verb.lower().replace("uhold", "hold")
    pairs = {key.lower(): value for key, equals, value in (word.partition("=") for word in rest) if equals}
    if verb == "show" and rest:
        subject, _, text = rest[0].partition("=")
        _show(subject.lower(), " ".join([text, *rest[1:]]).strip(), "oneliner" in options)
    elif verb == "ping":
        print(f"Slurmctld(primary) at {host_of(cluster.connection().ask(Client.leader))} is UP")
    elif verb in ("hold", "release", "requeue", "requeuehold", "update"):
        plain = [word for word in rest if "=" not in word and word.lower() not in ("job", "jobid")]
        if not (text := " ".join([pairs.pop("jobid", ""), pairs.pop("job", ""), *plain]).strip()):
            raise InvalidInput(f"{verb} needs a job, as in JobId=7; for hosts see: mesos-actor host")
        entries = _entries(text)
        if verb.startswith("requeue") and "SLURM_JOB_ID" in os.environ:
            # The job's own SIGTERM may overtake the answer, and submitit would record the job as failed.
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        cluster.connection().ask(lambda client: _change(client, verb, entries, pairs))
    else:
        raise InvalidInput(f"{' '.join(words) or 'an interactive session'} is not supported; there are {VERBS}")
