"""Classes of a script or notebook reach a worker, with the types that only their annotations name."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import InProcessCluster
from mesos_actor.features.user_actors.shell.packing import pack
from mesos_actor.features.user_actors.shell.worker import load
from mesos_actor.features.user_actors.stored_code import decode_code

SCRIPT = """
from __future__ import annotations
import dataclasses, pathlib, sys, msgspec, mesos_actor
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.user_actors.shell.packing import pack
from mesos_actor.features.workers.shell.program import describe_program
from beside import Label

@dataclasses.dataclass
class Inner:
    label: Label

@dataclasses.dataclass
class Outer:
    items: list[Inner]

class Good(mesos_actor.Actor):
    def first(self, outer: Outer) -> str:
        return outer.items[0].label.text

class Local(msgspec.Struct):
    pass

class UsesStruct(mesos_actor.Actor):
    def take(self, local: Local) -> None: ...

class UsesRef(mesos_actor.Actor):
    def call(self) -> None:
        good.tell("first")

with mesos_actor.InProcessCluster() as cluster:
    good = cluster.spawn(Good)
    archive = OwnModules().archive()[0]
    program = describe_program("", set(), None, runs_top=False).encode()
    pathlib.Path("sandbox/.modules.zip").write_bytes(archive)
    pathlib.Path("code").write_bytes(pack(Good, archive, program).code)
    for kind in (UsesStruct, UsesRef):
        try:
            pack(kind, archive, b"")
        except mesos_actor.InvalidInput as error:
            print(error)
"""
WORKER = """
import pathlib, mesos_actor
from mesos_actor.features.user_actors.shell.worker import load
from mesos_actor.features.user_actors.stored_code import decode_code

with mesos_actor.InProcessCluster() as cluster:
    actor = cluster.spawn(load(decode_code(pathlib.Path("../code").read_bytes()), pathlib.Path.cwd()))
    print(actor.ask("first", {"items": [{"label": {"text": "arrived"}}]}).result())
"""


def printed(directory: Path, *arguments: str) -> list[str]:
    return subprocess.check_output([sys.executable, *arguments], cwd=directory, text=True).splitlines()


@pytest.mark.slow
def test_a_scripts_class_is_loaded_elsewhere_or_refused_with_the_fix(tmp_path: Path) -> None:
    (tmp_path / "beside.py").write_text("import msgspec\nclass Label(msgspec.Struct):\n    text: str\n")
    (tmp_path / "script.py").write_text(SCRIPT)
    (tmp_path / "sandbox").mkdir()

    struct, reference = printed(tmp_path, "script.py")

    assert "Local: a msgspec.Struct of __main__ cannot be sent; define it in a module" in struct
    assert "cannot be pickled); pass references as arguments" in reference
    assert printed(tmp_path / "sandbox", "-c", WORKER) == ["arrived"]


CELL = """
from __future__ import annotations
import decimal, mesos_actor

class Teller(mesos_actor.Actor):
    def kind(self, amount: decimal.Decimal) -> str:
        return type(amount).__name__
"""


@pytest.mark.parametrize("names", [{"__name__": "__main__"}, {"__name__": "cell"}, {}])
def test_a_class_from_exec_keeps_the_types_of_its_annotations(names: dict[str, Any], tmp_path: Path) -> None:
    scope = dict(names)
    exec(CELL, scope)  # noqa: S102 - as a notebook does
    loaded = load(decode_code(pack(scope["Teller"], b"", b"").code), tmp_path)

    with InProcessCluster() as cluster:
        assert cluster.spawn(loaded).ask("kind", "1.5").result() == "Decimal"
