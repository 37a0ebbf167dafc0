"""`squeue`."""

from __future__ import annotations

import os
import time

from ....protocol.errors import NotFound
from ..listing import COMPLETED, COMPLETING, LIVE, RUNNING, STATES, Entry, parse_ids
from ..options import Options
from . import cluster, formats
from .formats import NULL, Field, Format, date, duration, elapsed_s, started_s

OPTIONS = """account|A= all|a array|r clusters|M= Format|O= format|o= jobs|j= local long|l me name|n= noconvert
    noheader|h nodelist|w= partition|p= sort|S= start states|t= user|u="""
SHORT = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
LONG = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
START = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"


def _left(entry: Entry) -> str:
    return duration(max(0, entry.job.limit_s - elapsed_s(entry)), True) if entry.job.limit_s else "UNLIMITED"


def end_s(entry: Entry) -> int:
    """When it has ended, or will reach its time limit; 0 if that is not known."""
    start_s = started_s(entry)
    limit_s = entry.job.limit_s
    return formats.ended_s(entry) or (start_s + limit_s if start_s and limit_s else 0)


def _place(entry: Entry) -> str:
    has_nodes = entry.state in (RUNNING, COMPLETING, COMPLETED) or entry.reason == "None"
    return formats.nodes(entry) if has_nodes else f"({entry.reason})"


def gres(entry: Entry) -> str:
    """Its GPUs on each node."""
    return f"gres:gpu:{entry.job.request.gpus}" if entry.job.request.gpus else "N/A"


FIELDS = [
    Field[Entry]("i", "JobArrayID", "JOBID", lambda one: one.id),
    Field[Entry]("A", "JobID", "JOBID", lambda one: one.raw_id),
    Field[Entry]("F", "ArrayJobID", "ARRAY_JOB_ID", lambda one: one.job.number),
    Field[Entry]("K", "ArrayTaskID", "ARRAY_TASK_ID", lambda one: one.index_text if one.job.request.array else "N/A"),
    Field[Entry]("j", "Name", "NAME", lambda one: one.job.request.name),
    Field[Entry]("u", "UserName", "USER", lambda one: one.job.request.user),
    Field[Entry]("P", "Partition", "PARTITION", lambda one: one.job.request.partition),
    Field[Entry]("a", "Account", "ACCOUNT", lambda one: one.job.request.account or NULL),
    Field[Entry]("q", "QOS", "QOS", lambda one: one.job.request.variables.get("SLURM_JOB_QOS", "normal")),
    Field[Entry]("k", "Comment", "COMMENT", lambda one: one.job.request.comment or NULL),
    Field[Entry]("o", "Command", "COMMAND", lambda one: one.job.request.command),
    Field[Entry]("Z", "WorkDir", "WORK_DIR", lambda one: one.job.request.directory),
    Field[Entry]("t", "StateCompact", "ST", lambda one: STATES.get(one.state, "F")),
    Field[Entry]("T", "State", "STATE", lambda one: one.state),
    Field[Entry]("r", "Reason", "REASON", lambda one: one.reason),
    Field[Entry]("R", "ReasonList", "NODELIST(REASON)", _place),
    Field[Entry]("N", "NodeList", "NODELIST", formats.nodes),
    Field[Entry]("B", "BatchHost", "EXEC_HOST", lambda one: one.runs[0].host if one.runs else "n/a"),
    Field[Entry]("Y", "SchedNodes", "SCHEDNODES", lambda _: NULL),
    Field[Entry]("D", "NumNodes", "NODES", lambda one: len(one.job.request.layout)),
    Field[Entry]("C", "NumCPUs", "CPUS", formats.cpus),
    Field[Entry]("c", "MinCpus", "MIN_CPUS", lambda one: one.job.request.cpus),
    Field[Entry]("", "NumTasks", "TASKS", lambda one: sum(one.job.request.layout)),
    Field[Entry]("m", "MinMemory", "MIN_MEMORY", lambda one: formats.size(one.job.request.mem_mib)),
    Field[Entry]("b", "tres-per-node Gres", "TRES_PER_NODE", gres),
    Field[Entry]("E", "Dependency", "DEPENDENCY", formats.dependency),
    Field[Entry]("Q", "PriorityLong", "PRIORITY", lambda one: int(not one.job.is_held)),
    Field[Entry]("M", "TimeUsed", "TIME", lambda one: duration(elapsed_s(one), True)),
    Field[Entry]("l", "TimeLimit", "TIME_LIMIT", lambda one: formats.limit(one, True)),
    Field[Entry]("L", "TimeLeft", "TIME_LEFT", _left),
    Field[Entry]("V", "SubmitTime", "SUBMIT_TIME", lambda one: date(one.job.request.submitted_s)),
    Field[Entry]("S", "StartTime", "START_TIME", lambda one: date(started_s(one) or one.job.begin_s, "N/A")),
    Field[Entry]("e", "EndTime", "END_TIME", lambda one: date(end_s(one), "N/A")),
    Field[Entry]("", "exit_code", "EXIT_CODE", lambda one: one.exit_code),
    Field[Entry]("", "RestartCnt", "RESTART_COUNT", lambda one: one.restarts),
    Field[Entry]("", "StdOut", "STDOUT", lambda one: formats.file(one, 1)),
    Field[Entry]("", "StdErr", "STDERR", lambda one: formats.file(one, 2)),
]


def main(options: Options, words: list[str]) -> None:
    """List the jobs that wait or run."""
    cluster.refuse_words(words)
    default = LONG if "long" in options else START if "start" in options else os.environ.get("SQUEUE_FORMAT", SHORT)
    shown = Format(FIELDS, options, default)
    ids = parse_ids(options.get("jobs", ""))
    states = options.get("states", "PD" if "start" in options else ",".join(LIVE))
    age_s = cluster.MIN_JOB_AGE_S if ids or "states" in options else 60  # an ended job's tasks have a grace period
    jobs = cluster.connection().ask(lambda client: cluster.read_jobs(client, ids, age_s, "states" in options))
    if not (entries := cluster.entries_of(jobs, ids)) and len(ids) == 1:
        raise NotFound(cluster.INVALID_ID)
    options |= {"user": cluster.user_name()} if "me" in options else {}
    entries = formats.chosen(entries, options, states, "array" in options)
    if "long" in options and "noheader" not in options:
        print(time.strftime("%a %b %d %H:%M:%S %Y"))
    shown.print(shown.sorted(entries, options.get("sort", "Pt")), "noheader" not in options)
