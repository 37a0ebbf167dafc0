"""Users' actors on real processes, and the examples of docs/python/actors.md."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import mesos_actor
from tests.cluster.real_cluster import LIMIT_S, Cluster, until
from tests.features.user_actors.samples import Ledger, Point

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "examples" / "actors"
PIECES = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python/actors.md").read_text(), re.DOTALL)


def python(cluster: Cluster, *arguments: str | Path) -> str:
    ended = subprocess.run(
        [sys.executable, *arguments],
        cwd=cluster.directory,
        env=cluster.environment() | {"PYTHONPATH": str(EXAMPLES)},
        capture_output=True,
        text=True,
        timeout=4 * LIMIT_S,
        check=False,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def test_actors_survive_their_process_program_and_master(cluster: Cluster) -> None:
    script = cluster.directory / "counter.py"
    script.write_text(PIECES[0])
    assert python(cluster, script) == "42\n"
    assert python(cluster, EXAMPLES / "chat_room.py").count("text='hello'") == 2

    with mesos_actor.Cluster(cluster.masters, key_dir=cluster.key_dir) as first:
        ledger, other = first.spawn(Ledger, name="kept", detached=True), first.spawn(Ledger, shared=True)
        assert ledger.ask(Ledger.forward, other, 1).result(LIMIT_S) == 1
        assert ledger.ask(Ledger.move, Point(1), 2).result(LIMIT_S) == Point(3)
        assert ledger.ask(Ledger.divide, 1, 2).result(LIMIT_S) == 0.5
        pid = ledger.ask(Ledger.pid).result(LIMIT_S)
        answers = [ledger.options(retry=True).ask(Ledger.append, number) for number in range(2, 300)]
        os.kill(pid, signal.SIGKILL)
        assert [answer.result(LIMIT_S) for answer in answers] == list(range(2, 300))

    cluster.master.kill()
    cluster.start_master()
    with mesos_actor.Cluster(cluster.masters, key_dir=cluster.key_dir, timeout_s=LIMIT_S) as second:
        assert second.lookup("kept").ask("append", 300).result(LIMIT_S) == 300
        assert [one.name for one in second.actors() if one.state == "running"] == ["kept"]

    def placed() -> list[tuple[str, int]]:
        return [(row["name"], row["restarts"]) for row in cluster.json("actors", "list") if row["hostname"]]

    until(lambda: placed() == [("kept", 1)], "only the detached actor is left")
    assert cluster.ok("actors", "stop", "kept").startswith("kept: stops")
    assert "Locate" not in cluster.ok("audit")


COMPOSED = """
import os, sys
from mesos_actor import Actor, Cluster, ClusterExecutor, Ref

class Diary(Actor):
    def on_start(self):
        self.file, self.lines, self.cycle = open(os.environ["DIARY"], "a"), 0, [self]
        self.cycle += [self.cycle, self.file]
    async def write(self, line: str):
        await self.sleep(0.2)
        self.file.write(line + " ")
        self.lines += 1
    def count(self):
        return self.lines
    async def child(self) -> Ref:
        return await self.spawn(Diary, shared=True)
    def on_stop(self):
        self.file.write("end ")

def has_key():
    return "MESOS_ACTOR_SECRETS" in os.environ

given = {"masters": os.environ.pop("MESOS_ACTOR_MASTERS"), "key_dir": sys.argv[1]}
with Cluster(**given) as actors, ClusterExecutor(1, cpus=0.1, **given) as pool:
    diary = actors.spawn(Diary, env={"DIARY": "diary"}, shared=True)
    other = actors.spawn(Diary, env={"DIARY": "other"}, shared=True)
    child = diary.ask("child").result()
    assert not pool.submit(has_key).result()
    _, returned, had_key = pool.submit(lambda: (child.tell("write", "told"), child, has_key())).result()
    pool.kill_workers()
    assert had_key and returned.ask("count").result() == 1 and other.ask("count").result() == 0
    actors.stop(child)  # its process lives on
    actors.stop(other)
    print(open("diary").read(), open("other").read(), sep="/")
"""


@pytest.mark.thorough
def test_a_call_tells_a_child_whose_files_are_flushed_at_its_end(cluster: Cluster) -> None:
    assert python(cluster, cluster.write_file("composed.py", COMPOSED), cluster.key_dir) == "told end /end \n"


@pytest.mark.thorough
def test_the_fault_tests_of_the_guide(bare: Cluster) -> None:
    bare.directory.mkdir(parents=True, exist_ok=True)
    (bare.directory / "test_guide.py").write_text("\n".join(PIECES[1:]))

    assert "4 passed, 3 xfailed" in bare.pytest("test_guide.py", str(EXAMPLES), imports=EXAMPLES)


SINGLETON = """
import sys, time
from dataclasses import dataclass
from mesos_actor import Actor, Cluster, InvalidInput

STARTED = time.time()
RATE = 2

@dataclass
class Price:
    cents: int = 1

def scaled(word):
    return Price(RATE * len(word)).cents if word in {"a", "b", "c"} else STARTED

class Shop(Actor):
    def __init__(self, words):
        self.words = words

    def prices(self):
        return tuple(map(scaled, self.words))

with Cluster() as cluster:
    try:
        print(cluster.spawn(Shop, set("abc"), name="shop", detached=True).ask(Shop.prices).result())
    except InvalidInput as error:
        print(error)
"""


def test_another_run_gets_a_singleton_only_with_the_same_code_and_arguments(cluster: Cluster) -> None:
    def run(source: str) -> str:
        script = cluster.directory / "shop.py"
        script.write_text(source)
        return python(cluster, script)

    assert run(SINGLETON) == "(2, 2, 2)\n"
    assert run(f"# A comment moves all lines.\n{SINGLETON}\nunused = 1") == "(2, 2, 2)\n"
    assert "exists with other arguments;" in run(SINGLETON.replace('"abc"', '"ab"'))
    assert "exists with other code;" in run(SINGLETON.replace("RATE = 2", "RATE = 3"))
    assert "exists with other code;" in run(SINGLETON.replace("RATE *", "RATE +"))


OUTLIVING = """
import logging, sys
from mesos_actor import Actor, Cluster
from mesos_actor.features.user_actors.shell import packing

logging.basicConfig(stream=sys.stdout)
if sys.argv[1] == "earlier":
    packing.THIS_PYTHON = (3, sys.version_info.minor - 1)

def successor(count):
    return count + 1

class Written(Actor):
    def add(self):
        self.persist("count", successor(self.persisted("count", 0)))
        return self.persisted("count", 0)

exec("class Evaluated(Written):\\n    def add(self): return super().add()")

with Cluster() as cluster:
    written = cluster.spawn(Written, name="written", detached=True)
    print("written:", written.ask("add").result())
    evaluated = cluster.spawn(Evaluated, name="evaluated", detached=True)
    if sys.argv[1] == "later":
        print("evaluated:", evaluated.ask("add").result())
"""


def test_an_actor_of_an_earlier_python_starts_from_its_source_or_waits_for_a_spawn(cluster: Cluster) -> None:
    script = cluster.write_file("outliving.py", OUTLIVING)

    said = python(cluster, script, "earlier")
    assert "written: 1" in said
    assert "Evaluated is stored as byte code only, because the source of Evaluated.add is not in <string>" in said

    def waiting() -> list[str]:
        rows = cluster.json("actors", "list")
        return [row["name"] for row in rows if row["state"] == "pending" and "spawn it again" in row["reason"]]

    until(lambda: waiting() == ["evaluated"], "the actor says that it waits")
    said = python(cluster, script, "later")
    assert "written: 2" in said
    assert "evaluated: 1" in said


UNLOADABLE = """
import sys
from mesos_actor import Actor, Cluster
from mesos_actor.features.user_actors.shell import packing

class Removed:
    def __reduce__(self):
        return getattr, (str, "removed")

if sys.argv[1] == "earlier":
    packing.THIS_PYTHON = (3, sys.version_info.minor - 1)
    STEP = Removed()
else:
    STEP = 1

class Stepper(Actor):
    def step(self): return STEP

with Cluster() as cluster:
    stepper = cluster.spawn(Stepper, name="stepper", detached=True, max_restarts=0)
    if sys.argv[1] == "later":
        print(stepper.ask("step").result())
"""


def test_an_actor_whose_code_does_not_load_on_a_later_python_waits_for_a_spawn(cluster: Cluster) -> None:
    script = cluster.write_file("unloadable.py", UNLOADABLE)
    python(cluster, script, "earlier")

    def row() -> dict[str, str]:
        return next(row for row in cluster.json("actors", "list") if row["name"] == "stepper")

    until(lambda: "has no attribute 'removed'" in row()["reason"], "the actor says why it does not start")
    assert row()["state"] == "pending"
    assert "its code does not load on a later one (AttributeError: " in row()["reason"]
    assert python(cluster, script, "later") == "1\n"
