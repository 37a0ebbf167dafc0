"""Which edits change the digests of an actor's code. Each run of a program is a process of its own."""

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.features.user_actors.fingerprints import CODE
from mesos_actor.features.user_actors.shell import code_texts
from mesos_actor.features.user_actors.shell.sources import TEXT

pytestmark = pytest.mark.slow

RATES = "from .base import *\nUNUSED = 1\ndef price():\n    return BASE + 1\n"
SHOP = """
import json, sys
from mesos_actor.features.user_actors.shell.sources import code_fingerprint
{statement}
class Shop:
    def get(self): return {call} * 2
if "resolve" in sys.argv:
    Shop().get()
was_imported = "tariff.rates" in sys.modules
print(json.dumps(code_fingerprint(Shop)))
assert was_imported == ("tariff.rates" in sys.modules)
"""


def fingerprint(directory: Path, *arguments: str, rates: str = RATES, base: int = 10) -> dict[str, str]:
    (directory / "tariff").mkdir(exist_ok=True)
    (directory / "tariff/rates.py").write_text(rates)
    (directory / "tariff/base.py").write_text(f"try:\n    BASE = {base}\nexcept OSError:\n    pass")
    return json.loads(subprocess.check_output([sys.executable, "-B", *arguments], cwd=directory))


@pytest.mark.parametrize(
    ("statement", "call", "program"),
    [
        ("lazy from tariff.rates import price", "price()", ["shop.py"]),
        ("lazy import tariff.rates", "tariff.rates.price()", ["shop.py"]),
        ("from tariff import rates as r", "r.price()", ["-X", "lazy_imports=all", "shop.py"]),
        ("lazy from tariff.rates import price", "price()", ["-c"]),
        ("lazy import tariff.rates", "tariff.rates.price()", ["-c"]),
    ],
)
def test_code_behind_a_lazy_import_is_compared(statement: str, call: str, program: list[str], tmp_path: Path) -> None:
    script = SHOP.format(statement=statement, call=call)
    (tmp_path / "shop.py").write_text(script)
    is_typed = program == ["-c"]
    program = [*program, script] if is_typed else program
    unresolved = fingerprint(tmp_path, *program)

    # The keys of 0.8 would depend on the resolution. Without a file, nothing tells that a resolved import was lazy.
    assert unresolved.keys() == {TEXT, f"{CODE} and text"}
    resolved = fingerprint(tmp_path, *program, "resolve", rates=RATES.replace("UNUSED = 1", "UNUSED = 2  # no use"))
    assert unresolved.items() <= resolved.items() if is_typed else unresolved == resolved

    edited = fingerprint(tmp_path, *program, base=11)
    assert all(edited[key] != digest for key, digest in unresolved.items())


def test_a_lazy_import_of_a_library_keeps_the_keys_of_0_8(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP.format(statement="lazy import fractions", call="fractions.Fraction(1)"))

    unresolved = fingerprint(tmp_path, "shop.py")

    assert unresolved.keys() > {CODE, f"{CODE} source"}
    assert fingerprint(tmp_path, "shop.py", "resolve") == unresolved


def test_the_text_is_the_same_on_every_python() -> None:
    """Stored actors have digests of this text, so a later Python must not change it."""
    (statement,) = ast.parse("def f(a=0):  # note\n    import b\n    return (a,\n  'é', None)").body

    assert code_texts._text_of(statement) == (
        "FunctionDef(args=arguments(args=[arg(arg='a')], defaults=[0]), body=[Import(names=[alias(name='b')]), "
        "Return(value=Tuple(ctx=Load(), elts=[Name(ctx=Load(), id='a'), '\\xe9', None]))], name='f')"
    )
