"""Bounded ring buffers in which the leader remembers ended frameworks, ended tasks and refused launches."""

from collections import deque

from mesos_actor.actors.master_parts.state.change_log import ChangeLog
from mesos_actor.actors.master_parts.state.entries import (
    ENTRY_BYTES,
    FrameworkEntry,
    PrincipalUsage,
    Refusal,
    TaskEntry,
    past_bytes,
    refusal_bytes,
)
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.ids import (
    FrameworkId,
)


class CompletedTable:
    """The leader's table of ended frameworks, which also enforces the limits on every framework's ended tasks and
    refused launches.
    """

    def __init__(self, settings: MasterSettings, live: dict[FrameworkId, FrameworkEntry], changes: ChangeLog) -> None:
        self._settings = settings
        self._live = live
        self._changes = changes
        self.frameworks: deque[FrameworkEntry] = deque(maxlen=settings.max_completed_frameworks)

    def add_framework(self, entry: FrameworkEntry, access: Access) -> None:
        """Add an ended framework. If the ring buffer is full, the team with the most entries loses its oldest."""
        if len(self.frameworks) == self.frameworks.maxlen and self.frameworks:
            self._evict_framework(access)
        elif entry.usage is not None and not self.frameworks.maxlen:
            entry.shrink()
        self.frameworks.append(entry)

    def _evict_framework(self, access: Access) -> None:
        position = 0
        if access.enforced:  # one team must not push all the others' frameworks out
            teams = [access.team_of(framework.info.principal) for framework in self.frameworks]
            (position,) = evicted(teams, 1)

        framework = self.frameworks[position]
        self._changes.note(("framework", framework.framework_id))
        if framework.usage is not None:
            framework.shrink()
        del self.frameworks[position]

    def add_task(self, framework: FrameworkEntry, task: TaskEntry) -> None:
        """Add a task to the ring buffer of ended tasks, evicting the oldest."""
        ring = framework.completed
        self._changes.note(task)
        if len(ring) == ring.maxlen:
            oldest = ring[0] if ring else task  # a ring of size 0 drops the task itself
            self._changes.note(oldest.number)
            if oldest.size_bytes:
                oldest.shrink()

        ring.append(task)
        if framework.usage is not None:
            self._add_past(framework.usage, ENTRY_BYTES + task.size_bytes)

    def add_refusal(self, framework: FrameworkEntry, refusal: Refusal) -> None:
        """Remember a refused launch, for `why`."""
        framework.refusals.append(refusal)
        if framework.usage is not None:
            self._add_past(framework.usage, refusal_bytes(refusal))

    def _add_past(self, usage: PrincipalUsage, size_bytes: int) -> None:
        """Count an ended task or a refusal. Above the limit, evict down to half, from the largest frameworks."""
        usage.past_bytes += size_bytes
        # Trimming measures all the principal's history. Going down to half keeps that from recurring with each task.
        limit_bytes = self._settings.max_task_bytes_per_principal // 4
        if not 0 < limit_bytes < usage.past_bytes:
            return

        sizes = {
            framework: past_bytes(framework)
            for framework in (*self._live.values(), *self.frameworks)
            if framework.usage is usage
        }

        # Max-min fairness: from the smallest on, each framework may keep an equal share of the space that is left.
        usage.past_bytes = 0
        for position, framework in enumerate(sorted(sizes, key=sizes.__getitem__)):
            share_bytes = (limit_bytes // 2 - usage.past_bytes) // (len(sizes) - position)
            kept_bytes = sizes[framework]
            while kept_bytes > share_bytes:
                kept_bytes -= self._evict_oldest(framework)
            usage.past_bytes += kept_bytes

    def _evict_oldest(self, framework: FrameworkEntry) -> int:
        """Forget the framework's oldest ended task or refusal, and return its size in bytes."""
        tasks = framework.completed
        refusals = framework.refusals
        if refusals and (not tasks or refusals[0].time_us <= tasks[0].updated_us):
            return refusal_bytes(refusals.popleft())

        task = tasks.popleft()
        size_bytes = ENTRY_BYTES + task.size_bytes
        self._changes.note(task.number)
        task.shrink()
        return size_bytes

    def resize(self, settings: MasterSettings) -> None:
        """Apply changed limits on the ended frameworks and tasks that are remembered. The oldest are forgotten."""
        self._settings = settings
        while len(self.frameworks) > self._settings.max_completed_frameworks:
            self._changes.note(("framework", self.frameworks.popleft().framework_id))
        self.frameworks = deque(self.frameworks, self._settings.max_completed_frameworks)
        limit = self._settings.max_completed_tasks_per_framework
        for framework in (*self._live.values(), *self.frameworks):
            while len(framework.completed) > limit:
                self._changes.note(framework.completed.popleft().number)
            if framework.completed.maxlen != limit:
                framework.completed = deque(framework.completed, limit)
