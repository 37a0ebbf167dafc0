"""A stored actor starts on a later Python, from the source of its functions.

No later Python exists yet. So the stored code is relabelled as that of the previous version, and its byte code is
destroyed. The worker is a process of its own, in which making a code object from a pickle is an error.
"""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON, refusal_of
from mesos_actor.features.user_actors.stored_code import decode_code, decode_portable

pytestmark = pytest.mark.slow

EARLIER = (THIS_PYTHON[0], THIS_PYTHON[1] - 1)
LATER = (THIS_PYTHON[0], THIS_PYTHON[1] + 1)
STORE = """
import pathlib
from mesos_actor import InProcessCluster
from mesos_actor.features.user_actors.shell.packing import pack
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.program import describe_program

def store(kind):
    archive = OwnModules().archive()[0]
    program = describe_program("", set(), None, runs_top=True)
    packed = pack(kind, archive, program.encode(), has_top=program.plan is not None)
    pathlib.Path("sandbox/.modules.zip").write_bytes(archive)
    pathlib.Path("code").write_bytes(packed.code)
    with InProcessCluster() as cluster:
        print(packed.why_bound or cluster.spawn(kind).ask("run").result())
"""
WORKER = """
import pathlib, sys
from mesos_actor import InProcessCluster
from mesos_actor.features.user_actors.shell.packing import pack_child
from mesos_actor.features.user_actors.shell.worker import load
from mesos_actor.features.user_actors.stored_code import decode_code

def forbid_byte_code(event, _arguments):
    if event == "code.__new__" and sys._getframe(1).f_code.co_name in ("load", "unpickle", "_set", "_leave_out"):
        sys.exit("byte code was unpickled")

stored, sandbox = pathlib.Path("../code").read_bytes(), pathlib.Path.cwd()
if sys.argv[1] == "later":
    sys.addaudithook(forbid_byte_code)
kind = load(decode_code(stored), sandbox)
(sandbox.parent / "child").write_bytes(pack_child(kind, stored, sandbox / "modules"))
with InProcessCluster() as cluster:
    print(cluster.spawn(kind).ask("run").result())
"""
DEFINITIONS = '''
import abc, collections, contextlib, dataclasses, enum, functools, math, typing
from dataclasses import KW_ONLY, InitVar, dataclass, field
from mesos_actor import Actor
from storing import store

RATE = 2
STEPS = {"up": lambda n: n + RATE, "down": lambda n: n - RATE, "é": lambda n: lambda: n * RATE}

class Color(enum.Enum):
    RED = 1
    def shout(self): return self.name + "!"

@dataclass(frozen=True, order=True)
class Point:
    x: int
    tags: tuple[str, ...] = field(default_factory=tuple, compare=False)
    unit: typing.ClassVar[str] = "m"

@dataclass(frozen=True, slots=True)
class Scaled(Point):
    factor: InitVar[int] = 1
    _: KW_ONLY
    note: str = field(default="", repr=False, metadata={"key": 1})
    def __post_init__(self, factor):
        object.__setattr__(self, "x", self.x * factor)

class Pair(typing.NamedTuple):
    left: int
    right: int = 5
    def total(self): return self.left + self.right

Span = collections.namedtuple("Span", "begin end")

def counted(function):
    calls = 0
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        nonlocal calls
        calls += 1
        return calls, function(*args, **kwargs)
    return wrapper

@functools.cache
def factorial(n):
    return 1 if n < 2 else n * factorial(n - 1)

@contextlib.contextmanager
def opened(name="door", *, how=lambda: "wide"):
    yield f"{name} {how()}"

def first[T](items: list[T]) -> T:
    return typing.cast(T, items[0])

class Base(Actor, abc.ABC):
    def _greet(self): return """hello
  there"""

class Sample(Base):
    __secret = 7

    @property
    def _root(self): return math.sqrt(16)

    @staticmethod
    @counted
    def _double(n): return 2 * n

    def _greet(self):
        class Local:
            pass
        return super()._greet(), self.__secret, Local.__qualname__

    def moved(self, point: Point) -> Point:
        return dataclasses.replace(point, x=point.x + 1)

    async def run(self):
        await self.sleep(0)
        with opened() as door, contextlib.suppress(dataclasses.FrozenInstanceError):
            Point(1).x = door = "changed"
        scaled = Scaled(2, ("a",), 3, note="n")
        return repr([
            self._greet(), self._root, self._double(2)[1], door, factorial(5), first([8]), Color(1).shout(),
            STEPS["up"](1), STEPS["down"](1), STEPS["é"](4)(), self.moved(Point(1)), Point(1) < Point(2, ("b",)),
            scaled, scaled.unit, len({Point(1), Point(1, ("c",))}), dataclasses.asdict(scaled),
            [(each.name, dict(each.metadata)) for each in dataclasses.fields(Scaled)],
            Pair(1), Pair(1)._replace(right=2).total(), Span(1, 2)._asdict(),
        ])

RATE = 3
'''
IN_A_FUNCTION = """
from dataclasses import dataclass
from mesos_actor import Actor
from storing import store

def main(step):
    password = "swordfish"
    @dataclass
    class Total:
        value: int = step
    class Sample(Actor):
        def run(self):  # password: swordfish
            # token: "marlin"
            return Total(Total().value + step * len("#")).value
    store(Sample)

main(21)
"""
NOTEBOOK = f"""
import ast, linecache
cell = {DEFINITIONS + "store(Sample)"!r}
linecache.cache["<cell-1>"] = (len(cell), None, cell.splitlines(keepends=True), "<cell-1>")
for statement in ast.parse(cell).body:  # as IPython does
    exec(compile(ast.Module([statement]), "<cell-1>", "exec"))
"""
MODULE = """
from mesos_actor import Actor
LIMIT = 1
RULES = {"own": lambda: LIMIT}
class Sample(Actor):
    def run(self):
        global LIMIT
        LIMIT = 5
        return {name: rule() for name, rule in RULES.items()}
"""
WITH_MODULE = "import beside\nfrom storing import store\n"


def printed(directory: Path, *arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], cwd=directory, text=True).strip()


def store(directory: Path, script: str, *, is_typed: bool = False) -> str:
    """Return the result of the actor's `run` at home, or why the actor is bound to this Python."""
    (directory / "sandbox").mkdir()
    for name, text in {"storing.py": STORE, "beside.py": MODULE, "script.py": script}.items():
        (directory / name).write_text(text)
    at_home = printed(directory, *(("-c", script) if is_typed else ("script.py",)))
    (directory / "script.py").unlink()
    return at_home


def run_on_later_python(directory: Path, stored: str = "code") -> str:
    code = decode_code((directory / stored).read_bytes())
    assert refusal_of(code, LATER, "host") == ""
    aged = msgspec.structs.replace(code, python=EARLIER, pickles=b"" if code.portable else code.pickles)
    (directory / "code").write_bytes(msgspec.msgpack.encode(aged))
    return printed(directory / "sandbox", "-c", WORKER, "later")


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(DEFINITIONS + "store(Sample)", id="script"),
        pytest.param(DEFINITIONS + "if __name__ == '__main__':\n    RATE = 4\n    store(Sample)", id="guard"),
        pytest.param(f"from __future__ import annotations\n{DEFINITIONS}store(Sample)", id="annotations as text"),
        pytest.param(NOTEBOOK, id="notebook"),
        pytest.param(IN_A_FUNCTION, id="class in a function"),
        pytest.param(WITH_MODULE + "store(beside.Sample)", id="module"),
        pytest.param(WITH_MODULE + "beside.RULES['new'] = lambda: 9\nstore(beside.Sample)", id="changed module"),
    ],
)
def test_an_actor_gives_the_same_result_on_a_later_python(script: str, tmp_path: Path) -> None:
    at_home = store(tmp_path, script)

    assert run_on_later_python(tmp_path) == at_home


LAZY = """
import os, sys, typing
from mesos_actor import Actor
from storing import store
lazy import fractions
lazy import library
lazy from missing import Figure

type Plot = Figure | None

class Sample(Actor):
    Size = int

    def __init__(self):
        self.was_imported = "library" in sys.modules
        os.environ["BITS"] = "64"

    def scale(self, size: Size, by: library.Factor) -> "fractions.Fraction": ...
    def _draw(self, figure: Figure) -> Plot: return Plot

    def run(self):
        hints = typing.get_type_hints(Sample.scale)
        return self.was_imported, library.BITS, [hint.__name__ for hint in hints.values()]
"""


@pytest.mark.parametrize("python", ["same", "later"])
@pytest.mark.parametrize("ending", ["store(Sample)", "if __name__ == '__main__':\n    store(Sample)"])
def test_a_lazy_import_is_resolved_only_where_the_actor_uses_it(ending: str, python: str, tmp_path: Path) -> None:
    (tmp_path / "library.py").write_text("import os\nBITS = os.environ.get('BITS', '32')\nclass Factor(int): ...")
    expected = "(False, '64', ['int', 'Factor', 'Fraction'])"
    assert store(tmp_path, LAZY + ending) == expected

    if python == "later":
        assert run_on_later_python(tmp_path) == expected
    else:
        assert printed(tmp_path / "sandbox", "-c", WORKER, "same") == expected


OWN_INSTANCES = """
import dataclasses, typing
from mesos_actor import Actor
from storing import store

{opening}
    @dataclasses.dataclass(frozen=True, slots={slots})
    class Key:
        value: int
        NAMES: typing.ClassVar[dict] = {{}}
    Key.NAMES[Key(1)] = "one"
    DEFAULT = Key(2)

    class Sample(Actor):
        def run(self): return Key.NAMES.get(Key(1)), DEFAULT.value, hasattr(DEFAULT, "__dict__")
    store(Sample)
{ending}
"""


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize(("opening", "ending"), [("if True:", ""), ("def main():", "main()")])
def test_a_dataclass_arrives_with_its_instances(opening: str, ending: str, slots: bool, tmp_path: Path) -> None:
    expected = f"('one', 2, {not slots})"
    assert store(tmp_path, OWN_INSTANCES.format(opening=opening, ending=ending, slots=slots)) == expected

    assert printed(tmp_path / "sandbox", "-c", WORKER, "same") == expected
    assert run_on_later_python(tmp_path) == expected
    assert run_on_later_python(tmp_path, "child") == expected


def test_a_class_that_was_typed_has_a_source(tmp_path: Path) -> None:
    assert store(tmp_path, IN_A_FUNCTION, is_typed=True) == "42"
    assert run_on_later_python(tmp_path) == "42"


@pytest.mark.parametrize("parents_python", ["same", "later"])
def test_a_child_starts_on_a_later_python_too(parents_python: str, tmp_path: Path) -> None:
    at_home = store(tmp_path, DEFINITIONS + "store(Sample)")
    if parents_python == "later":
        run_on_later_python(tmp_path)
    else:
        printed(tmp_path / "sandbox", "-c", WORKER, "same")

    assert run_on_later_python(tmp_path, "child") == at_home


def test_only_the_functions_of_a_script_are_stored_and_no_comments(tmp_path: Path) -> None:
    store(tmp_path, IN_A_FUNCTION)

    portable = decode_portable(decode_code((tmp_path / "code").read_bytes()))
    assert [source.text.strip() for source in portable.sources.values()] == [
        'def run(self):\n\n            return Total(Total().value + step * len("#")).value'
    ]


PLAIN = (
    "from mesos_actor import Actor\nfrom storing import store\nclass Sample(Actor):\n    def run(self): return 1 + X\n"
)


@pytest.mark.parametrize(
    ("script", "why"),
    [
        (f"exec({PLAIN!r})\nX = 1", "the source of Sample.run is not in <string>, line 4"),
        (
            f"{PLAIN}X = 1\ntext = open(__file__).read()\nprint(text.replace('+', '-'), file=open(__file__, 'w'))",
            "the source of Sample.run is not in",
        ),
        (f"{PLAIN}X = compile('1', '', 'eval')", "one of its globals holds byte code outside a function"),
        (f"{PLAIN}import os\nX = os.urandom(600_000)", "more than 1000000 bytes with a second copy of its globals"),
    ],
    ids=["exec", "edited", "code object", "large"],
)
def test_a_class_without_a_portable_form_is_stored_and_refused_later(script: str, why: str, tmp_path: Path) -> None:
    assert why in store(tmp_path, f"{script}\nstore(Sample)")

    code = decode_code((tmp_path / "code").read_bytes())
    assert refusal_of(code, THIS_PYTHON, "host") == ""
    assert "since its code was stored without a source" in refusal_of(code, LATER, "host")


@pytest.mark.parametrize(("rules", "starts"), [("beside.RULES.clear()", True), ("", False)])
def test_a_modules_class_that_0_8_has_stored_starts_unless_a_setting_has_byte_code(
    rules: str, starts: bool, tmp_path: Path
) -> None:
    store(tmp_path, f"{WITH_MODULE}{rules}\nstore(beside.Sample)")
    code = msgspec.structs.replace(decode_code((tmp_path / "code").read_bytes()), portable=b"")

    assert (refusal_of(code, LATER, "host") == "") == starts
    assert refusal_of(code, EARLIER, "host").startswith(f"it needs Python 3.{THIS_PYTHON[1]}, and its worker on host")
