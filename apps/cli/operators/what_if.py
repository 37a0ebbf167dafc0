"""The command `what-if`: reads a log and the changes to try, replays it, and prints the result."""

import math
import sys
from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.events import Since, Until
from mesos_actor.apps.cli.history import read_history
from mesos_actor.apps.cli.operators.quota import quota_of_row
from mesos_actor.apps.cli.options import SLOWEST_CLUSTER, AsJson, FileVars, number_option, parse_variables
from mesos_actor.apps.cli.output import print_object, write_file
from mesos_actor.apps.cli.views.what_if_view import headline, report_lines
from mesos_actor.apps.daemon.config import read_master_settings
from mesos_actor.apps.terminal.cells import duration
from mesos_actor.apps.terminal.style import Style
from mesos_actor.features.history.shell.export import Columns, exporting
from mesos_actor.features.job_client.shell.submitting.cluster_files import read_pool_file
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.teams.policy_text import parse_amounts, parse_limit_ms, parse_weight
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role, role_error
from mesos_actor.protocol.messages.clients import ChangeRequest, SetRoleWeight
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.protocol.messages.quotas import DEFAULT_PARTITION, Quota, TimeLimit, UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.validation.quotas import lineage
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.moments import period_us
from mesos_actor.runtime.progress import activity
from mesos_actor.simulation.what_if.history import HistoryReader
from mesos_actor.simulation.what_if.logs import read_log
from mesos_actor.simulation.what_if.plot import draw_svg
from mesos_actor.simulation.what_if.replay import JobOutcome, Replay
from mesos_actor.simulation.what_if.report import PoolComparison, make_report
from mesos_actor.simulation.what_if.workload import HostGroup, Size, Workload, parse_hosts

Repeated = list[str] | None  # Typer does not look into the aliases of `type`
EXPORTED_COLUMNS: Columns = {
    "source": str,
    "user": str,
    "role": str,
    "cpus": float,
    "gpus": int,
    "submit_s": float,
    "start_s": float,
    "end_s": float,
}
"""The name and type of each column that `what-if --export` writes."""


class Policy:
    """The policy that `what-if` sets in the simulated cluster, as an operator would, before the first job arrives."""

    def __init__(self) -> None:
        self.quotas: dict[str, Quota] = {}
        self.weights_milli: dict[str, int] = {}
        #: By role; "" stands for all jobs.
        self.time_limits: dict[str, TimeLimit] = {}

    def copy_from(self, cluster: Connection) -> None:
        for row in cluster.query("quotas"):
            self.quotas[row["role"]] = quota_of_row(row)
        for role in cluster.query("roles"):
            if role["weight_milli"] != MILLI:
                self.weights_milli[role["role"]] = role["weight_milli"]

    def change_quota(self, role: str, **amounts: dict[str, int]) -> None:
        self.quotas[role] = replace(self.quotas.get(role, Quota(Role(role))), **amounts)

    def change_time_limit(self, role: str, **times_ms: int) -> None:
        empty = TimeLimit("role", role) if role else TimeLimit("partition", DEFAULT_PARTITION)
        self.time_limits[role] = replace(self.time_limits.get(role, empty), **times_ms)

    def make_requests(self) -> list[ChangeRequest]:
        requests: list[ChangeRequest] = [
            SetRoleWeight(new_id(), Role(role), milli) for role, milli in self.weights_milli.items()
        ]
        requests += [UpdateTimeLimit(new_id(), limit) for limit in self.time_limits.values()]
        quotas = tuple(quota for quota in self.quotas.values() if not quota.is_empty)
        if quotas:
            requests.append(UpdateQuotas(new_id(), quotas, force=True))
        return requests


def what_if(
    file: Annotated[Path | None, Argument(help="A log in the Standard Workload Format or CSV; may be gzipped.")] = None,
    history: Annotated[bool, Option("--history", help="Replay this cluster's own history instead.")] = False,
    since: Since = "",
    until: Until = "",
    first: Annotated[int, number_option("Only the file's first N jobs; 0: all.", 0)] = 0,
    hosts: Annotated[
        Repeated,
        Option(
            metavar="NxCPUS,MEM[,GPUS]",
            help="Simulate these hosts, such as 25x4,16GiB. A leading + adds them to the existing hosts.",
        ),
    ] = None,
    pool: Annotated[
        Repeated, Option(metavar="FILE", help="Add this pool; with `--hosts none`, use only the pool's hosts.")
    ] = None,
    var: FileVars = None,
    boot_time: Annotated[str, Option(metavar="TIME", help="How long a pool's host takes to join. Default: 1m.")] = "",
    load: Annotated[
        float, Option(metavar="FACTOR", help="Multiply the rate at which jobs arrive by this factor.")
    ] = 1.0,
    role: Annotated[Repeated, Option(metavar="ROLE=USER[,…]", help="Put these users' jobs in a role.")] = None,
    guarantee: Annotated[Repeated, Option(metavar="ROLE=AMOUNTS", help="A quota's guarantee: eng=cpus:8.")] = None,
    limit: Annotated[Repeated, Option(metavar="ROLE=AMOUNTS", help="A quota's limit: eng=cpus:32.")] = None,
    weight: Annotated[Repeated, Option(metavar="ROLE=WEIGHT", help="A role's weight.")] = None,
    default_time: Annotated[Repeated, Option(metavar="[ROLE=]TIME", help="A default time limit.")] = None,
    max_time: Annotated[Repeated, Option(metavar="[ROLE=]TIME", help="A maximum time limit.")] = None,
    setting: Annotated[Repeated, Option("--set", metavar="NAME=VALUE", help="A setting of the master.")] = None,
    no_requests: Annotated[
        bool, Option("--no-requested-times", help="Ignore the time limits that users requested.")
    ] = False,
    seed: Annotated[int, number_option("Decides the cluster's random choices.", 0)] = 0,
    plot: Annotated[Path | None, Option(metavar="FILE.svg", help="Draw use, queue and waits.")] = None,
    export: Annotated[Path | None, Option(metavar="FILE.csv", help="Write each job's start and end.")] = None,
    as_json: AsJson = False,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Replay a log of jobs through the real master in the simulator, and print the use and the waits.

    The replay changes no real cluster. The options for hosts, roles and settings may be repeated.

    \b
    Example: mesos-actor what-if --history --since 30d --hosts +2x64,256GiB --plot month.svg
    """
    if history == (file is not None):
        raise BadParameter("give either a log's file or --history")
    if not 0 < load < math.inf:
        raise BadParameter(f"--load: {load:g} is no factor; give a number above 0, such as 1.2")
    _check_output("--plot", plot, ".svg", file)
    _check_output("--export", export, ".csv", file)
    settings = read_master_settings(_split_pairs("--set", setting), "--set")

    workload = _read_workload(file, first, cluster, since, until)
    _change_hosts(workload, hosts or [], _read_pools(workload, pool or [], parse_variables(var), boot_time))
    _assign_roles(workload, role)
    if no_requests:
        workload.jobs = [replace(job, limit_s=0) for job in workload.jobs]
    workload.prepare(load)

    policy = Policy()
    if history:
        policy.copy_from(cluster)
    _change_shares(policy, workload, guarantee, limit, weight)
    _change_time_limits(policy, workload, default_time, max_time)

    replay, outcomes = _replay(workload, settings, policy, seed)
    report = make_report(workload, outcomes)
    if pool:
        fixed_replay, fixed_outcomes = _replay(workload.with_fixed_hosts(), settings, policy, seed)
        report["pools"] = PoolComparison(
            host_hours=replay.count_host_hours(),
            launches=len(replay.sim.cloud.instances),
            fixed_host_hours=fixed_replay.count_host_hours(),
            fixed_mean_wait_s=make_report(workload, fixed_outcomes)["mean_wait_s"],
        )

    if as_json:
        print_object(report, as_json=True)
    else:
        print("\n".join(report_lines(report, outcomes, Style.of(sys.stdout))))

    if plot is not None:
        write_file(plot, draw_svg(headline(report), report, outcomes), str(plot))
    if export is not None:
        _export_jobs(export, outcomes)


def _replay(workload: Workload, settings: dict[str, int], policy: Policy, seed: int) -> tuple[Replay, list[JobOutcome]]:
    def show_progress(started: int, now_s: float) -> None:
        shown.text = f"{started:,} of {len(workload.jobs):,} jobs have started after {duration(now_s)}"
        shown.fraction = started / len(workload.jobs)

    with activity("starting the simulated cluster") as shown:
        replay = Replay(workload, settings, policy.make_requests(), seed)
        return replay, replay.run(show_progress)


# -- the log ----------------------------------------------------------------------------------------------------------


def _read_workload(file: Path | None, first: int, cluster: Connection, since: str, until: str) -> Workload:
    if file is not None:
        if since or until:
            raise BadParameter("--since and --until are for --history; shorten a file with --first")
        with activity(f"reading {file}"):
            return read_log(file, first)

    if first:
        raise BadParameter("--first is for a file; shorten the history with --since and --until")
    since_us, until_us = period_us(since, until, datetime.now())
    query = QueryHistory(new_id(), "tasks", since_us=max(0, since_us), until_us=max(1, round(until_us)) if until else 0)
    reader = HistoryReader()
    read_history(cluster, query, 0, reader.add_rows)

    workload = reader.finish()
    workload.hosts = _read_hosts(cluster)
    return workload


def _read_hosts(cluster: Connection) -> list[HostGroup]:
    counts = Counter[Size]()
    for host in cluster.query("agents"):
        if host["state"] in ("gone", "unreachable"):
            continue

        milli = Counter[str]()
        for name, amount in host["resources"].items():
            if isinstance(amount, int | float):
                milli[name.partition("(")[0]] += round(amount * MILLI)  # reserved ones are called `cpus(eng)`
        counts[Size(milli["cpus"], milli["mem"] // MILLI, milli["gpus"] // MILLI)] += 1
    return [HostGroup(count, size) for size, count in counts.items()]


# -- the changes to try -----------------------------------------------------------------------------------------------


def _split_pairs(option: str, texts: Repeated) -> dict[str, str]:
    pairs = {}
    for text in texts or ():
        name, _, value = text.partition("=")
        if not name or not value or name in pairs:
            raise BadParameter(f"{option}: {text!r}: write NAME=VALUE, once for each name")
        pairs[name] = value
    return pairs


def _split_role_pairs(option: str, texts: Repeated, workload: Workload) -> dict[str, str]:
    """Refuse a role without jobs, since the option would change nothing."""
    pairs = _split_pairs(option, texts)
    roles = {ancestor for role in {job.role for job in workload.jobs} for ancestor in lineage(role)}
    for name in pairs:
        if name not in roles:
            raise BadParameter(f"{option}: no job has the role {name!r}; put jobs in the role with --role {name}=USER")
    return pairs


def _read_pools(workload: Workload, files: Sequence[str], values: dict[str, str], boot_time: str) -> list[HostGroup]:
    if boot_time and not files:
        raise BadParameter("--boot-time is for the hosts of a pool; give --pool too")
    if values and not files:
        raise BadParameter("--var is for the file of a pool; give --pool too")
    if boot_time:
        workload.boot_s = duration_ms(boot_time, "--boot-time") / 1_000

    variables = FileVariables(values)
    pools = [read_pool_file(JobFile(Path(file), variables=variables)) for file in files]
    variables.refuse_unused(" or ".join(files))
    if len({pool.name for pool in pools}) < len(pools):
        raise BadParameter("--pool: two pools have the same name; rename one")
    for pool in pools:
        if workload.boot_s * 1_000 >= pool.boot_timeout_ms:
            raise BadParameter(
                f"--boot-time: no host of {pool.name} would join within its boot_timeout; shorten --boot-time"
            )
    return [HostGroup.of_pool(pool) for pool in pools]


def _change_hosts(workload: Workload, texts: Sequence[str], pools: Sequence[HostGroup]) -> None:
    words = " ".join(texts).split()
    if not all(word.startswith("+") for word in words):
        workload.hosts = []
    workload.hosts += parse_hosts([word.removeprefix("+") for word in words if word != "none"])
    workload.hosts += pools
    if not workload.hosts:
        raise InvalidInput("the log names no hosts, by MaxProcs or `# hosts:`; give some, such as --hosts 25x4,16GiB")


def _assign_roles(workload: Workload, texts: Repeated) -> None:
    users = {job.user for job in workload.jobs}
    role_of: dict[str, str] = {}
    for role, members in _split_pairs("--role", texts).items():
        problem = role_error(role)
        if problem:
            raise BadParameter(f"--role: {problem}")
        for user in members.split(","):
            if user not in users or user in role_of:
                raise BadParameter(f"--role: {user!r}: name users that have jobs in the log, each of them once")
            role_of[user] = role

    workload.jobs = [replace(job, role=role_of.get(job.user, job.role)) for job in workload.jobs]


def _change_shares(policy: Policy, workload: Workload, guarantee: Repeated, limit: Repeated, weight: Repeated) -> None:
    for role, text in _split_pairs("--guarantee", guarantee).items():  # also an unused one takes capacity from others
        policy.change_quota(role, guarantees=parse_amounts("--guarantee", text))
    for role, text in _split_role_pairs("--limit", limit, workload).items():
        policy.change_quota(role, limits=parse_amounts("--limit", text))
    for role, text in _split_role_pairs("--weight", weight, workload).items():
        policy.weights_milli[role] = parse_weight(text)


def _change_time_limits(policy: Policy, workload: Workload, default_time: Repeated, max_time: Repeated) -> None:
    for name, limit_ms in _parse_time_limits("--default-time", default_time, workload).items():
        policy.change_time_limit(name, default_ms=limit_ms)
    for name, limit_ms in _parse_time_limits("--max-time", max_time, workload).items():
        policy.change_time_limit(name, max_ms=limit_ms)


def _parse_time_limits(option: str, texts: Repeated, workload: Workload) -> dict[str, int]:
    times = _split_role_pairs(option, [text for text in texts or () if "=" in text], workload)
    for_all = [text for text in texts or () if "=" not in text]
    if len(for_all) > 1:
        raise BadParameter(f"{option}: give only one time without a role")
    if for_all:
        times[""] = for_all[0]
    return {role: parse_limit_ms(option, text) for role, text in times.items()}


# -- files ------------------------------------------------------------------------------------------------------------


def _check_output(option: str, path: Path | None, suffix: str, log: Path | None) -> None:
    """Check the path of an output file. A replay can take minutes, so the usual mistakes must be found before it."""
    if path is None:
        return
    if path.suffix != suffix or not path.parent.is_dir():
        raise BadParameter(f"{option}: {path}: name a {suffix} file in a directory that exists")
    if log is not None and path.resolve() == log.resolve():
        raise BadParameter(f"{option}: {path} is the log itself; name another file")


def _export_jobs(path: Path, outcomes: Sequence[JobOutcome]) -> None:
    with exporting(str(path), EXPORTED_COLUMNS) as write:
        for outcome in outcomes:
            job = outcome.job
            size = job.size.times(job.ranks)
            end_s = max((period.end_s for period in outcome.periods), default=None)
            times = (time_s and round(time_s, 3) for time_s in (job.submit_s, outcome.start_s, end_s))
            values = (job.source, job.user, job.role, size.cpus_milli / MILLI, size.gpus, *times)
            write([dict(zip(EXPORTED_COLUMNS, values, strict=True))])
