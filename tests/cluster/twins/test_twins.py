"""A script prints the same on the cluster as with ProcessPoolExecutor, or fails with a message that names the cause."""

import os

import pytest

from tests.cluster.real_cluster import ROOT
from tests.cluster.twins.commands import SITUATIONS
from tests.cluster.twins.running import CLUSTER, STANDARD, printed, run
from tests.cluster.twins.scripts import SCRIPTS, Script


@pytest.mark.parametrize(
    ("name", "has_guard"),
    [(name, guard) for name, script in SCRIPTS.items() for guard in (True, False) if guard or not script.needs_guard],
)
def test_a_script_prints_the_same(shared, tmp_path, name, has_guard):
    at_home = printed(shared, tmp_path / "home", SCRIPTS[name], STANDARD, has_guard=has_guard)

    assert printed(shared, tmp_path / "cluster", SCRIPTS[name], has_guard=has_guard) == at_home


def test_the_readme_has_the_number_of_twins():
    assert f"compares {len(SITUATIONS)} commands and {len(SCRIPTS)} scripts" in (ROOT / "README.md").read_text()


def test_the_utf8_mode_can_be_switched_off(shared, tmp_path):
    script = Script("import sys\ndef work(n): return sys.flags.utf8_mode", env={"PYTHONUTF8": "0"})

    assert printed(shared, tmp_path, script) == "[0, 0, 0]\n"


def test_each_process_has_its_own_unseeded_generator(shared, tmp_path):
    top = "import numpy as np\nRNG = np.random.default_rng()\ndef work(_): return RNG.random()"
    main = "with Pool(1, max_tasks_per_child=1) as pool: print(len(set(pool.map(work, range(3)))))"

    assert printed(shared, tmp_path, Script(top, main)) == "3\n"


@pytest.mark.parametrize("has_guard", [True, False])
def test_a_call_gets_what_the_program_has_changed_since_and_keeps_the_rest(shared, tmp_path, has_guard):
    top = """
    SCALE = 1
    SEEN = []
    class Options:
        offset = 0
    def helper(): return "old"
    HELPERS = [helper]
    def work():
        SEEN.append(1)
        return SCALE, Options.offset, helper(), HELPERS[0](), len(SEEN)
    """
    main = """
    with Pool(1) as pool:
        print(*pool.submit(work).result())
        SCALE = 2
        Options.offset = 3
        def helper(): return "new"
        HELPERS[0] = helper
        print(*pool.submit(work).result())
        SEEN.extend("abc")
        print(*pool.submit(work).result())
        SEEN = list("abc")
        print(*pool.submit(work).result())
        handles = []
        for SCALE in (5, 6):
            handles.append(pool.put(lambda: SCALE))
        print(*pool.map(lambda function: function(), handles))
    """

    lines = printed(shared, tmp_path, Script(top, main), has_guard=has_guard).splitlines()

    assert lines == ["1 0 old old 1", "2 3 new new 2", "2 3 new new 4", "2 3 new new 4", "5 6"]


@pytest.mark.parametrize("has_guard", [True, False])
def test_classes_keep_their_identity_through_handles_futures_and_functions(shared, tmp_path, has_guard):
    top = """
    FACTOR = 2
    class Point:
        def __init__(self, x): self.x = x
        def scaled(self): return self.x * FACTOR
    def make(x): return Point(x)
    def local_class():
        class Local:
            calls = 0
            def touch(self):
                type(self).calls += 1
                return self
        return Local
    """
    main = """
    Local = local_class()
    with Pool(1, max_tasks_per_child=1) as pool:
        for point in (pool.put(Point(1)), pool.keep(make, 2).result(), pool.submit(make, 3), pool.keep(make, 4)):
            print(pool.submit(lambda given: given.scaled(), point).result(), end=" ")
        print(type(pool.submit(Local().touch).result()) is Local, Local.calls)
    """

    assert printed(shared, tmp_path, Script(top, main), has_guard=has_guard) == "2 4 6 8 True 0\n"


@pytest.mark.parametrize(("options", "runs"), [("", "True"), ("run_top=False", "False")])
def test_the_top_can_be_switched_off(shared, tmp_path, options, runs):
    top = "import sys\nsys.has_run = True\ndef work(): return hasattr(sys, 'has_run')"
    main = f"with Pool(1, {options}) as pool: print(pool.submit(work).result())"

    assert printed(shared, tmp_path, Script(top, main)) == f"{runs}\n"


def test_neither_an_edited_top_nor_a_tops_own_work_is_run(shared, tmp_path):
    top = """
    import pathlib, sys
    with Pool(1) as first:
        first.submit(pathlib.Path("runs").absolute().write_text, str(pathlib.Path("runs").exists())).result()
    def work(): return "as started"
    """
    main = """
    with Pool(1) as pool: print(pool.submit(work).result(), open("runs").read())
    """
    edit = 'pathlib.Path(__file__).write_text(open(__file__).read().replace("as started", "edited"))\n    '

    assert printed(shared, tmp_path / "plain", Script(top, main)) == "as started False\n"
    assert printed(shared, tmp_path / "edited", Script(top + edit, main)) == "as started False\n"


def test_credentials_stay_at_home_unless_a_call_uses_their_global(shared, tmp_path):
    top = """
    import os, sys, settings
    LOGIN = os.environ["API_KEY"]
    sys.login = LOGIN
    def work():
        return os.environ.get("API_KEY"), getattr(sys, "login", None), settings.HEADERS, settings.COPY.get("API_KEY")
    """
    module = "import os\nHEADERS = ['Bearer ' + os.environ.get('API_KEY', '')]\nCOPY = os.environ.copy()"
    main = "with Pool(1) as pool: print(pool.submit(work).result())"

    ended = run(shared, tmp_path, Script(top, main, {"settings.py": module}, {"API_KEY": "swordfish"}))

    assert ended.stdout == "(None, None, ['Bearer '], None)\n"
    assert "your variable API_KEY has stayed at home" in ended.stderr


def test_the_workers_own_variables_win_over_the_top(shared, tmp_path):
    top = "import os\nos.environ['STAGE'] = 'top'\ndef work(): return os.environ['STAGE']"
    main = "with Pool(1, env={'STAGE': 'worker'}) as pool: print(pool.submit(work).result())"

    assert printed(shared, tmp_path, Script(top, main)) == "worker\n"


def test_a_global_that_cannot_be_had_is_named_with_the_reason(shared, tmp_path):
    script = Script('LOG = open("log.txt", "w")\ndef work(n): LOG.write("line")')

    with_top = run(shared, tmp_path, script).stderr
    without = run(shared, tmp_path, script, has_guard=False).stderr

    assert "the worker lacks the script's LOG: it cannot be pickled" in with_top
    assert "main.py writes a file in a worker, and is left out there" in with_top
    assert "the script's LOG cannot be sent to a worker" in without


LOSES_ITS_FOLDER = """
with Pool(1{options}) as pool:
    os.rename(os.getcwd(), os.getcwd() + "-at-home")
    if {has_namesake}:
        os.mkdir(HERE)
    print(pool.submit(work).exception(), pool.submit(abs, -1).result())
"""
USES = {
    "glob": "return glob.glob('*.txt')",
    "exists": "return os.path.exists('data.txt')",
    "caught": "try: return open('data.txt').read()\n    except Exception: return 'default'",
    "library": "try: return numpy.loadtxt('data.txt')\n    except Exception: return 'default'",
    "write": "pathlib.Path('result.txt').write_text('lost')",
    "program": "os.system('echo lost > result.txt')",
    "beside the script": "return list(HERE.glob('*.txt'))",
}


def without_folder(cluster, folder, use, options="", *, has_namesake=False):
    top = f"import glob, numpy, os, pathlib\nHERE = pathlib.Path(__file__).resolve().parent\ndef work():\n    {use}"
    main = LOSES_ITS_FOLDER.format(options=options, has_namesake=has_namesake)
    pools = f"{CLUSTER}import sys\nsys.path.remove(sys.path[0])\ndel sys.modules[__name__].__file__"
    return printed(cluster, folder / "lab", Script(top, main, {"data.txt": "1"}), pools)


@pytest.mark.parametrize("use", USES)
def test_a_call_that_uses_a_folder_which_its_host_lacks_fails(shared, tmp_path, use):
    error, _, next_result = without_folder(shared, tmp_path, USES[use]).rpartition(" ")

    assert "belongs in your folder" in error and 'workdir="."' in error
    assert next_result == "1\n"


def test_another_folder_of_the_same_name_is_not_the_programs(shared, tmp_path):
    assert 'workdir="."' in without_folder(shared, tmp_path, USES["glob"], has_namesake=True)


@pytest.mark.parametrize(
    ("use", "options"),
    [
        ("assert glob.glob('*.txt') == ['data.txt']", ", workdir='.'"),
        (USES["write"], ", cwd='.'"),
        ("import tempfile\n    with tempfile.TemporaryDirectory() as scratch: os.mkdir(scratch + '/a')", ""),
    ],
)
def test_a_workdir_and_scratch_files_need_no_folder(shared, tmp_path, use, options):
    assert without_folder(shared, tmp_path, use, options) == "None 1\n"


@pytest.mark.parametrize(
    ("options", "expected"),
    [("", "has toy 1.0, and your program has 2.0"), (", python=sys.executable", "None")],
    ids=["by default", "chosen"],
)
def test_a_call_does_not_run_on_another_version_of_a_library(shared, tmp_path, options, expected):
    files = {}
    for version in ("1.0", "2.0"):
        files[f"{version}/site-packages/toy.py"] = f"VERSION = {version}"
        files[f"{version}/site-packages/toy-{version}.dist-info/RECORD"] = "toy.py,,"
    top = """
    import sys
    def work():
        try: import toy
        except Exception: return "without the library"
    """
    main = f"""
    sys.path.append({str(tmp_path / "2.0/site-packages")!r})
    with Pool(1, env={{"PYTHONPATH": {str(tmp_path / "1.0/site-packages")!r}}}{options}) as pool:
        print(pool.submit(abs, -1).result(), pool.submit(work).exception())
    """

    said = printed(shared, tmp_path, Script(top, main, files))

    assert said.startswith("1 ")
    assert expected in said


@pytest.mark.parametrize("has_guard", [True, False])
def test_actors_and_their_children_run_as_the_program_would(shared, tmp_path, has_guard):
    top = """
    import dataclasses, decimal, os, sys, mesos_actor, settings
    from random import random
    decimal.getcontext().prec = 5
    settings.THRESHOLD = 0.9
    SCALE = 1
    @dataclasses.dataclass
    class Point:
        x: int
    class Node(mesos_actor.Actor):
        def look(self) -> str:
            return f"{decimal.Decimal(SCALE) / 7} {settings.THRESHOLD} {sys.argv[1:]} {hash('a')} {os.environ['MODE']}"
        def draw(self) -> float:
            return random()
        def is_point(self, value) -> bool:
            return isinstance(value, Point)
        async def ask_child(self) -> str:
            return await (await self.spawn(Node)).ask(Node.look)
    """
    main = f"""
    SCALE = 2
    with mesos_actor.Cluster(namespace="twins-{os.getpid()}-{has_guard}") as cluster:
        nodes = [cluster.spawn(Node) for _ in range(2)]
        print(nodes[0].ask(Node.look).result() == nodes[0].ask(Node.ask_child).result() == Node.look(None))
        print(len({{node.ask(Node.draw).result() for node in nodes}}))
        print(nodes[0].ask(Node.is_point, cluster.put(Point(1))).result())
    """
    script = Script(top, main, {"settings.py": "THRESHOLD = 0.5"}, {"PYTHONHASHSEED": "3", "MODE": "fast"})

    assert printed(shared, tmp_path, script, has_guard=has_guard) == "True\n2\nTrue\n"
