"""A lazy import happens in a worker when it would in a child of ProcessPoolExecutor: at its first use, or never."""

import os

import pytest

from tests.cluster.twins.running import STANDARD, printed, run
from tests.cluster.twins.scripts import Script

READS_BITS = 'import os\nBITS = os.environ.get("BITS", "32")\nclass Array: ...'
UNUSED = 'import os\nprint("unused was imported", flush=True)\nos._exit(3)'
"""Ends whichever process imports it, so that no `except` can hide the import."""
LIBRARY = {
    "numlib/__init__.py": READS_BITS,
    "numlib/fast.py": READS_BITS,
    "numlib/slow.py": READS_BITS,
    "unused.py": UNUSED,
}
AFTER_INITIALIZER = """
import os
def prepare(): os.environ["BITS"] = "64"
with Pool(1, initializer=prepare) as pool: print([pool.submit(work, n).result() for n in range(2)])
"""

SCRIPTS = {
    "each form in the script": Script(
        """
        lazy import numlib.fast
        lazy import numlib.slow
        lazy import numlib.fast as quick
        lazy import numlib as whole
        lazy from numlib import BITS, slow
        lazy import unused
        def work(n):
            if n < 0:
                unused.show()
            return numlib.fast.BITS, numlib.slow.BITS, quick.BITS, whole.BITS, BITS, slow.BITS
        """,
        AFTER_INITIALIZER,
        LIBRARY,
    ),
    "each form in a package": Script(
        "from lab.model import work",
        AFTER_INITIALIZER,
        LIBRARY
        | {
            "lab/__init__.py": "lazy from . import plots",
            "lab/plots.py": UNUSED,
            "lab/precision.py": READS_BITS,
            "lab/model.py": """
            __lazy_modules__ = ["numlib.slow"]
            import numlib.slow as slow
            lazy import numlib.fast, unused
            lazy from .precision import BITS
            def work(n: int, figure: unused.Figure = None): return numlib.fast.BITS, slow.BITS, BITS
            """,
        },
    ),
    "all imports are lazy": Script(
        "import unused\nfrom model import bits\ndef work(n): return bits()",
        "import model\nmodel.bits" + AFTER_INITIALIZER,
        LIBRARY | {"model.py": "import numlib, unused\ndef bits(): return numlib.BITS"},
        {"PYTHON_LAZY_IMPORTS": "all"},
    ),
    "a submodule of a package that is imported already": Script(
        "import numlib\nlazy import numlib.fast\ndef work(n): return numlib.fast.BITS",
        "numlib.BITS" + AFTER_INITIALIZER,
        LIBRARY,
    ),
    "annotations": Script(
        """
        import dataclasses, typing, kinds
        lazy import numlib, unused
        lazy from numlib import Array
        type Figure = unused.Figure
        type Rows[T] = list[Rows[T] | Array]
        class Base:
            figure: unused.Figure
        @dataclasses.dataclass
        class Job(Base):
            size: int = 1
        class Model[T: numlib.Array, U: (int, Array), V: unused.Figure]:
            Size = int
            weights: Array
            size: Size
            def fit(self, rows: Rows[T], size: Size) -> numlib.Array: ...
            def plot(self, figure: Figure, axes: kinds.Axes) -> unused.Figure: ...
        def work(n: int, figure: unused.Figure = None):
            bound, constrained, _ = (Model.__orig_bases__[0].__args__)
            late = Model.__annotations__, Model.fit.__annotations__, Rows.__value__
            return numlib.BITS, Job().size, str(late), bound.__bound__.__name__, str(constrained.__constraints__)
        """,
        AFTER_INITIALIZER,
        LIBRARY | {"kinds.py": "lazy from unused import Axes"},
    ),
    "annotations that no process can evaluate": Script(
        """
        import annotationlib, dataclasses, typing
        lazy from absent import Tensor
        class Row(typing.TypedDict):
            weights: Tensor
        class Pair(typing.NamedTuple):
            weights: Tensor
        @dataclasses.dataclass
        class Job:
            weights: Tensor
        def work(n):
            texts = [annotationlib.get_annotations(kind, format=annotationlib.Format.STRING) for kind in (Pair, Job)]
            return Row(weights=n), Pair(n), Job(n), texts
        """
    ),
    "functions that travel by value, there and back": Script(
        """
        import factory
        lazy import numlib, unused
        def make():
            def bits(figure: unused.Figure = None): return unused.show() if figure else numlib.BITS
            return bits
        def call(function): return function()
        def make_and_call(): return make()(), factory.make()()
        """,
        """
        import os
        def prepare(): os.environ["BITS"] = "64"
        with Pool(1, initializer=prepare) as pool:
            if not hasattr(pool, "keep"):  # the standard pool cannot pickle them
                print(*pool.submit(make_and_call).result() * 3, "32 32")
            else:
                for sent in (lambda maker: maker(), lambda maker: pool.put(maker()), pool.keep):
                    print(*(pool.submit(call, sent(maker)).result() for maker in (make, factory.make)), end=" ")
                print(*(pool.submit(maker).result()() for maker in (make, factory.make)))
        """,
        LIBRARY
        | {
            "factory.py": """
            lazy import numlib.fast, numlib.slow, unused
            def make():
                class Reader:
                    figure: unused.Figure
                    def __call__(self, figure: unused.Figure = None):
                        return unused.show() if figure else numlib.fast.BITS
                return Reader()
            """
        },
    ),
    "a module's object stays one object": Script(
        """
        lazy from state import SEEN
        import user, state
        def work(n):
            SEEN.append(n)
            user.remember(n)
            return state.SEEN, state.CACHE
        """,
        """
        print(SEEN, user.CACHE)
        with Pool(1) as pool: print([pool.submit(work, n).result() for n in range(2)])
        """,
        {
            "state.py": "SEEN = []\nCACHE = {}",
            "user.py": "lazy from state import CACHE\ndef remember(n): CACHE[n] = n",
        },
        needs_guard=True,
    ),
    "settings and variables reach a lazily imported module": Script(
        """
        import importlib
        lazy import model, settings
        def work(n): return model.MODE, settings.THRESHOLD
        """,
        """
        importlib.import_module("settings").THRESHOLD = 0.9
        with Pool(1) as pool: print(pool.submit(work, 0).result())
        """,
        {"model.py": "from mode import MODE", "mode.py": "import os\nMODE = os.environ.get('MODE')"}
        | {"settings.py": "THRESHOLD = 0.5"},
        {"MODE": "fast"},
    ),
}


@pytest.mark.parametrize(
    ("name", "has_guard"),
    [(name, guard) for name, script in SCRIPTS.items() for guard in (True, False) if guard or not script.needs_guard],
)
def test_a_script_prints_the_same(shared, tmp_path, name, has_guard):
    at_home = printed(shared, tmp_path / "home", SCRIPTS[name], STANDARD, has_guard=has_guard)

    assert "32" not in at_home.removesuffix("32 32\n")
    assert printed(shared, tmp_path / "cluster", SCRIPTS[name], has_guard=has_guard) == at_home


def test_a_notebook_sends_the_modules_that_it_has_declared_since(shared, tmp_path):
    notebook = """
    del __file__
    with Pool(1) as pool:
        print(pool.submit(abs, -1).result())
        lazy import model
        print(pool.submit(lambda: model.bits()).result(), "model" in sys.modules)
    """
    files = LIBRARY | {"model.py": "import numlib.fast\nlazy import unused\ndef bits(): return numlib.fast.BITS"}

    assert printed(shared, tmp_path, Script("import sys", notebook, files), has_guard=False) == "1\n32 False\n"


@pytest.mark.parametrize("has_guard", [True, False])
def test_an_actor_imports_at_its_first_use(shared, tmp_path, has_guard):
    top = """
    import os, sys, mesos_actor, model
    lazy import numlib.fast, unused
    def plot(figure: unused.Figure): unused.show()
    class Reader(mesos_actor.Actor):
        def read(self, plots: bool = False) -> str:
            os.environ["BITS"] = "64"
            return plot(None) if plots else f"{numlib.fast.BITS} {model.bits()}"
    """
    main = f"""
    with mesos_actor.Cluster(namespace="lazy-{os.getpid()}-{has_guard}") as cluster:
        reader = cluster.spawn(Reader, name="reader", detached=True)
        print(reader.ask(Reader.read).result(), "numlib" in sys.modules)
        cluster.stop("reader")
    """
    files = LIBRARY | {"model.py": "lazy import numlib, unused\ndef bits(): return numlib.BITS"}

    ended = run(shared, tmp_path, Script(top, main, files), has_guard=has_guard)

    assert ended.stdout == "64 64 False\n"
    assert ended.stderr == ""  # no warning that the actor is bound to this Python
