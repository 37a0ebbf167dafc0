"""An index of frameworks by number, owner, top-level role, name and passed variables, so that no lookup scans
them all.
"""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from heapq import merge
from itertools import groupby

from mesos_actor.protocol.ids import STANDS_FOR_LABEL, FrameworkId, dns_name, id_number, qualified_name
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.passed_variables import SECRET_LABEL

type Key = tuple[str, str]
type End = tuple[int, FrameworkId]
"""When a framework was removed, and its id."""
MAX_PARENTS = 8
"""The most endings of one name under which a framework is entered."""
_ALL: Key = ("all", "")
_STAND_INS: Key = ("stand-ins", "")


class FrameworkIndex:
    """An index of the ids of live and removed frameworks, by number, owner, role and name. It does not depend on the
    access table.

    Removed frameworks have lists of their own, so a question about live ones costs the same on an old cluster.
    """

    def __init__(self) -> None:
        self._ids: dict[Key, dict[FrameworkId, None]] = {}
        self._infos: dict[FrameworkId, FrameworkInfo] = {}
        self._by_number: list[tuple[int, FrameworkId]] = []
        self._live_by_number: list[tuple[int, FrameworkId]] = []
        self._end_of: dict[FrameworkId, End] = {}
        #: a key, and a name or "" for any -> ends in their order
        self._ends: dict[tuple[Key, str], list[End]] = {}

    def put(self, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        """Enter a live framework, or its new info."""
        self._enter(framework_id, info, _live_keys(info))
        insort(self._live_by_number, (id_number(framework_id), framework_id))

    def put_ended(self, record: FrameworkRecord) -> None:
        """Enter a removed framework."""
        self._enter(record.framework_id, record.info, _lasting_keys(record.info))
        end = self._end_of[record.framework_id] = (record.since_us, record.framework_id)
        for key in _ended_keys(record.info):
            insort(self._ends.setdefault(key, []), end)

    def _enter(self, framework_id: FrameworkId, info: FrameworkInfo, keys: Iterable[Key]) -> None:
        self.drop(framework_id)
        insort(self._by_number, (id_number(framework_id), framework_id))
        self._infos[framework_id] = info
        for key in keys:
            self._ids.setdefault(key, {})[framework_id] = None

    def drop(self, framework_id: FrameworkId) -> None:
        """Remove a framework, if it is known."""
        info = self._infos.pop(framework_id, None)
        if info is None:
            return

        numbered = (id_number(framework_id), framework_id)
        _remove_sorted(self._by_number, numbered)
        end = self._end_of.pop(framework_id, None)
        if end is None:
            _remove_sorted(self._live_by_number, numbered)
        else:
            for ended_key in _ended_keys(info):
                _remove_sorted(self._ends[ended_key], end)
                if not self._ends[ended_key]:
                    del self._ends[ended_key]

        for key in _live_keys(info) if end is None else _lasting_keys(info):
            del self._ids[key][framework_id]
            if not self._ids[key]:
                del self._ids[key]

    def is_index_of(self, infos: Mapping[FrameworkId, FrameworkInfo], removed: Collection[FrameworkId]) -> bool:
        """Whether exactly these frameworks are entered, with these infos. Slow; for the master's self-check."""
        return self._infos == infos and self._end_of.keys() == set(removed)

    def find_ended(self, principal: str, roles: Iterable[str] | None, name: str = "") -> Iterator[FrameworkId]:
        """Like `find` for removed frameworks, the last to end first. `roles` None: all frameworks."""
        keys = (_ALL,) if roles is None else _keys(principal, roles)
        ends = merge(*(reversed(self._ends.get((key, name), ())) for key in keys), reverse=True)
        return (framework_id for (_, framework_id), _ in groupby(ends))

    def find(self, principal: str, roles: Iterable[str]) -> list[FrameworkId]:
        """Return the live frameworks that `principal` owns, or that have the same top-level role as one of `roles`."""
        return list(
            dict.fromkeys(framework_id for key in _keys(principal, roles) for framework_id in self._ids.get(key, ()))
        )

    def after(self, number: int) -> Iterator[FrameworkId]:
        """Yield the live frameworks with a higher number, in order."""
        for position in range(bisect_left(self._live_by_number, (number + 1,)), len(self._live_by_number)):
            _, framework_id = self._live_by_number[position]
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

    def stand_ins(self) -> dict[FrameworkId, str]:
        """Return the frameworks that have STANDS_FOR_LABEL, with its value."""
        return {name: self._infos[name].labels[STANDS_FOR_LABEL] for name in self._ids.get(_STAND_INS, ())}

    def named(self, name: str) -> Collection[FrameworkId]:
        """Return the live frameworks whose `dns_name` is `name`."""
        return self._ids.get(("name", name), ())

    def with_ending(self, ending: str) -> Collection[FrameworkId]:
        """Return the live frameworks whose `ending_of` is `ending`."""
        return self._ids.get(("ending", ending), ())

    def below(self, parent: str) -> Collection[FrameworkId]:
        """Return the live frameworks whose `dns_name` ends in `.PARENT`, with or without their role."""
        return self._ids.get(("below", parent), ())


def ending_of(roles: Sequence[str]) -> str:
    """The `.ROLE` that may follow the name of a framework with these roles, as a `dns_name`."""
    return dns_name(qualified_name("", roles))


def _remove_sorted(items: list[tuple[int, FrameworkId]], item: tuple[int, FrameworkId]) -> None:
    del items[bisect_left(items, item)]


def _lasting_keys(info: FrameworkInfo) -> list[Key]:
    keys = [("variables", info.labels[SECRET_LABEL])] if SECRET_LABEL in info.labels else []
    return [*keys, _STAND_INS] if STANDS_FOR_LABEL in info.labels else keys


def _live_keys(info: FrameworkInfo) -> list[Key]:
    name = dns_name(info.name)
    ending = ending_of(info.roles)
    parents = {whole[at + 1 :]: None for whole in (name, name + ending) for at in _find_dots(whole)}
    names = [("name", name), ("ending", ending), *(("below", parent) for parent in parents)]
    return [*_keys(info.principal, info.roles), *names, *_lasting_keys(info)]


def _find_dots(name: str) -> list[int]:
    """The places of the last dots. A name of more labels would only fill the index."""
    return [at for at, character in enumerate(name) if character == "."][-MAX_PARENTS:]


def _ended_keys(info: FrameworkInfo) -> list[tuple[Key, str]]:
    names = dict.fromkeys(("", info.name))
    return [(key, name) for key in (_ALL, *_keys(info.principal, info.roles)) for name in names]


def _keys(principal: str, roles: Iterable[str]) -> tuple[Key, ...]:
    return ("owner", principal), *dict.fromkeys(("role", role.partition("/")[0]) for role in roles)
