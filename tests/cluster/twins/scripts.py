"""Scripts that aim at the places where processes differ. `Pool` is the standard pool, or `ClusterExecutor`.

A script with a guard is written as its top, and the body of that guard.
"""

import textwrap
from typing import NamedTuple


class Script(NamedTuple):
    top: str
    main: str = "with Pool(1) as pool: print([pool.submit(work, n).result() for n in range(3)])"
    files: dict[str, str] = {}
    env: dict[str, str] = {}
    options: tuple[str, ...] = ()
    needs_guard: bool = False
    """Whether it sets up a library, or something else that only running its top repeats."""

    def text(self, *, has_guard: bool) -> str:
        main = textwrap.dedent(self.main)
        if has_guard:
            main = f'if __name__ == "__main__":\n{textwrap.indent(main, "    ")}'
        return f"from pools import Pool\n{textwrap.dedent(self.top)}\n{main}\n"


STATE = {
    "generators advance": Script(
        """
        import random
        from random import random as draw
        from numpy.random import rand
        SEEDED = random.Random(3)
        def work(_): return SEEDED.random(), draw(), rand()
        """,
        """
        with Pool(1) as pool:
            rows = [*pool.map(work, range(3)), *pool.map(work, [{"trial": 1}, [2.0]])]
        print([row[0] for row in rows], [len(set(column)) for column in zip(*rows)])
        """,
    ),
    "a model is loaded once, and caches fill": Script(
        """
        import functools, threading
        MODEL = None
        LOADS = []
        LOCK = threading.Lock()
        class Registry:
            seen = {}
        @functools.cache
        def square(n): return n * n
        def counted(function):
            calls = [0]
            @functools.wraps(function)
            def wrapper(n):
                calls[0] += 1
                return calls[0], function(n)
            return wrapper
        @counted
        def work(n, earlier=[]):
            global MODEL
            with LOCK:
                if MODEL is None:
                    MODEL = LOADS.append(n) or "model"
            earlier.append(n)
            Registry.seen[n] = square(n % 2)
            return len(LOADS), square.cache_info().hits, len(earlier), len(Registry.seen)
        """
    ),
    "a large global keeps what calls write": Script(
        """
        import numpy as np
        TOTALS = np.zeros(300_000)
        def work(n):
            TOTALS[n] += 1
            return TOTALS.sum()
        """
    ),
    "globals share their objects": Script(
        """
        MISSING = object()
        OPTIONS = {"rate": 1}
        class Model:
            def __init__(self, options): self.options = options
        MODEL = Model(OPTIONS)
        SAME = OPTIONS
        def work(n, default=MISSING):
            OPTIONS["rate"] += n
            return MODEL.options["rate"], SAME is OPTIONS, default is MISSING
        """,
        """
        OPTIONS["rate"] = 10
        with Pool(1) as pool: print(list(pool.map(work, range(3))))
        """,
    ),
    "globals share the objects inside them": Script(
        """
        import random
        class City:
            def __init__(self): self.size = random.random()
        CITIES = [City() for _ in range(3000)]
        DEMAND = {city: 10 for city in CITIES[::-500]}
        LEFT, RIGHT = {}, {}
        LEFT["other"], RIGHT["other"] = RIGHT, LEFT
        SEEN = []
        def count(n):
            SEEN.append(n)
            return len(CITIES), len(SEEN)
        def work(n): return sum(DEMAND.get(city, 0) for city in CITIES), LEFT["other"] is RIGHT, count(n)
        """,
        """
        with Pool(1) as pool: print([pool.submit(function, 1).result() for function in (work, count, work)])
        """,
    ),
    "subclasses register themselves": Script(
        """
        NAMES = []
        class Plugin:
            registry = []
            def __init_subclass__(cls):
                Plugin.registry.append(cls)
                NAMES.append(cls.__name__)
        class First(Plugin): ...
        class Second(Plugin): ...
        def work(n): return [kind.__name__ for kind in Plugin.registry], NAMES, Plugin.registry[0] is First
        """
    ),
    "an initializer's globals belong to its process": Script(
        """
        TABLE = None
        def load(n):
            global TABLE
            TABLE = [n]
            work.offset = n
        def work(n): return TABLE[0] + work.offset + n
        """,
        """
        with Pool(1, initializer=load, initargs=(100,)) as pool:
            print(pool.submit(work, 1).result())
            TABLE = [0]
            print(pool.submit(work, 2).result())
        """,
    ),
    "a file that is mapped for writing is the file": Script(
        """
        import numpy as np
        OUT = None
        def work(n): OUT[n] = n + 1
        """,
        """
        OUT = np.memmap("out.bin", "i4", "w+", shape=3)
        with Pool(1) as pool: list(pool.map(work, range(3)))
        print(OUT.tolist())
        """,
    ),
}
RESULTS = {
    "a result changes no class at home": Script(
        """
        import dataclasses, enum
        RATE = 1
        LOG = []
        class Colour(enum.Enum):
            RED = 1
        class Failed(Exception): ...
        @dataclasses.dataclass
        class Job:
            tags: list = dataclasses.field(default_factory=list)
            count = 0
            def finish(self):
                Job.count += 1
                LOG.append(RATE)
                return self
        def work(job):
            if job is None:
                raise Failed(Job())
            return job.finish(), Colour.RED, work, Job()
        """,
        """
        with Pool(1) as pool:
            job, colour, function, fresh = pool.submit(work, Job(["a"])).result()
            error = pool.submit(work, None).exception()
        RATE = 10
        job.finish()
        print(LOG, Job.count, type(job) is Job, colour is Colour.RED, function is work, type(error) is Failed, fresh)
        """,
    ),
    "annotations are evaluated late": Script(
        """
        import annotationlib, dataclasses, typing
        if typing.TYPE_CHECKING:
            from decimal import Decimal
        type Tree[T] = list[Tree[T] | T]
        @dataclasses.dataclass
        class Node:
            value: int
            next: Node | None = None
        class Box[T: int]:
            size: float
            content: Tree[T]
        class Priced:
            price: Decimal
        def first[T](items: list[T], price: Decimal) -> T: return items[0]
        def work(n: int) -> Node:
            hints = typing.get_type_hints(Node), Box.__annotations__, work.__annotations__
            unknown = list(annotationlib.get_annotations(Priced, format=annotationlib.Format.STRING))
            return Node(first([n], None), Node(0)), str(hints), unknown, str(Tree.__value__), str(Box[int])
        """
    ),
    "lazy imports and sentinels": Script(
        """
        lazy import json
        lazy import xml.dom.minidom
        lazy from fractions import Fraction
        lazy from helper import scale
        MISSING = sentinel("MISSING")
        RATES = frozendict(low=1)
        def work(n=MISSING):
            tag = xml.dom.minidom.parseString("<a/>").firstChild.tagName
            return n, n is MISSING, json.dumps(RATES["low"]), Fraction(1, 3), scale(2), tag
        """,
        """
        with Pool(1) as pool:
            rows = pool.submit(work).result(), pool.submit(work, MISSING).result()
        print(rows, rows[0][0] is MISSING)
        """,
        files={"helper.py": "def scale(n): return 7 * n"},
    ),
    "definitions are found by name": Script(
        """
        import functools, multiprocessing, pickle
        LIMIT = 2
        RULES = ["n > LIMIT", "n < LIMIT"]
        class Fit:
            def __init__(self, n): self.n = n
        @functools.singledispatch
        def describe(value): return "other"
        @describe.register
        def _(value: int): return "int"
        def inner(n): return Fit(n + 1)
        def work(n):
            with multiprocessing.get_context("fork").Pool(1) as children:
                fit = children.apply(inner, (n,))
            return pickle.loads(pickle.dumps(fit)).n, describe(n), describe(""), eval(RULES[n % 2])
        """
    ),
    "a library's class is not copied": Script(
        """
        import numpy as np
        def work(rows): return rows[0].f0, type(rows).__name__
        """,
        """
        with Pool(1) as pool: print(pool.submit(work, np.ones(2, "i4,f8").view(np.recarray)).result())
        """,
    ),
}
SETTINGS = {
    "the standard library's settings": Script(
        """
        import csv, decimal, logging, os, sys, warnings
        decimal.getcontext().prec = 40
        sys.setrecursionlimit(4321)
        def work(n):
            try:
                warnings.warn("careful")
            except UserWarning:
                n = -n
            limits = sys.getrecursionlimit(), csv.field_size_limit(), logging.getLogger("lab.fit").getEffectiveLevel()
            logging.getLogger("lab.fit").info("step %d", n)
            return decimal.Decimal(n) / 7, limits, os.environ["MODE"], os.environ.get("SEED"), sys.argv[1:]
        """,
        """
        warnings.simplefilter("error", UserWarning)
        csv.field_size_limit(999)
        logging.basicConfig(level=logging.INFO, filename="run.log", filemode="w", format="%(name)s: %(message)s")
        os.environ["MODE"] = "fast"
        with Pool(1) as pool: print(list(pool.map(work, range(3))))
        print(open("run.log").read())
        """,
        env={"SEED": "7"},
    ),
    "the interpreter's start": Script(
        """
        import sys, time
        def work(n): return hash("text"), __debug__, sys.flags.utf8_mode, time.localtime(n).tm_hour
        """,
        env={"PYTHONHASHSEED": "5", "TZ": "XYZ-9"},
        options=("-O", "-X", "utf8"),
    ),
    "the settings of the program's modules": Script(
        """
        import settings
        from settings import WEIGHTS
        settings.THRESHOLD = 0.9
        def work(n): return settings.score(n), WEIGHTS, settings.Limits.most
        """,
        """
        settings.use("strict")
        settings.Limits.most = 3
        with Pool(1) as pool: print(list(pool.map(work, range(3))))
        """,
        {
            "settings.py": """
            THRESHOLD = 0.5
            PRESETS = {"loose": {"a": 1}, "strict": {"a": 5}}
            WEIGHTS = dict(PRESETS["loose"])
            class Limits:
                most = 1
            def use(name): WEIGHTS.update(PRESETS[name])
            def score(n): return n * WEIGHTS["a"] + THRESHOLD
            """
        },
    ),
    "ordinary settings with suspicious names, and a module that a call imports": Script(
        """
        import os, settings
        os.environ["STAGE"] = "top"
        def work(n):
            import settings as late
            names = ("MAX_TOKENS", "SORT_KEY", "TEMP", "STAGE", "APP_" + "rate".upper())
            return [os.environ.get(name) for name in names], late.MAX_TOKENS
        """,
        """
        settings.MAX_TOKENS = 5
        os.environ["STAGE"] = "main"
        with Pool(1) as pool: print(list(pool.map(work, range(2))))
        """,
        {"settings.py": "MAX_TOKENS = 100"},
        {"MAX_TOKENS": "5", "SORT_KEY": "age", "TEMP": "300", "APP_RATE": "2"},
    ),
    "settings beside a large value, or beside a write": Script(
        """
        import numpy as np, lookup
        TABLE = np.arange(3_000_000) % 10
        lookup.load(TABLE)
        if TABLE.size:
            LOG = open("debug.txt", "w")
            np.seterr(all="raise")
        def work(n): return lookup.size(), np.geterr()["divide"]
        """,
        files={"lookup.py": "TABLES = []\ndef load(table): TABLES.append(table)\ndef size(): return len(TABLES[0])"},
        needs_guard=True,
    ),
    "a top empties no shelf and no log": Script(
        """
        import logging, shelve
        SHELF = shelve.open("results", "n")
        logging.basicConfig(level="INFO", handlers=[logging.FileHandler("run.log", "w", delay=True)])
        def work(n): logging.info("call")
        """,
        """
        SHELF["first"] = 1
        SHELF.close()
        logging.info("program")
        with Pool(1) as pool: pool.submit(work, 1).result()
        print(dict(shelve.open("results", "r")), open("run.log").read())
        """,
    ),
    "a module that is imported by a computed name": Script(
        """
        import importlib
        def work(n): return importlib.import_module("rules." + "double").apply(n)
        """,
        files={"rules/__init__.py": "", "rules/double.py": "def apply(n): return 2 * n"},
    ),
    "libraries' options, seeds, patches and registrations": Script(
        """
        import json, numpy as np
        import core, plugin
        np.seterr(all="raise")
        np.random.seed(4)
        json.JSONEncoder.default = lambda self, value: sorted(value)
        def work(n):
            return np.geterr()["divide"], np.random.rand(), json.dumps({2, n}), [hook(n) for hook in core.HOOKS]
        """,
        files={"core.py": "HOOKS = []", "plugin.py": "import core\ncore.HOOKS.append(str)"},
        needs_guard=True,
    ),
    "a top that depends on what only the program has": Script(
        """
        import os, numpy as np
        CONFIG = {"seed": int(os.environ["MY_PASS"])}
        STEPS = int(os.environ.get("MY_PASS", 1))
        np.random.seed(CONFIG["seed"])
        class Run:
            steps = STEPS
        def scaled(n, by=CONFIG["seed"]): return n * by
        def work(n, steps=STEPS): return np.random.rand(), steps, Run.steps, scaled(n)
        """,
        env={"MY_PASS": "11"},
        needs_guard=True,
    ),
    "a top acts once": Script(
        """
        import atexit, os, pathlib, shutil, sqlite3, subprocess, threading
        import prepare
        shutil.rmtree("out", ignore_errors=True)
        os.makedirs("out")
        pathlib.Path("out/first").write_text("top")
        with open("starts", "a") as file:
            file.write("file ")
        subprocess.run("printf 'program ' >> starts", shell=True)
        thread = threading.Thread(target=lambda: print("thread", end=" ", file=open("starts", "a")))
        thread.start()
        thread.join()
        with sqlite3.connect("runs.db") as database:
            database.execute("CREATE TABLE IF NOT EXISTS runs (n)")
            database.execute("INSERT INTO runs VALUES (1)")
        atexit.register(shutil.rmtree, "out")
        print("begun", flush=True)
        def work(n): pathlib.Path(f"out/{n}").write_text("done")
        """,
        """
        pathlib.Path("out/first").write_text("main")
        for n in range(2):
            with Pool(1) as pool: pool.submit(work, n).result()
        print(sorted(os.listdir("out")), open("out/first").read(), open("starts").read())
        print(database.execute("SELECT * FROM runs").fetchall())
        """,
        {"prepare.py": "print('module', end=' ', file=open('starts', 'a'), flush=True)"},
    ),
}
SCRIPTS = STATE | RESULTS | SETTINGS
