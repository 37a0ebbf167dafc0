"""Correct schedulers, each followed by the mistakes that one can make in it."""

from collections.abc import Sequence

from mesos_actor import (
    Framework,
    FrameworkId,
    Offer,
    Reason,
    Resources,
    Status,
    Task,
    TaskState,
    command_task,
    is_lost,
    is_terminal,
)

SHARE = Resources.of(cpus=1, mem=64)


class Sweep(Framework):
    """Runs a task for each item until it has succeeded, and counts the successes."""

    failover_timeout_s = 3_600.0
    items = range(16)
    command = "sleep 8"

    def key(self, item: int) -> str:
        return str(item)

    def read(self, item: int) -> tuple[str, int]:
        """Return the item's state, `waiting`, `launched` or `done`, and the number of its attempt."""
        state, attempt = self.kept.get(self.key(item), b"waiting 0").decode().split()
        return state, int(attempt)

    def write(self, item: int, state: str, attempt: int) -> None:
        self.persist(self.key(item), f"{state} {attempt}".encode())

    def attempts(self, wanted_state: str) -> dict[int, int]:
        records = {item: self.read(item) for item in self.items}
        return {item: attempt for item, (state, attempt) in records.items() if state == wanted_state}

    @property
    def is_done(self) -> bool:
        return all(self.read(item)[0] == "done" for item in self.items)

    @property
    def successes(self) -> int:
        return int(self.kept.get("successes", b"0"))

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.reconcile([f"{item}-{attempt}" for item, attempt in self.attempts("launched").items()])

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.accept(offer, self.place(offer.resources))

    def place(self, free: Resources) -> list[Task]:
        tasks = []
        for item, attempt in self.attempts("waiting").items():
            share = free.take(SHARE)
            if share is None:
                break
            free -= share
            self.write(item, "launched", attempt)
            tasks.append(self.make_task(f"{item}-{attempt}", item, share))
        return tasks

    def make_task(self, task_id: str, item: int, share: Resources) -> Task:
        return command_task(task_id, self.command, share, env={"ITEM": str(item)})

    def on_update(self, status: Status) -> None:
        item, attempt = map(int, status.task_id.split("-"))
        if not self.is_open(item, attempt):
            self.on_old_attempt(status)
        elif status.state is TaskState.FINISHED:
            self.write(item, "done", attempt)
            self.persist("successes", b"%d" % (self.successes + 1))
        elif self.is_over(status.state):
            self.retry(item, attempt, status)

    def is_open(self, item: int, attempt: int) -> bool:
        return self.read(item) == ("launched", attempt)

    def is_over(self, state: TaskState) -> bool:
        return is_terminal(state) or is_lost(state) or state is TaskState.UNREACHABLE

    def retry(self, item: int, attempt: int, status: Status) -> None:
        self.write(item, "waiting", attempt + 1)

    def on_old_attempt(self, status: Status) -> None:
        if status.state is TaskState.RUNNING:
            self.kill(status.task_id, status.agent_id)


class ReusesIds(Sweep):
    """Retries under the id of an attempt that may still run."""

    def retry(self, item: int, attempt: int, status: Status) -> None:
        self.write(item, "waiting", attempt)


class LeavesOffersOpen(Sweep):
    """Answers only the offers that it uses."""

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if tasks := self.place(offer.resources):
                self.accept(offer, tasks)


class CountsDuplicates(Sweep):
    """Takes every end of the latest attempt for news."""

    def is_open(self, item: int, attempt: int) -> bool:
        _, latest = self.read(item)
        return attempt == latest


class WaitsForUnreachable(Sweep):
    """Waits for ever for a host that never returns."""

    def is_over(self, state: TaskState) -> bool:
        return is_terminal(state) or is_lost(state)


class IgnoresUnknown(Sweep):
    """Waits for the end of a task whose launch never arrived."""

    def is_over(self, state: TaskState) -> bool:
        return is_terminal(state) or state is TaskState.UNREACHABLE


class HasNoFailoverTimeout(Sweep):
    """Is removed, with its tasks, when its connection breaks."""

    failover_timeout_s = 0.0


class RecordsTooLate(Sweep):
    """Keeps its launches in memory, and so repeats them after a restart."""

    def on_start(self) -> None:
        self.launched: dict[int, tuple[str, int]] = {}

    def read(self, item: int) -> tuple[str, int]:
        return self.launched.get(item) or super().read(item)

    def write(self, item: int, state: str, attempt: int) -> None:
        self.launched[item] = (state, attempt)
        if state != "launched":
            super().write(item, state, attempt)


class NeverReconciles(Sweep):
    """Believes its records after a restart, although a recorded launch may never have left."""

    def on_registered(self, framework_id: FrameworkId) -> None:
        pass


class NeverRevives(Sweep):
    """Suppresses offers once all is launched, and so gets none for a retry."""

    def on_offers(self, offers: Sequence[Offer]) -> None:
        super().on_offers(offers)
        if not self.attempts("waiting"):
            self.suppress()


class Service(Sweep):
    """Keeps six instances running, and no more."""

    items = range(6)
    command = "sleep 100000"

    def on_start(self) -> None:
        self.set_timer("look", 20)

    def on_timer(self, name: str) -> None:
        self.reconcile()  # this also tells of old attempts, which a restart has made us forget
        self.set_timer("look", 20)


class BuriesUnreachable(Service):
    """Takes UNREACHABLE for an end, and so has too many instances when the host returns."""

    def on_old_attempt(self, status: Status) -> None:
        pass


class Mailer(Sweep):
    """Sends each letter at most once: it retries only what cannot have started."""

    def never_started(self, status: Status) -> bool:
        return status.state is TaskState.DROPPED and status.reason is not Reason.AGENT_RESTARTED

    def retry(self, item: int, attempt: int, status: Status) -> None:
        if self.never_started(status):
            super().retry(item, attempt, status)
        else:
            self.write(item, "done", attempt)


class TrustsDropped(Mailer):
    """Sends a letter again whose task had started just before a power cut."""

    def never_started(self, status: Status) -> bool:
        return status.state is TaskState.DROPPED


class Nightly(Sweep):
    """Runs every night with the same state directory, and stops when it is done."""

    items = range(3)

    def __init__(self, night: str) -> None:
        self.night = night

    def key(self, item: int) -> str:
        return f"{self.night}/{item}"

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.is_done:
            self.stop()
        else:
            super().on_offers(offers)


class TrustsOldRecords(Nightly):
    """Takes last night's records for tonight's, and does nothing."""

    def key(self, item: int) -> str:
        return str(item)
