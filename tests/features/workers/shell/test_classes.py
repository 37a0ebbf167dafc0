"""A class that goes by value works before its first instance is unpickled. Another process unpickles it, since this one
would find the original."""

import io
import subprocess
import sys
from typing import Any

import pytest

from mesos_actor.features.workers.shell.code_pickler import CodePickler, ResultPickler

LOAD = """
import sys
from mesos_actor.features.workers.shell.namespace import Namespace, adopt, explain, own_script
from mesos_actor.features.workers.shell.unpickling import unpickle
from mesos_actor.features.workers.values import Manifest
adopt(Namespace(own_script()))
try:
    print(unpickle(Manifest(sys.stdin.buffer.read()), None)())
except (TypeError, AttributeError) as error:
    explain(error)
    print(error, *getattr(error, "__notes__", ()))
"""
KEYS = """
class Key:
    def __init__(self, value): self.value = value
    def _key(self): return self.value
    def __hash__(self): return hash(self._key())
    def __eq__(self, other): return self._key() == other._key()
class Other(Key):
    pass
Key.NAMES = {Key(1): "one", Other(2): "two"}
def run(): return Key.NAMES.get(Key(1)), Other.NAMES.get(Other(2))
"""
FROZEN = """
import dataclasses, typing
@dataclasses.dataclass(frozen=True, slots=True)
class Key:
    value: int
    ALL: typing.ClassVar[set] = set()
Key.ALL.add(Key(1))
def run(): return Key(1) in Key.ALL
"""
SLOTS = """
import weakref
class Point:
    __slots__ = ("x", "__y", "__weakref__")
    def __init__(self): self.x = self.__y = 1
class Open(Point):
    __slots__ = ("z", "__dict__")
POINT = Point()
def run(): return POINT._Point__y, hasattr(POINT, "__dict__"), weakref.ref(POINT)() is POINT, vars(Open())
"""
TOO_EARLY = """
class Key:
    def __hash__(self): return 1
    def __eq__(self, other): return self is not NAMES
NAMES = {Key(): "one"}
def run(): return Key
"""
NEEDS_DATA = """
class Key:
    SALT = [1]
    def __hash__(self): return self.SALT[0]
Key.NAMES = {Key(): "one"}
def run(): return Key
"""


def result_elsewhere(source: str, pickler: Any) -> str:
    scope: dict[str, Any] = {"__name__": "__main__"}
    exec(source, scope)  # noqa: S102
    file = io.BytesIO()
    pickler(file, protocol=5).dump(scope["run"])
    return subprocess.check_output([sys.executable, "-c", LOAD], input=file.getvalue()).decode().strip()


@pytest.mark.slow
@pytest.mark.parametrize("pickler", [CodePickler, ResultPickler])
@pytest.mark.parametrize(
    ("source", "expected"),
    [(KEYS, "('one', 'two')"), (FROZEN, "True"), (SLOTS, "(1, False, True, {})")],
    ids=["keys", "frozen", "slots"],
)
def test_instances_are_as_at_home(source: str, expected: str, pickler: Any) -> None:
    assert result_elsewhere(source, pickler) == expected


@pytest.mark.slow
@pytest.mark.parametrize("source", [TOO_EARLY, NEEDS_DATA], ids=["held by __eq__", "needs data"])
def test_a_key_that_cannot_have_its_hash_yet_fails_with_the_cause(source: str) -> None:
    assert "keys whose class was not complete when they were unpickled" in result_elsewhere(source, CodePickler)
