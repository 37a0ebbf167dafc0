"""A framework that applies random resource operations and runs tasks on their results, as a simulated workload."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from ...actors.framework import Framework, command_task
from ...protocol.messages.values import Launch, Offer
from ...protocol.resources import operations
from ...protocol.resources.bundle import Resources
from ...protocol.resources.operations import ResourceOperation
from ...protocol.validation.mounts import mount_of

TASK = Resources.of(cpus=0.1, mem=32)
PIECE = Resources.of(mem=8, disk=16)
MAX_RESERVED_MILLI = 256_000
"""It reserves no more disk of an offer than this, so that the other frameworks can finish."""


class Reserver(Framework):
    """Uses `offers` offers, then stops. It leaves its reservations and volumes behind, and kills its tasks."""

    failover_timeout_s = 600

    def __init__(self, roles: Sequence[str], offers: int) -> None:
        self.roles = roles
        self.left = offers

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.left -= 1
            free, shared = offer.resources, offer.shared_volumes
            steps: list[Launch | ResourceOperation] = []
            for _ in range(self.rng.randrange(1, 5)):
                name = f"{self.rng.getrandbits(48):012x}"
                if self.rng.random() < 0.3 and (share := free.take(TASK)):
                    own = share + self._any(free.volumes())
                    task = command_task(name, ["sleep", "2"], own, mounts=map(mount_of, self._any(shared)))
                    steps.append(Launch((task,)))
                    free -= own
                elif (operation := self._operation(offer.role, free, shared)).error() is None:
                    steps.append(replace(operation, operation_id=self.rng.choice(("", name))))
                    results = Resources(tuple(entry for entry in operation.result if not entry.is_shared))
                    free = free.without(operation.consumed) + results
            self.accept(offer, operations=steps, refuse_s=0.5)
        if self.left <= 0:
            self.stop()

    def _any(self, resources: Resources) -> Resources:
        return Resources((self.rng.choice(resources.entries),)) if resources else resources

    def _operation(self, role: str, free: Resources, shared: Resources) -> ResourceOperation:
        """An operation, which may be invalid."""
        reserved = free.reserved() - free.volumes()
        disk = self._any(Resources(tuple(entry for entry in reserved if entry.name == "disk")))
        choice = self.rng.randrange(7)
        if choice < 2 and disk:
            volume_id = f"v{self.rng.randrange(3)}"
            return operations.create_volume(disk, volume_id, volume_id, shared=self.rng.random() < 0.2)
        if choice == 2:
            return operations.destroy_volume(self._any(free.volumes() + shared))
        if choice == 3:
            return operations.resize_volume(self._any(free.volumes()), self.rng.randrange(1, 32))
        if choice == 4:
            return operations.unreserve(self._any(reserved))
        has_enough = free.unreserved().scalar("disk") < 2 * MAX_RESERVED_MILLI
        return operations.reserve(self._any(reserved) if choice == 5 or has_enough else PIECE, role)
