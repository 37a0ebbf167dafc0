"""An index of frameworks by number, owner, top-level role, name and passed variables, so that nobody visits all."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from ...protocol.ids import FrameworkId, dns_name, id_number, qualified_name
from ...protocol.messages.values import FrameworkInfo
from ...protocol.passed_variables import SECRET_LABEL

Key = tuple[str, str]


class FrameworkIndex:
    """The ids of the live and the removed frameworks. It does not depend on the access table."""

    def __init__(self) -> None:
        self._ids: dict[Key, dict[FrameworkId, None]] = {}
        self._keys: dict[FrameworkId, tuple[Key, ...]] = {}
        self._by_number: list[tuple[int, FrameworkId]] = []

    def put(self, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        """Enter a framework, or its new info."""
        self.drop(framework_id)
        insort(self._by_number, (id_number(framework_id), framework_id))
        self._keys[framework_id] = _keys_of(info)
        for key in self._keys[framework_id]:
            self._ids.setdefault(key, {})[framework_id] = None

    def drop(self, framework_id: FrameworkId) -> None:
        """Remove a framework, if it is known."""
        if framework_id not in self._keys:
            return

        del self._by_number[bisect_left(self._by_number, (id_number(framework_id), framework_id))]
        for key in self._keys.pop(framework_id):
            del self._ids[key][framework_id]
            if not self._ids[key]:
                del self._ids[key]

    def is_index_of(self, infos: Mapping[FrameworkId, FrameworkInfo]) -> bool:
        """Whether exactly these frameworks are entered, with these infos. Slow; for the master's self-check."""
        return self._keys == {name: _keys_of(info) for name, info in infos.items()}

    def find(self, principal: str, roles: Iterable[str]) -> list[FrameworkId]:
        """Return the frameworks that `principal` owns, or that have the same top-level role as one of `roles`."""
        return list(
            dict.fromkeys(framework_id for key in _keys(principal, roles) for framework_id in self._ids.get(key, ()))
        )

    def after(self, number: int) -> Iterator[FrameworkId]:
        """Yield the frameworks with a higher number, in order."""
        for position in range(bisect_left(self._by_number, (number + 1,)), len(self._by_number)):
            _, framework_id = self._by_number[position]
            yield framework_id

    def at_or_before(self, number: int) -> FrameworkId | None:
        """Return the framework with this number, or else with the next lower one."""
        position = bisect_left(self._by_number, (number + 1,))
        if not position:
            return None
        _, framework_id = self._by_number[position - 1]
        return framework_id

    def with_variables(self, secret_name: str) -> Collection[FrameworkId]:
        """Return the frameworks whose label names this secret of passed variables."""
        return self._ids.get(("variables", secret_name), ())

    def named(self, name: str) -> Collection[FrameworkId]:
        """Return the frameworks whose `dns_name` is `name`."""
        return self._ids.get(("name", name), ())

    def with_ending(self, ending: str) -> Collection[FrameworkId]:
        """Return the frameworks whose `ending_of` is `ending`."""
        return self._ids.get(("ending", ending), ())


def ending_of(roles: Sequence[str]) -> str:
    """The `.ROLE` that may follow the name of a framework with these roles, as a `dns_name`."""
    return dns_name(qualified_name("", roles))


def _keys_of(info: FrameworkInfo) -> tuple[Key, ...]:
    keys = [*_keys(info.principal, info.roles), ("name", dns_name(info.name)), ("ending", ending_of(info.roles))]
    if SECRET_LABEL in info.labels:
        keys.append(("variables", info.labels[SECRET_LABEL]))
    return tuple(keys)


def _keys(principal: str, roles: Iterable[str]) -> tuple[Key, ...]:
    return ("owner", principal), *dict.fromkeys(("role", role.partition("/")[0]) for role in roles)
