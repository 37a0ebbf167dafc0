"""What each command of the registry did in a release. A master's log keeps commands for good, so that must not change.

A case is a state, a command and the state afterwards. `record` takes them from the tests that use a registry,
for which this module is a plugin of pytest.
"""

import gzip
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import msgspec

from mesos_actor.protocol.messages.registry import AnyClusterRecord, Command
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.raft.rules import registry_state
from mesos_actor.raft.rules.registry_records import RegistryState

FILE = "registry-cases.gz"
TESTS = ("tests/raft", "tests/actors", "tests/features", "tests/simulation/cluster", "tests/apps/migrations")
MAX_CASE_BYTES = 20_000
CASES_OF_A_KIND = 8

_apply = registry_state.apply
_found: dict[tuple, set[bytes]] = defaultdict(set)


class Case(msgspec.Struct, frozen=True):
    max_agents: int
    max_frameworks: int
    size_bytes: int
    before: tuple[AnyClusterRecord, ...]
    command: Command
    principal: str
    after: tuple[AnyClusterRecord, ...] = ()

    def replay(self) -> tuple[AnyClusterRecord, ...]:
        """The records after the command, by today's rules."""
        state = RegistryState.load(self.before, self.max_agents, self.max_frameworks, self.size_bytes)
        _apply(state, self.command, self.principal)
        return state.records()


def record(samples: Path) -> None:
    pytest = [sys.executable, "-m", "pytest", "-q", "-p", __name__, "-m", "not slow and not cluster", *TESTS]
    subprocess.run(pytest, env=os.environ | {"REGISTRY_CASES": str(samples / FILE)}, check=True)


def read(samples: Path) -> list[Case]:
    return msgspec.msgpack.decode(gzip.decompress((samples / FILE).read_bytes()), type=list[Case])


def _apply_and_note(state, command, principal=LOCAL):
    if state.size_bytes > MAX_CASE_BYTES:
        return _apply(state, command, principal)

    case = Case(state.max_agents, state.max_frameworks, state.size_bytes, state.records(), command, principal)
    outcome = _apply(state, command, principal)
    case = msgspec.structs.replace(case, after=state.records())
    changes = frozenset(
        type(record) for record in case.before + case.after if (record in case.before) != (record in case.after)
    )
    _found[type(command), getattr(outcome, "reason", ""), changes].add(msgspec.msgpack.encode(case))
    return outcome


def _is_repeatable(data: bytes) -> bool:
    """Some tests patch a limit, or make a command that no log could hold."""
    try:
        case = msgspec.msgpack.decode(data, type=Case)
    except msgspec.ValidationError:
        return False
    return len(data) <= MAX_CASE_BYTES and case.replay() == case.after


def pytest_configure() -> None:
    registry_state.apply = _apply_and_note


def pytest_sessionfinish() -> None:
    cases = []
    for kind in _found.values():
        by_size = sorted(filter(_is_repeatable, kind), key=lambda data: (len(data), data))
        cases += by_size[:: len(by_size) // CASES_OF_A_KIND + 1]
    encoded = msgspec.msgpack.encode([msgspec.Raw(data) for data in sorted(cases)])
    Path(os.environ["REGISTRY_CASES"]).write_bytes(gzip.compress(encoded, mtime=0))
