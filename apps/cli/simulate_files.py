"""`sim FILE…`: runs a user's job files in simulated clusters with random faults, and prints what the faults have cost
each job.
"""

import statistics
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from mesos_actor.apps.cli.output import Column, fail, print_rows
from mesos_actor.features.job_client.file_kinds import FileKind, kind_of_file
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch
from mesos_actor.features.job_client.shell.submitting.applying import read_source
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.job_client.shell.submitting.service_file import read_services
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.progress import activity
from mesos_actor.simulation.cluster.cluster import UnfitJob
from mesos_actor.simulation.drawing.bad_days import LENGTH_S, draw_bad_day, plan_calm_day
from mesos_actor.simulation.runs.harm import Harm, check_calm_day, measure_day
from mesos_actor.simulation.runs.replay import Replay
from mesos_actor.simulation.runs.story import tell_events
from mesos_actor.simulation.runs.trial import Machine, Trial, broken_by


def simulate_files(
    paths: Sequence[Path], values: Mapping[str, str], machines: list[Machine], task_s: float, seeds: range, output: Path
) -> None:
    """Print the report. Exits with 1 if a job cannot start, or the cluster breaks a promise. Raises InvalidInput."""
    variables = FileVariables(values)
    files = [file for path in paths for file in _read_jobs(path, variables)]
    variables.refuse_unused(" or ".join(map(str, paths)))
    names = [file["name"] for file in files]
    for name in names:
        if names.count(name) > 1:
            raise InvalidInput(f"two jobs are called {name}; give each job its own name")

    calm = plan_calm_day(files, machines, task_s)
    day = calm
    harms: dict[int, Harm] = {}
    try:
        with activity("a day without faults") as shown:
            check_calm_day(calm)
            for seed in seeds:
                shown.text = f"{len(harms)} of {len(seeds)} bad days"
                shown.fraction = len(harms) / len(seeds)
                day = draw_bad_day(calm, seed)
                harms[seed] = measure_day(day)
    except UnfitJob as error:
        fail(f"{error}. To describe your own hosts, use --hosts, --resources and --attributes")
    except AssertionError as error:
        replay = Replay(broken=broken_by(error), trial=day).write(output)
        fail(f"the cluster has a bug, and not your file: {error}\nsee what happened: {command('replay', replay)}")

    print(f"Bad days: {len(seeds)}, of {LENGTH_S // 60} minutes. Hosts: {len(machines)}, with {machines[0].resources}")
    _print_table([_service_row(name, harms) for name in names if name in harms[seeds[0]].services])
    _print_table([_batch_row(name, harms) for name in names if name in harms[seeds[0]].batches])
    _print_worst_day(calm, harms)


def _read_jobs(path: Path, variables: FileVariables) -> Iterator[dict[str, Any]]:
    source = read_source(path, variables)
    with source.located():
        kind = kind_of_file(source.written)
    if kind is FileKind.SERVICE:
        yield from (service.data | {"name": service.spec.name} for service in read_services(source))
        return
    if kind not in (FileKind.BATCH, FileKind.CRON_JOB):
        raise InvalidInput(f"{source.name} describes a {kind.value}; give files of services, batches and cron jobs")

    with source.located():
        spec = cron_spec(source.data).batch if kind is FileKind.CRON_JOB else checked_batch(source.data, source.written)
    yield source.data | {"name": spec.name}


def _service_row(name: str, harms: dict[int, Harm]) -> dict[str, str]:
    days = [harm.services[name] for harm in harms.values()]
    return {
        "SERVICE": name,
        "DAYS DOWN": str(sum(day.down_s > 0 for day in days)),
        "DOWN": _mean_and_worst([day.down_s for day in days], " s"),
        "SHORT OF INSTANCES": _mean_and_worst([day.short_s for day in days], " s"),
    }


def _batch_row(name: str, harms: dict[int, Harm]) -> dict[str, str]:
    days = [harm.batches[name] for harm in harms.values()]
    return {
        "BATCH": name,
        "DAYS FAILED": str(sum(day.has_failed for day in days)),
        "DAYS UNFINISHED": str(sum(day.is_unfinished for day in days)),
        "TASKS REPEATED": _mean_and_worst([day.tasks for day in days], ""),
        "WORK REPEATED": _mean_and_worst([day.lost_s for day in days], " s"),
    }


def _mean_and_worst(values: Sequence[float], unit: str) -> str:
    return f"mean {statistics.mean(values):.1f}{unit}, worst {round(max(values), 1):g}{unit}"


def _print_table(rows: list[dict[str, str]]) -> None:
    if rows:
        print()
        print_rows(rows, [Column(title, title) for title in rows[0]], as_json=False, empty="")


def _print_worst_day(calm: Trial, harms: dict[int, Harm]) -> None:
    def badness(seed: int) -> tuple[float, ...]:
        services = harms[seed].services.values()
        batches = harms[seed].batches.values()
        return (
            sum(batch.has_failed for batch in batches),
            sum(service.down_s for service in services),
            sum(batch.lost_s for batch in batches),
            sum(service.short_s for service in services),
        )

    worst = draw_bad_day(calm, max(harms, key=badness))
    print(f"\nThe worst day (--seed {worst.seed} --runs 1):")
    print("\n".join(tell_events([step for step in worst.work if step not in calm.work], worst.faults)))
