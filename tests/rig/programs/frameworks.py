"""The process of one framework on a user's host.

    python -m tests.rig.programs.frameworks DIRECTORY NAME MASTERS KEY_DIR

The name selects the framework: `custom-…` is the `CustomFramework`, `batch-…` runs one built-in batch after another,
`service-…` one built-in service. Each exits after the stop file appears, and writes `NAME.history`.

Each persists every status update before acting on it. The custom framework retries a job until one attempt has run;
each attempt is a task with its own id. Every task adds a line to the ledger, so a task that runs twice is detected.
"""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.features.jobs.batch.records import Records
from mesos_actor.features.jobs.batch.scheduler import OUTCOME, Batch
from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import PeerError
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, TaskState, is_terminal
from mesos_actor.runtime.session import run

# -- the custom framework ---------------------------------------------------------------------------------------------

STOP_FILE = "stop"
"""When this file appears, frameworks launch nothing new and exit once all tasks have ended."""
LEDGER = "results/ledger"
NEVER_RAN = frozenset({Reason.STORAGE_FULL, Reason.CONTAINER_LAUNCH_FAILED})
"""A task that FAILED for one of these reasons never started."""
STATE_ONLY = frozenset({Reason.RECONCILIATION, Reason.AGENT_REREGISTERED, Reason.AGENT_REMOVED})
"""With these reasons a master reports only a task's state, without cause or exit status. The agent's own update
follows, and is retried until acknowledged."""
WIDTH = 24
"""Tasks of one framework that run at a time."""
EACH = Resources.of(cpus="0.1", mem=8)
REFUSE_S = 0.3
LOOK_S = 0.2


def exit_status(job: int) -> int:
    """Return the exit status of a job's tasks."""
    return 3 if job % 7 == 3 else 0


class Told(msgspec.Struct, frozen=True, array_like=True):
    """One status update, as the framework received it."""

    state: TaskState
    reason: Reason
    exit_status: int | None
    update_id: str

    def __str__(self) -> str:
        return " ".join(str(part) for part in (self.state, self.reason, self.exit_status) if part not in ("", None))

    @property
    def settles(self) -> bool:
        """Whether this update gives the task's outcome or reports it as unknown. For a failure the state alone is not
        enough, because it does not show whether the task started."""
        if self.state is TaskState.FAILED and self.reason in STATE_ONLY:
            return False
        return self.state is TaskState.UNKNOWN or is_terminal(self.state)

    @property
    def says_it_never_ran(self) -> bool:
        """Whether the task never started and never will, or is unknown. Several such updates may arrive: GONE if the
        framework reconciles while the launch is in flight, then DROPPED when the launch arrives too late."""
        return self.settles and not self.says_it_ran and self.state is not TaskState.KILLED

    @property
    def says_it_ran(self) -> bool:
        """Whether the task started once and has ended."""
        if self.state is TaskState.FAILED:
            return self.reason not in NEVER_RAN
        return self.state is TaskState.FINISHED


def told_of(status: Status) -> Told:
    return Told(status.state, status.reason, status.exit_status, str(status.update_id))


class TaskRecord(msgspec.Struct):
    """The framework's record of one task. Persisted before the launch and before each acknowledgement."""

    agent: str
    told: list[Told] = []

    def settled(self) -> Told | None:
        """Return the update that gives the task's outcome, or None if there is none yet."""
        return next((told for told in self.told if told.settles), None)


def decode_record(data: bytes | str) -> TaskRecord:
    return msgspec.json.decode(data, type=TaskRecord)


def parts(task_id: str) -> tuple[int, int]:
    """Job and attempt of a task of the custom framework."""
    job, _, attempt = task_id.rpartition("-")[2].partition(".")
    return int(job), int(attempt)


class CustomFramework(Framework):
    """Launches short tasks until the stop file appears, then exits once all have ended."""

    failover_timeout_s = 3_600

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        # Half of the frameworks use w0, whose weight changes constantly, so that its offers are rescinded.
        self.roles = ("w0",) if name.endswith("0") else ("steady",)
        self.directory = directory
        self.live: dict[str, TaskRecord] = {}
        self.again: list[tuple[int, int]] = []
        """Jobs to be launched once more, with the number of the attempt."""
        self.next_job = 0
        self.needs_revive = False
        """Offers were declined although more tasks may come."""

    def on_start(self) -> None:
        latest: dict[int, tuple[int, TaskRecord]] = {}
        for key, data in self.kept.items():
            if not key.startswith("task/"):
                continue
            task_id = key.removeprefix("task/")
            record = decode_record(data)
            job, attempt = parts(task_id)
            if record.settled() is None:
                self.live[task_id] = record
            if job not in latest or latest[job][0] < attempt:
                latest[job] = (attempt, record)
        self.next_job = max(latest, default=-1) + 1
        for job, (attempt, record) in latest.items():
            settled = record.settled()
            if settled is not None and not settled.says_it_ran:
                self.again.append((job, attempt + 1))
        self.set_timer("look", LOOK_S)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.persist(f"id/{framework_id}", b"")
        if self.live:
            self.reconcile({task_id: record.agent for task_id, record in self.live.items()})

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free = offer.resources
            tasks = []
            while len(self.live) < WIDTH and (share := free.take(EACH)) is not None and (job := self.take_job()):
                free -= share
                tasks.append(self.task(*job, offer, share))
            self.accept(offer, tasks, refuse_s=REFUSE_S)
            self.needs_revive |= not tasks

    def take_job(self) -> tuple[int, int] | None:
        if self.again:
            return self.again.pop(0)
        if self.stopping:
            return None
        self.next_job += 1
        return self.next_job - 1, 0

    def task(self, job: int, attempt: int, offer: Offer, share: Resources) -> Task:
        task_id = f"{self.name}-{job}.{attempt}"
        record = self.live[task_id] = TaskRecord(offer.agent_id)
        self.keep(task_id, record)
        seconds = self.rng.choice((0.02, 0.1, 0.3, 1.0, 4.0))
        line = f"echo effect {task_id} >>{self.directory / LEDGER}; sleep {seconds}; exit {exit_status(job)}"
        return command_task(task_id, line, share)

    def keep(self, task_id: str, record: TaskRecord) -> None:
        self.persist(f"task/{task_id}", msgspec.json.encode(record))

    def on_update(self, status: Status) -> None:
        task_id = str(status.task_id)
        told = told_of(status)
        data = self.kept.get(f"task/{task_id}")
        record = self.live.get(task_id) or (decode_record(data) if data is not None else TaskRecord(""))
        if told in record.told:
            return  # a duplicate
        before = record.settled()
        record.told.append(told)
        self.keep(task_id, record)
        if before is None and told.settles:
            self.live.pop(task_id, None)
            if not told.says_it_ran:
                job, attempt = parts(task_id)
                self.again.append((job, attempt + 1))
            if self.needs_revive and not self.stopping:
                self.needs_revive = False
                self.revive()

    def on_timer(self, name: str) -> None:
        self.set_timer("look", LOOK_S)
        if self.stopping and not self.live and not self.again:
            self.stop()
        elif self.stopping and self.again:
            self.revive()

    @property
    def stopping(self) -> bool:
        return (self.directory / STOP_FILE).exists()


# -- the built-in frameworks -------------------------------------------------------------------------------------------

FLAKY_EVERY = 5
"""One instance in this many fails its first attempt."""
FLAKY_STATUS = 3
BATCH_WIDTH = 12
SERVICE_INSTANCES = 3
_TOLD = "told/"
_STOP = "stop?"


def batch_of(name: str, directory: Path) -> Any:
    """A batch of two groups, the second after the first."""
    ran = f"echo effect {name}-$MESOS_TASK_ID >>{directory / LEDGER}"
    mark = f"{directory}/results/.{name}-$MESOS_ACTOR_INDEX"
    flaky = (
        f"[ $((MESOS_ACTOR_INDEX % {FLAKY_EVERY})) != 1 ] || [ -e {mark} ] || {{ touch {mark}; exit {FLAKY_STATUS}; }}"
    )
    shared = {"cpus": 0.1, "mem": 8, "retries": 100, "max_agent_losses": 0}  # tasks do not cause agent loss
    first = {"name": "map", "instances": BATCH_WIDTH, "shell": f"{ran}; {flaky}; sleep 0.3", **shared}
    after = {"name": "reduce", "instances": 2, "after": ["map"], "shell": f"{ran}; sleep 0.5", **shared}
    return {"name": name, "role": "batch", "task": [first, after]}


def service_of(name: str, directory: Path) -> Any:
    """A service whose instances end by themselves now and then."""
    line = f"echo effect {name}-$MESOS_TASK_ID >>{directory / LEDGER}; exec sleep $((2 + 3 * MESOS_ACTOR_INDEX))"
    shape = {"shell": line, "cpus": 0.1, "mem": 8, "backoff": "200ms", "backoff_max": "1s", "max_agent_losses": 0}
    return {"name": name, "role": "service", "instances": SERVICE_INSTANCES, **shape}


class WatchedBatch(Batch):
    """The built-in batch, extended to persist its status updates."""

    def on_update(self, status: Status) -> None:
        _keep_told(self, status)
        super().on_update(status)


class WatchedService(Service):
    """The built-in service, extended to persist its status updates. When asked to stop, it waits until every instance
    runs, which must happen once faults end, and then removes itself."""

    directory: Path

    def on_start(self) -> None:
        super().on_start()
        self.set_timer(_STOP, LOOK_S)

    def on_update(self, status: Status) -> None:
        _keep_told(self, status)
        super().on_update(status)

    def on_timer(self, name: str) -> None:
        if name == _STOP:
            self.set_timer(_STOP, LOOK_S)
            if (self.directory / STOP_FILE).exists() and not self.state.removing and self.all_run():
                self.state.remove()
        super().on_timer(name)

    def all_run(self) -> bool:
        instances = self.state.slots()
        return all(instance.running_since_us and not instance.ending for instance in instances)


def _keep_told(framework: Batch | Service, status: Status) -> None:
    key = f"{_TOLD}{status.task_id}"
    record = decode_record(framework.kept[key]) if key in framework.kept else TaskRecord(status.agent_id)
    told = told_of(status)
    if told not in record.told:
        record.told.append(told)
        framework.persist(key, msgspec.json.encode(record))


# -- histories --------------------------------------------------------------------------------------------------------


class Instance(msgspec.Struct, frozen=True):
    """A built-in framework's record of one instance: its group (none for a service), index and latest task."""

    group: str
    index: int
    state: str
    last: int
    """Attempt of a batch's instance, counted from 0; generation of a service's instance, from 1."""


class History(msgspec.Struct):
    """The record that a framework writes when it finishes."""

    name: str
    kind: str
    ids: list[str] = []
    """The framework ids that masters assigned to it."""
    outcome: str = ""
    tasks: dict[str, TaskRecord] = {}
    instances: list[Instance] = []


def _told(kept: Any, prefix: str) -> dict[str, TaskRecord]:
    return {key.removeprefix(prefix): decode_record(data) for key, data in kept.items() if key.startswith(prefix)}


def custom_history(framework: CustomFramework) -> History:
    ids = [key.removeprefix("id/") for key in framework.kept if key.startswith("id/")]
    return History(framework.name, "custom", ids, "finished", _told(framework.kept, "task/"))


def batch_history(batch: Batch) -> History:
    history = History(batch.name, "batch", [], batch.kept.get(OUTCOME, b"").decode(), _told(batch.kept, _TOLD))
    records = Records(batch.spec.row(), batch.kept)
    for name in records.names:
        for indexes, kept in records.ranges(name):
            history.instances += [Instance(name, index, kept.state, kept.attempt) for index in indexes] if kept else []
    return history


def service_history(service: Service) -> History:
    outcome = "removed" if service.state.finished else ""
    history = History(service.name, "service", [], outcome, _told(service.kept, _TOLD))
    for key, data in service.kept.items():
        if key.startswith("copy/"):
            instance = msgspec.msgpack.decode(data, type=ServiceInstance)
            history.instances.append(Instance("", instance.index, instance.task_id, instance.generation))
    return history


def write_histories(directory: Path, name: str, histories: list[History]) -> None:
    partial = directory / f"{name}.partial"
    partial.write_bytes(msgspec.json.encode(histories))
    partial.replace(directory / f"{name}.history")


def read_histories(path: Path) -> list[History]:
    return msgspec.json.decode(path.read_bytes(), type=list[History])


# -- processes --------------------------------------------------------------------------------------------------------


def run_batches(name: str, directory: Path, masters: str, key_dir: str) -> list[History]:
    """Run batches in sequence until the stop file appears, resuming where an earlier process was killed."""
    number = 0
    while True:
        numbered = f"{name}-{number}"
        done = directory / f"{numbered}.ended"
        if not done.exists():
            batch = WatchedBatch(batch_spec(batch_of(numbered, directory)))
            try:
                run(batch, masters, state_dir=directory / numbered, key_dir=key_dir)
            except PeerError:
                # Killed after the batch was over and its framework removed, before this file was written.
                if OUTCOME not in batch.kept:
                    raise
            write_histories(directory, numbered, [batch_history(batch)])
            (directory / f"{numbered}.history").rename(done)
        number += 1
        if (directory / STOP_FILE).exists() and not (directory / f"{name}-{number}").exists():
            return [read_histories(directory / f"{name}-{n}.ended")[0] for n in range(number)]


def main(directory: Path, name: str, masters: str, key_dir: str) -> None:
    kind = name.partition("-")[0]
    if kind == "batch":
        histories = run_batches(name, directory, masters, key_dir)
    elif kind == "service":
        service = WatchedService(service_spec(service_of(name, directory)))
        service.directory = directory
        run(service, masters, state_dir=directory / name, key_dir=key_dir)
        histories = [service_history(service)]
    else:
        custom = CustomFramework(name, directory)
        run(custom, masters, state_dir=directory / name, key_dir=key_dir)
        histories = [custom_history(custom)]
    write_histories(directory, name, histories)


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:5])
