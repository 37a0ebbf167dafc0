"""A move of a volume loses nothing. Every process is taken to write to its volumes until its very end."""

from __future__ import annotations

from collections.abc import Iterator

from .facts import Facts
from .promises import Breach, Promise
from .record import Process, Record


def check_moves(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process that has got a directory without the data of an earlier process."""
    record = facts.record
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


def _holders(record: Record, directory: str, written_s: float) -> set[str]:
    """The directories that have what was written to `directory` at that time."""
    holders = {directory}
    for made in sorted(record.volume_copies, key=lambda made: made.start_s):
        if made.original in holders and made.start_s >= written_s:
            holders.add(made.copy)
    return holders
