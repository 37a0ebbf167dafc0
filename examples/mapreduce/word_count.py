"""A MapReduce that counts words: python3 word_count.py inputs.txt

docs/python/schedulers.md builds it step by step. A *unit* is a piece of the work: a file to map, or a part of the words
to reduce. An *attempt* is a task for a unit, with the id `UNIT.NUMBER`.
"""

import argparse
import hashlib
import json
import statistics
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from word_worker import REDUCERS, VERSION, Worker

import mesos_actor
from mesos_actor import Framework, Offer, PythonExecutor, Resources, Status, Task, TaskState, is_lost, is_terminal

MAX_FAILURES = 10
"""The job is given up when one unit has failed so often."""
MAX_SHUFFLE_BYTES = 6_000_000
"""The maps' results reach the reducers as the data of tasks, and one `accept` carries at most 8 MiB."""


class Input(NamedTuple):
    """A file that every host can read at `url`. `copies` maps a host to the URL of a copy on its own disk."""

    url: str
    copies: dict[str, str]


class WordCount(Framework):
    """Sets `counts` or `error` in the end, and then stops unless it `stays`."""

    name = "word-count"
    failover_timeout_s = 3_600
    worker = PythonExecutor(Worker)

    def __init__(self, inputs: Sequence[Input], cpus: float = 1, delay_s: float = 3, stays: bool = False) -> None:
        self.each = Resources.of(cpus=cpus, mem=64)
        self.delay_s = delay_s
        self.stays = stays
        # A unit is named after all that its result depends on, so a stored result is never taken for another's.
        self.maps = {f"map-{digest(VERSION, REDUCERS, file.url)}": file for file in inputs}
        self.reduces = {f"reduce{part}-{digest(*self.maps)}": part for part in range(REDUCERS)}
        self.attempts: dict[str, dict[str, float]] = {unit: {} for unit in (*self.maps, *self.reduces)}
        """Unit -> the id of each live attempt -> when it began."""
        self.durations_s: list[float] = []
        self.failures = Counter[str]()
        self.skipping_since_s: float | None = None
        self.declared = -1
        self.counts: Counter[str] | None = None
        self.error = ""

    # -- failover

    def on_start(self) -> None:
        for key in sorted(self.kept.keys() - {"number"}):
            kind, _, name = key.partition("/")
            if unit_of(name) not in self.attempts:  # of other inputs
                self.persist(key, None)
            elif kind == "attempt":
                self.attempts[unit_of(name)][name] = self.now_s
        self.on_timer("look")  # at once, because a run that completes an earlier `stop` gets no other callback

    def on_registered(self, framework_id: str) -> None:
        self.reconcile(task_id for attempts in self.attempts.values() for task_id in attempts)
        self.declare()

    # -- what waits

    def open_units(self) -> list[str]:
        maps = [unit for unit in self.maps if f"result/{unit}" not in self.kept]
        return maps or [unit for unit in self.reduces if f"result/{unit}" not in self.kept]

    def waiting_units(self) -> list[str]:
        units = [] if self.error else self.open_units()
        unstarted = [unit for unit in units if not self.attempts[unit]]
        return unstarted or [unit for unit in units if self.is_straggling(unit)]

    def is_straggling(self, unit: str) -> bool:
        usual_s = statistics.median(self.durations_s or [60])
        starts_s = list(self.attempts[unit].values())
        return len(starts_s) == 1 and self.now_s - starts_s[0] > 2 * usual_s + 5

    def declare(self) -> None:
        count = len(self.waiting_units())
        if count == self.declared:
            return
        self.request_demand(self.worker.demands(self.each, count))
        if count == 0:
            self.suppress()
        elif self.declared == 0:
            self.revive()
        self.declared = count

    # -- offers

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free = self.worker.room_in(offer)
            tasks = []
            while (share := free.take(self.each)) and (unit := self.choose_unit(offer)):
                tasks.append(self.make_attempt(unit, offer.hostname, share))
                free -= share
            self.accept(offer, tasks, refuse_s=1)
        self.declare()

    def choose_unit(self, offer: Offer) -> str | None:
        units_here = {unit_of(task_id) for task_id, task in self.tasks.items() if task.agent_id == offer.agent_id}
        units = [unit for unit in self.waiting_units() if unit not in units_here]
        if not units:
            return None

        for unit in units:
            copies = self.maps[unit].copies if unit in self.maps else {}
            if not copies or offer.hostname in copies:
                self.skipping_since_s = None
                return unit

        if self.skipping_since_s is None:
            self.skipping_since_s = self.now_s
        return units[0] if self.now_s - self.skipping_since_s >= self.delay_s else None

    def make_attempt(self, unit: str, host: str, share: Resources) -> Task:
        number = int(self.kept.get("number", b"0")) + 1
        task_id = f"{unit}.{number}"
        self.persist("number", b"%d" % number)
        self.persist(f"attempt/{task_id}", b"")
        self.attempts[unit][task_id] = self.now_s
        return self.worker.task(task_id, share, json.dumps(self.request_for(unit, host)).encode())

    def request_for(self, unit: str, host: str) -> dict[str, object]:
        if unit in self.reduces:
            return {"parts": [json.loads(self.kept[f"result/{name}"])[self.reduces[unit]] for name in self.maps]}
        file = self.maps[unit]
        if self.failures[unit]:  # the copy may be what is broken
            return {"url": file.url}
        return {"url": file.copies.get(host, file.url)}

    # -- results

    def on_update(self, status: Status) -> None:
        unit = unit_of(status.task_id)
        attempts = self.attempts.get(unit, {})
        # An end has no data if its host was lost with the update. The unit then runs again.
        if status.state is TaskState.FINISHED and status.data and unit in self.open_units():
            self.store_result(unit, status)
        elif status.state in (TaskState.FAILED, TaskState.ERROR) and status.task_id in attempts:
            self.note_failure(unit, status)

        if is_terminal(status.state) or is_lost(status.state) or status.state is TaskState.UNREACHABLE:
            attempts.pop(status.task_id, None)
            self.persist(f"attempt/{status.task_id}", None)
        elif status.task_id not in attempts or unit not in self.open_units():  # replaced, or no longer needed
            self.kill(status.task_id, status.agent_id)
        self.declare()

    def store_result(self, unit: str, status: Status) -> None:
        stored_bytes = sum(map(len, self.kept.values()))
        if unit in self.maps and stored_bytes + len(status.data) > MAX_SHUFFLE_BYTES:
            self.error = "the maps' results are too large for this example; count fewer files"
            return

        self.persist(f"result/{unit}", status.data)
        for task_id, started_s in self.attempts[unit].items():
            if task_id == status.task_id:
                self.durations_s.append(self.now_s - started_s)
            else:
                self.kill(task_id)

    def note_failure(self, unit: str, status: Status) -> None:
        print(f"{status.task_id} failed: {status.message}", file=sys.stderr)
        self.failures[unit] += 1
        if self.failures[unit] >= MAX_FAILURES:
            self.error = f"{unit} has failed {MAX_FAILURES} times: {status.message}"

    def on_timer(self, name: str) -> None:
        self.declare()  # an attempt may have become a straggler
        if self.open_units() and not self.error:
            self.set_timer("look", 1)
            return

        if self.error:
            print(f"given up: {self.error}", file=sys.stderr)
        else:
            self.print_counts()
        if not self.stays:
            self.stop(outcome=f"failed: {self.error}" if self.error else "finished")

    def print_counts(self) -> None:
        counts = Counter[str]()
        for unit in self.reduces:
            counts.update(json.loads(self.kept[f"result/{unit}"]))
        print("\n".join(f"{count} {word}" for word, count in counts.most_common()), flush=True)
        self.counts = counts


def unit_of(task_id: str) -> str:
    return task_id.partition(".")[0]


def digest(*values: object) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()[:12]


def read_inputs(path: Path) -> list[Input]:
    """Each line has a URL or a path that all hosts share, and then any number of copies as HOST:PATH."""
    inputs = []
    for source, *places in filter(None, map(str.split, path.read_text().splitlines())):
        copies = dict(place.split(":", 1) for place in places)
        inputs.append(Input(url_of(source), {host: url_of(copy) for host, copy in copies.items()}))
    return inputs


def url_of(source: str) -> str:
    return source if "://" in source else Path(source).absolute().as_uri()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Count the words of files on the cluster.")
    parser.add_argument("inputs", type=Path, help=read_inputs.__doc__)
    parser.add_argument("--cpus", type=float, default=1, help="of each task")
    parser.add_argument("--state", help="a directory with which the next run takes over")
    parser.add_argument("--stay", action="store_true", help="do not exit in the end, as a service must not")
    options = parser.parse_args()

    job = WordCount(read_inputs(options.inputs), options.cpus, stays=options.stay)
    mesos_actor.run(job, state_dir=options.state)
    sys.exit(1 if job.error else 0)
