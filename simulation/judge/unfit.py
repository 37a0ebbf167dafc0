"""Finds the jobs that can never start. The cluster breaks no promise to such a job, but a test of it shows nothing."""

from collections.abc import Iterator

from mesos_actor.protocol.resources.text import amount_text
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile, TaskNeeds, TaskSection
from mesos_actor.simulation.judge.record import Host, JobTrace, Record

IDLE_S = 60
"""The time well within which a job that can start does so on a healthy and empty cluster."""


def find_unfit_jobs(record: Record) -> Iterator[str]:
    """Yield a sentence for each job of which nothing, or a whole group, can start on the hosts of the record."""
    if record.pools:
        return  # a pool may yet rent a host that fits
    for job in record.jobs:
        obstacles = (_find_obstacle(record, shape) for shape in _unstarted_shapes(record, job))
        obstacle = next(filter(None, obstacles), "")
        if not obstacle and _waits_on_idle_cluster(record, job):
            obstacle = "it has not started on an idle cluster; check its constraints, and what else it names"
        if obstacle:
            yield f"{job.name} can never start: {obstacle}"


def _unstarted_shapes(record: Record, job: JobTrace) -> list[TaskNeeds]:
    file = job.versions[-1].file
    task_ids = [process.task_id for process in record.processes if process.job_id in job.ids]
    if isinstance(file, ServiceFile):
        return [] if task_ids else [file]
    started = set(map(file.group_of, task_ids))
    return [group for group in file.task if group not in started]


def _find_obstacle(record: Record, shape: TaskNeeds) -> str:
    hosts = [host for host in record.hosts if shape.suits(host.attributes)]
    if not hosts:
        return "no host has the attributes that it asks for"
    if shape.needs_ports and not shape.fixed_ports and not any(host.ports for host in hosts):
        return "it needs a port, and no host has resources such as ports:[31000-32000]"

    for name, amount in shape.amounts.items():
        if all(host.amounts.get(name, 0) < amount for host in hosts):
            return f"it needs {name}:{amount_text(name, amount)}, and no host has that much"
    together = len(shape.chosen) if isinstance(shape, TaskSection) and shape.gang else 1
    if shape.amounts and sum(_count_places(host, shape) for host in hosts) < together:
        return "the hosts have no capacity for all that it needs at once"

    missing = set(shape.secrets) - {request.name for request in record.secrets}
    return f"nobody has set the secret {min(missing)}" if missing else ""


def _count_places(host: Host, shape: TaskNeeds) -> int:
    return min(host.amounts.get(name, 0) // amount for name, amount in shape.amounts.items())


def _waits_on_idle_cluster(record: Record, job: JobTrace) -> bool:
    """This catches the obstacles that `_find_obstacle` does not know, such as the address of a missing service."""
    file = job.versions[-1].file
    is_put_off = file.hold or file.after or file.start_at if isinstance(file, BatchFile) else not file.fewest
    from_s = record.end_s - IDLE_S
    if is_put_off or job.requests or job.versions[-1].done_s > from_s or record.cordons or record.image_waits:
        return False
    if record.has_other_frameworks or any(trouble.end_s > job.accepted_s + IDLE_S / 10 for trouble in record.troubles):
        return False
    return not any(process.job_id in job.ids or process.end_s > from_s for process in record.processes)
