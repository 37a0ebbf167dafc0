"""Checks that a requested move of a volume begins, and loses no data. Every process is taken to write to its volumes
until its very end.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.capacity import ResourceRequest, Vacancies
from mesos_actor.simulation.judge.facts import PATIENCE_S, Facts
from mesos_actor.simulation.judge.files import ServiceFile
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.readiness import is_ready_throughout
from mesos_actor.simulation.judge.record import MoveRequest, Process, Record


def check_moves(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process that has got a directory without the data of an earlier process, and for
    each move that does not begin."""
    record = facts.record
    for move in record.moves:
        yield from _check_beginning(facts, move)

    removal_s = min((cordon.sent_s for cordon in record.cordons if cordon.is_removal), default=record.end_s)
    for volume in dict.fromkeys(move.volume for move in record.moves):
        last_writers: dict[str, Process] = {}
        for process in record.processes:
            directory = process.volumes.get(volume)
            if directory is None or process.start_s > removal_s:
                continue

            for written, writer in last_writers.items():
                if directory not in _holders(record, written, writer.end_s):
                    text = f"{process.task_id} got {volume} on {process.host} without what {writer.task_id} wrote"
                    yield Breach(Promise.MOVES_KEEP_DATA, process.start_s, text)
            if process.end_s >= last_writers.get(directory, process).end_s:
                last_writers[directory] = process


def _check_beginning(facts: Facts, move: MoveRequest) -> Iterator[Breach]:
    """A move that the cluster has accepted stops the volume's instance, if nothing stands in the way."""
    record = facts.record
    to_s = move.done_s + PATIENCE_S
    is_alone = not any(other is not move and other.sent_s <= to_s for other in record.moves)
    if to_s > record.end_s or not is_alone or not facts.is_calm(move.sent_s, to_s) or record.has_other_frameworks:
        return

    users = [process for process in record.processes if move.volume in process.volumes and process.works_at(to_s)]
    job = facts.job_of(users[0]) if len(users) == 1 else None
    if job is None or not isinstance(job.file, ServiceFile):
        return
    if any(request.sent_s <= to_s for request in (*job.versions[1:], *job.requests)):
        return
    if users[0].host == move.target or users[0].start_s > move.sent_s or not job.file.is_foreseeable:
        return

    instances = [process for process in facts.of_job[job] if process.overlaps(move.sent_s, to_s)]
    if any(facts.is_written_off(process, to_s) for process in instances):
        return  # the volume's host may be away, or the minimum may need this instance
    ready = sum(is_ready_throughout(process, move.sent_s, to_s) for process in instances)
    vacancies = Vacancies.during(facts, move.sent_s, to_s).beside_kept_capacity(job, move.sent_s)
    if ready > job.file.minimum and vacancies.fits(ResourceRequest(job, job.file, host=move.target)):
        yield Breach(Promise.MOVES_KEEP_DATA, to_s, f"the move of {move.volume} to {move.target} has not begun")


def _holders(record: Record, directory: str, written_s: float) -> set[str]:
    """The directories that have what was written to `directory` at that time."""
    holders = {directory}
    for made in sorted(record.volume_copies, key=lambda made: made.start_s):
        if made.original in holders and made.start_s >= written_s:
            holders.add(made.copy)
    return holders
