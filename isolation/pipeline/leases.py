"""Checks the agent's lease before a launch starts, so that a launch which the cluster has given up never runs. Pure.

A launch can wait for any time: for the agent's records, a fetch, a pull or a path. Its task may have run elsewhere by
then, and a second start could overwrite the output on a shared file system. So each containerizer asks here as late as
it can. The launcher and its children ask launcher/lease.py.
"""

from mesos_actor.protocol.errors import LEASE_LOST
from mesos_actor.protocol.messages.containers import LaunchContainer, Lease


class Leases:
    """Keeps the newest lease that the agent has sent, in a launch or in a RenewLease, and checks launches
    against it.
    """

    def __init__(self) -> None:
        self.newest: Lease | None = None

    def note(self, lease: Lease | None) -> None:
        """Keep `lease` unless it is older, as that of a launch which a renewal has overtaken."""
        if lease is not None and (self.newest is None or lease.renewed_us >= self.newest.renewed_us):
            self.newest = lease

    def start_error(self, launch: LaunchContainer, now_us: int) -> str | None:
        """Return why the launch must not start now; None if it may. Thread-safe."""
        if launch.lease is None:
            return None

        newest = self.newest or launch.lease
        is_valid = launch.lease.admitted_us == newest.admitted_us and now_us < newest.until_us
        return None if is_valid else LEASE_LOST
