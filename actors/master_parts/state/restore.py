"""The leader's record of the backup from which the registry was restored, if there was a restore."""

from dataclasses import dataclass

from mesos_actor.actors.master_parts.state.entries import (
    FrameworkEntry,
)
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import (
    id_number,
)
from mesos_actor.protocol.messages.jobs import (
    is_batch,
)
from mesos_actor.protocol.messages.registry import FrameworkRecord


@dataclass
class RestoreState:
    """The leader's record of the last restore from a backup: its times, and which frameworks have come from the backup.
    The defaults mean: no restore.
    """

    backup_us: int = 0
    """When the restored backup was made."""
    founded_us: int = 0
    """When the oldest of the masters' disks joined the cluster, as all disks do at a restore."""
    restored_below: int = 0
    """The frameworks with lower numbers have come from the backup."""
    is_held: bool = False
    """Whether the backup's jobs wait for an operator to release them; `is_restore_held` of `ClusterRecord`."""

    def is_restored(self, framework: FrameworkEntry | FrameworkRecord) -> bool:
        """Whether the framework has come from a backup."""
        return bool(self.restored_below) and id_number(framework.framework_id) < self.restored_below

    def is_restored_batch(self, framework: FrameworkEntry) -> bool:
        """Whether the framework is a batch whose log has come from a backup."""
        return self.is_restored(framework) and is_batch(framework.job)

    def holds(self, framework: FrameworkEntry | FrameworkRecord) -> bool:
        """Whether the job may start nothing until an operator releases the jobs of the restored backup."""
        if not self.is_held or framework.job is None:
            return False
        return framework.job.properties.is_held_by_restores and self.is_restored(framework)

    def is_recent(self, now_us: int, settings: MasterSettings) -> bool:
        """Whether the registry came from a backup so lately that agents may still be finding the masters."""
        return bool(self.backup_us) and 0 <= now_us - self.founded_us < settings.reregister_window_ms * 1_000
