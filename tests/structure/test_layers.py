"""Layers: what each source folder may import, what the pure ones may use, and that no modules import each other."""

from __future__ import annotations

import ast
import functools
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

MAY_IMPORT = {
    "protocol": (),
    "actors": ("protocol",),
    "transport": ("protocol",),
    "runtime": ("protocol", "actors", "transport"),
    "isolation": ("protocol", "transport", "runtime"),
    "raft": ("protocol", "transport", "runtime"),
    "simulation": ("protocol", "actors", "transport", "runtime", "isolation", "raft"),
    "apps": ("protocol", "actors", "transport", "runtime", "isolation", "raft", "simulation"),
}
"""The source folders, lowest first, each with those that it may import: none that stands below it in this table."""

PURE_FOLDERS = ("protocol", "actors")
"""They touch no clock, no randomness of their own, no file, socket or thread."""

PURE_STANDARD_LIBRARY = {
    "__future__",
    "abc",
    "bisect",
    "collections",
    "contextlib",
    "copy",
    "dataclasses",
    "decimal",
    "difflib",
    "enum",
    "fractions",
    "functools",
    "graphlib",
    "hashlib",
    "heapq",
    "inspect",
    "ipaddress",
    "itertools",
    "json",
    "math",
    "operator",
    "random",  # for the type `random.Random` alone: see the test of it
    "re",
    "stat",  # constants and formatting only
    "string",
    "textwrap",
    "types",
    "typing",
    "urllib.parse",
}


def _modules(*folders: str) -> list[Path]:
    return sorted(p for folder in folders for p in (ROOT / folder).rglob("*.py") if "__pycache__" not in p.parts)


def _shown(path: Path) -> str:
    return str(path.relative_to(ROOT))


@functools.cache
def _imports(path: Path) -> list[tuple[str, int]]:
    """Names of all imported modules with their lines, those for type checkers alone too."""
    found = []
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found += [(alias.name, node.lineno) for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            inside = [f"{node.module}.{alias.name}" for alias in node.names]
            modules = [name for name in inside if _is_module(name)]
            found += [(name, node.lineno) for name in modules]
            if len(modules) < len(inside):
                found.append((node.module, node.lineno))
    return found


def _is_module(name: str) -> bool:
    path = ROOT / name.removeprefix("mesos_actor.").replace(".", "/")
    return name.startswith("mesos_actor.") and (path.with_suffix(".py").is_file() or path.is_dir())


@pytest.mark.parametrize("folder", MAY_IMPORT)
def test_a_folder_imports_only_what_stands_above_it(folder: str) -> None:
    bad = []
    for path in _modules(folder):
        for name, line in _imports(path):
            package, _, rest = name.partition(".")
            other = rest.partition(".")[0]
            if package == "mesos_actor" and other in MAY_IMPORT and other not in (folder, *MAY_IMPORT[folder]):
                bad.append(f"{_shown(path)}:{line}: {name}")

    assert bad == []


def test_no_modules_import_each_other() -> None:
    graph = {}
    for path in _modules(*MAY_IMPORT):
        name = "mesos_actor." + _shown(path).removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        graph[name] = {imported for imported, _ in _imports(path)} - {name}
    left = set(graph)
    while free := {name for name in left if not graph[name] & left}:
        left -= free

    # What is left imports itself by way of others, or imports what does.
    while idle := {name for name in left if not any(name in graph[other] for other in left)}:
        left -= idle
    assert sorted(left) == []


def test_pure_modules_import_nothing_that_touches_the_world() -> None:
    allowed = {*PURE_STANDARD_LIBRARY, "mesos_actor", "msgspec", "re2", "nacl.secret", "nacl.exceptions"}
    found = [(_shown(path), line, name) for path in _modules(*PURE_FOLDERS) for name, line in _imports(path)]

    assert found and [one for one in found if not allowed & {one[2], one[2].partition(".")[0]}] == []


def _is_impure(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute):
        return isinstance(node.value, ast.Name) and node.value.id == "random" and node.attr != "Random"
    return isinstance(node, ast.Call) and ast.unparse(node.func) in ("open", "input", "eval", "exec", "random.Random")


def test_pure_modules_use_random_for_its_type_only() -> None:
    nodes = ((path, node) for path in _modules(*PURE_FOLDERS) for node in ast.walk(ast.parse(path.read_text())))

    assert [f"{_shown(path)}: {ast.unparse(node)}" for path, node in nodes if _is_impure(node)] == []


@pytest.mark.parametrize("path", _modules("raft"), ids=_shown)
def test_raft_knows_no_network_and_one_module_of_it_knows_pysyncobj(path: Path) -> None:
    outside = {name.partition(".")[0] for name, _ in _imports(path)}

    assert not outside & {"time", "socket", "threading", "asyncio", "pickle"}
    assert "pysyncobj" not in outside or path.name == "pysyncobj_core.py"


def test_every_source_folder_is_linked_packaged_and_told() -> None:
    """A new folder needs a link inside mesos_actor/, its line in setup.cfg, and words that say what lives there."""
    packages = {str(path.parent.relative_to(ROOT)) for path in _modules(*MAY_IMPORT)}
    listed = (ROOT / "setup.cfg").read_text()

    assert [folder for folder in MAY_IMPORT if not (ROOT / "mesos_actor" / folder).is_symlink()] == []
    assert [name for name in sorted(packages) if f"    mesos_actor.{name.replace('/', '.')}\n" not in listed] == []
    assert [name for name in sorted(packages) if not ast.get_docstring(_opening(name))] == []


def _opening(package: str) -> ast.Module:
    return ast.parse((ROOT / package / "__init__.py").read_text())


def test_no_module_is_imported_under_two_names() -> None:
    program = (
        "import sys, mesos_actor.actors.master, mesos_actor.actors.agent\n"
        f"print([n for n in {tuple(MAY_IMPORT)} if n in sys.modules])"
    )

    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, cwd=ROOT, check=True)

    assert result.stdout.strip() == "[]"
