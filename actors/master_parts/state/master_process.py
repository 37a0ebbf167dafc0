"""The settings and callbacks that a master gets from the process that it runs in, other than by messages."""

from collections.abc import Callable

import msgspec

from mesos_actor.actors.master_parts.state.failures import LeaderFailures
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.actors.master_parts.state.secret_store import ClusterKeys


class MasterProcess(msgspec.Struct, frozen=True, kw_only=True):
    """The settings and callbacks that a master gets from its process. The defaults describe a process without keys,
    history and HTTP.
    """

    keeps_history: bool = False
    """Whether the process has the port `history`."""
    cluster_keys: ClusterKeys = lambda: ()
    """Returns the keys that encrypt secrets."""
    key_files: Callable[[], KeyFiles] = KeyFiles
    """Reads what the key directory holds for others."""
    page_url: str = ""
    """Where browsers reach the masters."""
    measure: Callable[[], dict[str, float]] = lambda: {}
    """Returns the metrics of the runtime and the ports, such as the length of the inbox."""
    failures: LeaderFailures = msgspec.field(default_factory=LeaderFailures)
    """The failures of the earlier masters of this process."""
