"""Slurm's command `scontrol`, which shows and changes jobs, and shows the cluster."""

import os
import signal
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, groupby, repeat

import msgspec

from mesos_actor.features.job_client.shell.job_requests import move_to_top
from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.hosts import Host, natural, partitions_of
from mesos_actor.features.slurm.known_options.queries import SCONTROL, SCONTROL_COMMANDS, SCONTROL_SUBJECTS
from mesos_actor.features.slurm.known_options.rows import Table
from mesos_actor.features.slurm.listing import RUNNING, ListingEntry, parse_ids
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.request import MAX_ARRAY_TASKS
from mesos_actor.features.slurm.shell import cluster, formats, sinfo
from mesos_actor.features.slurm.shell.commands import SLURM_VERSION, UnknownJob
from mesos_actor.features.slurm.shell.formats import NULL, date, duration
from mesos_actor.features.slurm.shell.job_changes import change_jobs, check_whole_live_job, read_keys
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import Address, host_of
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.health import HostMeasured
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import new_id
lazy from mesos_actor.features.slurm.shell.steps.lines import describe_steps
lazy from mesos_actor.runtime.fan_out import fan_out

OPTIONS = SCONTROL
"""The options that `scontrol` takes."""
NONE_TO_SHOW = {"reservation": sinfo.NO_RESERVATIONS, "licenses": "No licenses configured in Slurm."}
"""The text of `scontrol show` for each subject that does not exist here."""
CONFIG = {
    "ClusterName": CLUSTER_NAME,
    "KillWait": "30 sec",
    "MaxArraySize": MAX_ARRAY_TASKS + 1,
    "MpiDefault": "pmix",
    "MinJobAge": f"{cluster.MIN_JOB_AGE_S} sec",
    "ProctrackType": "proctrack/cgroup",  # tools conclude that no process outlives its job, which holds on every host
    "SelectTypeParameters": "CR_CPU_MEMORY",
    "SLURM_VERSION": SLURM_VERSION,
}
"""The settings that `scontrol show config` prints."""
LOAD_TIMEOUT_S = 3
"""How long a host may take to report its load."""
MAX_ASKED_HOSTS = 200
"""The most hosts that are asked for their load, each over a connection of its own. Further hosts show N/A."""
type Record = Sequence[Mapping[str, object]]
"""The lines that `scontrol show` prints for one job, node or other subject, each with its keys and values."""


def _job_record(entry: ListingEntry) -> Record:
    request = entry.job.request
    ids: dict[str, object] = {"JobId": entry.raw_id}
    if request.array:
        ids["ArrayJobId"] = entry.job.number
        ids["ArrayTaskId"] = entry.index_text

    lines: list[Mapping[str, object]] = [
        {**ids, "JobName": request.name},
        {
            "UserId": entry.job.user,
            "Priority": formats.priority(entry),
            "Nice": entry.job.nice,
            "Account": request.account or NULL,
            "QOS": formats.qos(entry),
        },
        {"JobState": entry.state, "Reason": entry.reason, "Dependency": formats.dependency(entry)},
        {
            "Requeue": int(request.may_requeue),
            "Restarts": entry.restarts,
            "BatchFlag": int(request.is_batch),
            "ExitCode": entry.exit_code,
        },
        {"RunTime": duration(formats.elapsed_s(entry)), "TimeLimit": formats.limit(entry)},
        {"SubmitTime": date(request.submitted_s)},
        {"StartTime": date(formats.start_s(entry)), "EndTime": date(formats.end_s(entry))},
        {"Partition": request.partition},
        {"NodeList": formats.nodes(entry) or NULL},
    ]
    if entry.place.hosts:
        lines.append({"SchedNodeList": formats.scheduled_nodes(entry)})
    if entry.runs:
        lines.append({"BatchHost": entry.runs[0].host})

    lines += [
        {
            "NumNodes": len(request.layout),
            "NumCPUs": formats.cpus(entry),
            "NumTasks": sum(request.layout),
            "CPUs/Task": request.variables.get("SLURM_CPUS_PER_TASK", 1),
        },
        {"TRES": formats.resources(entry)},
        {"MinCPUsNode": request.cpus, "MinMemoryNode": formats.size(request.mem_mib)},
        {"Command": request.command},
        {"WorkDir": request.directory},
    ]
    if entry.comment:
        lines.append({"Comment": entry.comment})

    lines += [
        {"StdErr": formats.file(entry, 2)},
        {"StdIn": formats.file(entry, 0)},
        {"StdOut": formats.file(entry, 1)},
    ]
    if request.gpus or request.gres:
        lines.append({"TresPerNode": formats.gres(entry)})
    if request.mail_types:
        lines.append({"MailUser": request.mail_user or entry.job.user, "MailType": ",".join(request.mail_types)})
    return lines


def _describe_tres(cpus: int, mem_mib: int, gpus: int) -> str:
    if not cpus and not mem_mib:
        return ""
    text = f"cpu={cpus},mem={formats.size(mem_mib)}"
    return f"{text},gres/gpu={gpus}" if gpus else text


async def _read_load(client: Client, host: Host) -> HostMeasured | None:
    """None if the host does not answer, or does not exist yet."""
    if host.state == "down" or not host.address:
        return None

    query = Query(new_id(), "load")
    answer = await client.ask(Address(host.address), query, query.operation_id, LOAD_TIMEOUT_S)
    if not isinstance(answer, QueryResult) or not answer.rows:
        return None
    return msgspec.json.decode(answer.rows[0], type=HostMeasured)


async def _read_nodes(client: Client, text: str) -> list[Record]:
    hosts = _select_records({host.name: host for host in await cluster.read_hosts(client)}, text)
    loads = await fan_out(hosts[:MAX_ASKED_HOSTS], lambda host: _read_load(client, host))
    return list(map(_node_record, hosts, chain(loads, repeat(None))))


def _node_record(host: Host, load: HostMeasured | None) -> Record:
    cpu_load = "N/A" if load is None else f"{load.load_milli / 1_000:.2f}"
    free_mib = "N/A" if load is None else load.free_bytes >> 20
    lines: list[Mapping[str, object]] = [
        {"NodeName": host.name},
        {"CPUAlloc": host.used_cpus, "CPUTot": host.cpus, "CPULoad": cpu_load},
        {"AvailableFeatures": host.attributes.get("features", NULL)},
        {"ActiveFeatures": host.attributes.get("features", NULL)},
        {"Gres": sinfo.gres(host)},
        {"NodeAddr": host.name, "NodeHostName": host.name},
        {"RealMemory": host.mem_mib, "AllocMem": host.used_mib, "FreeMem": free_mib},
        {"State": host.state.upper(), "TmpDisk": host.disk_mib},
        {"Partitions": ",".join(host.partitions)},
        {"CfgTRES": _describe_tres(host.cpus, host.mem_mib, host.gpus)},
        {"AllocTRES": _describe_tres(host.used_cpus, host.used_mib, host.used_gpus)},
    ]
    if host.reason:
        lines.append({"Reason": host.reason})
    return lines


def _partition_tres(members: Sequence[Host]) -> str:
    cpus = sum(host.cpus for host in members)
    mem_mib = sum(host.mem_mib for host in members)
    gpus = sum(host.gpus for host in members)
    return f"{_describe_tres(cpus, mem_mib, gpus)},node={len(members)}" if members else NULL


def _partition_records(hosts: Sequence[Host], times: Mapping[str, cluster.PartitionTimes]) -> dict[str, Record]:
    names = partitions_of(hosts)
    records: dict[str, Record] = {}
    for name in names:
        members = [host for host in hosts if name in host.partitions]
        default_s, max_s = times.get(name, cluster.PartitionTimes())
        records[name] = [
            {"PartitionName": name},
            {"AllowAccounts": "ALL"},
            {"Default": "YES" if name == names[0] else "NO"},
            {"DefaultTime": duration(default_s) if default_s else "NONE"},
            {"MaxTime": duration(max_s) if max_s else "UNLIMITED"},
            {"Nodes": hostlist.compress(host.name for host in members)},
            {"State": "UP", "TotalCPUs": sum(host.cpus for host in members), "TotalNodes": len(members)},
            {"TRES": _partition_tres(members)},
        ]
    return records


def _select_records[T](records: Mapping[str, T], text: str) -> list[T]:
    """Return the records that a list names; for an empty one, all. Raises NotFound."""
    names = hostlist.expand(text) or list(records)
    for name in names:
        if name not in records:
            raise NotFound(f"{name} not found; see: sinfo")
    return [records[name] for name in names]


def _print_records(records: Iterable[Record], is_one_line: bool) -> None:
    for record in records:
        lines = [" ".join(f"{key}={formats.text_of(value)}" for key, value in line.items()) for line in record]
        if is_one_line:
            print(" ".join(lines))
        else:
            print("\n   ".join(lines) + "\n")


def _entries(text: str) -> list[ListingEntry]:
    """The entries of the jobs in a list; without any, of all recent ones. Raises NotFound."""
    ids = parse_ids(text)
    age_s = None if ids else cluster.MIN_JOB_AGE_S
    jobs = cluster.connection().ask(lambda client: cluster.read_jobs(client, ids, age_s, runs=True, places=True))
    if not all(cluster.entries_of(jobs, [job_id]) for job_id in ids):
        raise UnknownJob(cluster.INVALID_ID)
    return cluster.entries_of(jobs, ids)


def _show_jobs(text: str, is_one_line: bool) -> None:
    entries = formats.filter_entries(_entries(text), options={}, states="all")
    if not entries:
        print("No jobs in the system")
    _print_records(map(_job_record, entries), is_one_line)


def _show_absent(subject: str, text: str) -> None:
    if text:
        raise NotFound(f"{subject} {text} not found: this cluster has none")
    if subject in NONE_TO_SHOW:
        print(NONE_TO_SHOW[subject])


def _show(subject: str, text: str, is_one_line: bool) -> None:
    if subject == "hostnames":
        print(*hostlist.expand(text or os.environ.get("SLURM_JOB_NODELIST", "")), sep="\n")
    elif subject == "hostlist":
        print(hostlist.compress(hostlist.expand(text)))
    elif subject == "hostlistsorted":
        print(hostlist.compress(sorted(hostlist.expand(text), key=natural)))
    elif subject == "config":
        print("\n".join(f"{key:23} = {value}" for key, value in sorted(CONFIG.items())))
    elif subject == "job":
        _show_jobs(text, is_one_line)
    elif subject == "step":
        _print_records(describe_steps(text), is_one_line)
    elif subject == "node":
        _print_records(cluster.connection().call(lambda client: _read_nodes(client, text)), is_one_line)
    elif subject == "partition":
        hosts, times = cluster.connection().ask(cluster.read_partitions)
        _print_records(_select_records(_partition_records(hosts, times), text), is_one_line)
    else:
        _show_absent(subject, text)


def _move_to_top(words: Sequence[str]) -> None:
    text, settings = _split_ids_and_settings(words)
    if settings or not text:
        raise InvalidInput("top needs a list of jobs and nothing else, as in: scontrol top 9,7")

    jobs = []
    for job, entries in groupby(_entries(text), lambda entry: entry.job):
        check_whole_live_job("top", job, list(entries))
        jobs.append(job)

    ordered = [job.framework_id for job_id in parse_ids(text) for job in jobs if job_id.select(job)]
    cluster.connection().ask(lambda client: move_to_top(client, ordered))


def _split_ids_and_settings(words: Sequence[str]) -> tuple[str, Options]:
    """Return the list of jobs, given as `7`, `job 7` or `JobId=7`, and the other `Key=value` words by lowercase key."""
    settings = {}
    bare_ids = []
    for word in words:
        key, equals, value = word.partition("=")
        if equals:
            settings[key.lower()] = value
        elif word.lower() not in ("job", "jobid"):
            bare_ids.append(word)

    ids = [settings.pop("jobid", ""), settings.pop("job", ""), *bare_ids]
    return " ".join(ids).strip(), settings


def _supported_words(table: Table) -> str:
    return ", ".join(word.name for word in table.options if word.row.support == "done")


def _read_keyword(table: Table, text: str) -> str:
    """Return the name of which `text` is the whole or the beginning. Raises InvalidInput."""
    prefix = text.lower()
    matches = {word for name, word in table.by_name.items() if name.startswith(prefix)}
    if prefix in table.by_name:
        matches = {table.by_name[prefix]}
    if len(matches) != 1:
        raise InvalidInput(f"invalid keyword: {text!r}; give one of {_supported_words(table)}")

    (word,) = matches
    if word.row.support == "refused":
        raise InvalidInput(f"{word.name} is not supported; {word.row.note}")
    return word.name


def _change(verb: str, words: Sequence[str]) -> None:
    is_requeue = verb.startswith("requeue")
    only_incomplete = is_requeue and [word.lower() for word in words[:1]] == ["incomplete"]
    text, settings = _split_ids_and_settings(words[1:] if only_incomplete else words)
    if not text:
        raise InvalidInput(f"{verb} needs a job, as in JobId=7; for hosts see: mesos-actor help drain")
    if settings and verb != "update":
        raise InvalidInput(f"{verb} with {min(settings)}= is not supported; give only the ids of jobs")
    if verb == "update" and not settings:
        raise InvalidInput("No changes specified; add a key, as in TimeLimit=2:00:00")
    settings = read_keys(settings)

    entries = _entries(text)
    if only_incomplete:
        running = {entry.job for entry in entries if entry.state == RUNNING}
        entries = [entry for entry in entries if entry.job in running]
    if is_requeue and "SLURM_JOB_ID" in os.environ:
        # The job's own SIGTERM may overtake the answer, and submitit would record the job as failed.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)

    omissions = cluster.connection().ask(lambda client: change_jobs(client, verb, entries, settings, only_incomplete))
    if omissions:
        raise InvalidInput("\nscontrol: error: ".join(omissions))


def main(options: Options, words: list[str]) -> None:
    """Show or change jobs, or show the cluster."""
    if not words:
        raise InvalidInput(f"an interactive session is not supported; add one of {_supported_words(SCONTROL_COMMANDS)}")
    verb = _read_keyword(SCONTROL_COMMANDS, words[0])
    rest = words[1:]

    if verb == "show":
        first, *others = rest or [""]
        subject, _, text = first.partition("=")
        names = " ".join([text, *others]).strip()
        _show(_read_keyword(SCONTROL_SUBJECTS, subject), names, is_one_line="oneliner" in options)
    elif verb == "top":
        _move_to_top(rest)
    elif verb == "ping":
        leader = cluster.connection().ask(Client.leader)
        print(f"Slurmctld(primary) at {host_of(leader)} is UP")
    elif verb == "version":
        print(f"slurm {SLURM_VERSION}")
    elif verb == "help":
        print(f"commands: {_supported_words(SCONTROL_COMMANDS)}")
        print(f"show: {_supported_words(SCONTROL_SUBJECTS)}")
    else:
        _change(verb, rest)
