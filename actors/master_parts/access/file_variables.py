"""The leader's index of the lasting secrets of `env_file`: finds an equal one, and those that nobody needs any more."""

from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.registry import SecretRecord

KEPT_US = 1_800 * SECOND_US
"""How long such a secret stays after it was set, although its owner has no job. A program renews it before then."""
FRESH_US = 300 * SECOND_US
"""How long such a secret is not written again when it is renewed, since a program may renew it for each task."""


class FileVariables:
    """An index of the secrets with `passed_variables.LASTING_PREFIX`, by their owner."""

    def __init__(self, cluster: ClusterState) -> None:
        self._cluster = cluster
        self._paths: dict[str, dict[str, None]] = {}

    def __bool__(self) -> bool:
        return bool(self._paths)

    def add(self, record: SecretRecord) -> None:
        self._paths.setdefault(record.principal, {})[record.path] = None

    def drop(self, record: SecretRecord) -> None:
        del self._paths[record.principal][record.path]
        if not self._paths[record.principal]:
            del self._paths[record.principal]

    def find_equal(self, owner: Principal, role: str, data: bytes) -> SecretRecord | None:
        """Return the owner's secret in `role` that has this value, or None. The newest are tried first."""
        store = self._cluster.secrets
        sealed_bytes = len(store.seal("", data))
        for path in reversed(self._paths.get(owner, {})):
            record = store.records[path]
            if len(record.sealed) == sealed_bytes and path.rpartition("/")[0] == role and store.unseal(record) == data:
                return record
        return None

    def obsolete(self, now_us: int) -> Iterator[str]:
        """Yield the paths of the secrets whose owner has no job, and has not renewed them."""
        records = self._cluster.secrets.records
        for owner, paths in self._paths.items():
            if not self._cluster.framework_index.find(owner, ()):
                yield from (path for path in paths if now_us > records[path].since_us + KEPT_US)
