"""An index of frameworks by owner and by top-level role, so that a team's query need not visit the others."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.values import FrameworkInfo

Key = tuple[str, str]


class FrameworkIndex:
    """The ids of the live and the removed frameworks. It does not depend on the access table."""

    def __init__(self) -> None:
        self._ids: dict[Key, dict[FrameworkId, None]] = {}
        self._keys: dict[FrameworkId, tuple[Key, ...]] = {}

    def put(self, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        """Enter a framework, or its new info."""
        self.drop(framework_id)
        self._keys[framework_id] = _keys(info.principal, info.roles)
        for key in self._keys[framework_id]:
            self._ids.setdefault(key, {})[framework_id] = None

    def drop(self, framework_id: FrameworkId) -> None:
        """Remove a framework, if it is known."""
        for key in self._keys.pop(framework_id, ()):
            del self._ids[key][framework_id]
            if not self._ids[key]:
                del self._ids[key]

    def is_index_of(self, infos: Mapping[FrameworkId, FrameworkInfo]) -> bool:
        """Whether exactly these frameworks are entered, with these infos. Slow; for the master's self-check."""
        return self._keys == {name: _keys(info.principal, info.roles) for name, info in infos.items()}

    def find(self, principal: str, roles: Iterable[str]) -> list[FrameworkId]:
        """Return the frameworks that `principal` owns, or that have the same top-level role as one of `roles`."""
        return list(dict.fromkeys(one for key in _keys(principal, roles) for one in self._ids.get(key, ())))


def _keys(principal: str, roles: Iterable[str]) -> tuple[Key, ...]:
    return ("owner", principal), *dict.fromkeys(("role", role.partition("/")[0]) for role in roles)
