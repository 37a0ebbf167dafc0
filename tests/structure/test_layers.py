"""Layers: what each source folder may import, what the pure ones may use, and that no modules import each other."""

import ast
import functools
import re
import subprocess
import sys
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

from mesos_actor import features
from mesos_actor.apps.cli.commands import COMMANDS
from tests.structure.sources import ROOT, modules, nodes, tree

MAY_IMPORT = {
    "protocol": (),
    "actors": ("protocol",),
    "transport": ("protocol",),
    "runtime": ("protocol", "actors", "transport"),
    "isolation": ("protocol", "transport", "runtime"),
    "raft": ("protocol", "transport", "runtime"),
    "features": ("protocol", "actors", "transport", "runtime", "isolation", "raft"),
    "simulation": ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features"),
    "apps": ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features", "simulation"),
}
"""The source folders, lowest first, each with those that it may import. The kernel is all before `features`."""

FEATURES = tuple(re.findall(r"^    (\w+)  ", features.__doc__ or "", re.MULTILINE))
"""The features in the map of features/__init__.py, lowest first. Each may import those before it."""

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
    "_blake2",  # a part of hashlib
    "heapq",
    "inspect",
    "ipaddress",
    "itertools",
    "json",
    "math",
    "operator",
    "random",  # for the type `random.Random` alone: see the test of it
    "re",
    "shlex",
    "stat",  # constants and formatting only
    "string",
    "struct",
    "textwrap",
    "types",
    "typing",
    "zlib",
    "urllib.parse",
}


def _shown(path: Path) -> str:
    return str(path.relative_to(ROOT))


def _pure_modules() -> list[Path]:
    """They touch no clock, no randomness of their own, no file, socket or thread."""
    return [path for path in modules("protocol", "actors", "features") if "shell" not in path.relative_to(ROOT).parts]


def _name(path: Path) -> str:
    return "mesos_actor." + _shown(path).removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _import_nodes(path: Path) -> list[ast.Import | ast.ImportFrom]:
    return [node for node in nodes(path) if isinstance(node, ast.Import | ast.ImportFrom)]


@functools.cache
def _imports(path: Path) -> list[tuple[str, int]]:
    """Absolute names of all imported modules with their lines, those for type checkers alone too."""
    found = []
    for node in _import_nodes(path):
        if isinstance(node, ast.Import):
            found += [(alias.name, node.lineno) for alias in node.names]
            continue
        module = node.module or ""  # ruff refuses relative imports
        inside = [f"{module}.{alias.name}" for alias in node.names]
        submodules = [name for name in inside if _is_module(name)]
        found += [(name, node.lineno) for name in submodules]
        if len(submodules) < len(inside):
            found.append((module, node.lineno))
    return found


@functools.cache
def _is_module(name: str) -> bool:
    path = ROOT / name.removeprefix("mesos_actor.").replace(".", "/")
    return name.startswith("mesos_actor.") and (path.with_suffix(".py").is_file() or path.is_dir())


@pytest.mark.parametrize("folder", MAY_IMPORT)
def test_a_folder_imports_only_what_stands_above_it(folder: str) -> None:
    bad = []
    for path in modules(folder):
        for name, line in _imports(path):
            package, _, rest = name.partition(".")
            other = rest.partition(".")[0]
            if package == "mesos_actor" and other in MAY_IMPORT and other not in (folder, *MAY_IMPORT[folder]):
                bad.append(f"{_shown(path)}:{line}: {name}")

    assert bad == []


@pytest.mark.parametrize("feature", FEATURES)
def test_a_feature_imports_only_the_features_before_it(feature: str) -> None:
    later = tuple(f"mesos_actor.features.{name}." for name in FEATURES[FEATURES.index(feature) + 1 :])
    found = [(_shown(path), line, name) for path in modules(f"features/{feature}") for name, line in _imports(path)]

    assert found and [one for one in found if f"{one[2]}.".startswith(later)] == []


def test_every_feature_is_listed() -> None:
    assert {path.parent.name for path in (ROOT / "features").glob("*/__init__.py")} == set(FEATURES)


def _imported_by_name() -> dict[str, set[str]]:
    """Each module that calls `import_module`, with all of our modules that it can load that way."""
    commands = {entry.target.rpartition(".")[0] for entry in COMMANDS.values()}
    slurm_shell = {_name(path) for path in modules("features/slurm/shell")}
    return {
        "mesos_actor.apps.cli.commands": {f"mesos_actor.apps.cli.{module}" for module in commands},
        "mesos_actor.features.slurm.shell.main": slurm_shell,
        # These load the modules of users and of libraries.
        "mesos_actor.features.workers.shell.code_pickler": set(),
        "mesos_actor.features.workers.shell.process_settings": set(),
    }


def _may_import_ours(call: ast.AST) -> bool:
    """Whether this is an import by a call, other than of a library that it spells out."""
    if not isinstance(call, ast.Call) or not _called(call.func).endswith(("import_module", "__import__")):
        return False
    name = call.args[0]
    return not isinstance(name, ast.Constant) or str(name.value).startswith((".", "mesos_actor"))


def test_no_import_is_hidden_from_these_tests() -> None:
    callers = {_name(path) for path in modules(*MAY_IMPORT) if any(map(_may_import_ours, nodes(path)))}

    assert callers == set(_imported_by_name())


def _circle_in(graph: dict[str, set[str]]) -> list[str]:
    """Return the members of one circle, or nothing."""
    try:
        TopologicalSorter({name: others - {name} for name, others in graph.items()}).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []


def test_the_scheduler_core_is_imported_only_as_a_whole() -> None:
    core = "mesos_actor.actors.master_parts.scheduling"
    outside = [path for path in modules(*MAY_IMPORT) if not _name(path).startswith(core)]
    imported = [(_shown(path), name) for path in outside for name, _ in _imports(path)]

    assert any(name == core for _, name in imported)
    # `fit` is the name of a public function, and of the module that defines it.
    assert [(path, name) for path, name in imported if name.startswith(f"{core}.") and name != f"{core}.fit"] == []


def test_no_modules_import_each_other() -> None:
    graph = {_name(path): {imported for imported, _ in _imports(path)} for path in modules(*MAY_IMPORT)}
    for name, imported in _imported_by_name().items():
        graph[name] |= imported

    assert _circle_in(graph) == []


@pytest.mark.parametrize("depth", [3, 4, 5])
def test_no_folders_of_the_actors_import_each_other(depth: int) -> None:
    """A folder counts as one module: first those in actors/, then those within them."""

    def folder_of(module: str) -> str:
        return ".".join(module.split(".")[:depth])

    graph: dict[str, set[str]] = {}
    for path in modules("actors"):
        graph.setdefault(folder_of(_name(path)), set()).update(folder_of(name) for name, _ in _imports(path))

    assert _circle_in(graph) == []


def test_pure_modules_import_nothing_that_touches_the_world() -> None:
    allowed = {
        *PURE_STANDARD_LIBRARY,
        "mesos_actor._version",
        "msgspec",
        "re2",
        "nacl.secret",
        "nacl.public",
        "nacl.exceptions",
    }
    allowed |= {"google.protobuf", "google.protobuf.message"}
    allowed |= {_name(path) for path in _pure_modules()}
    only_in = {
        "features/user_actors/value_types.py": {"datetime", "pathlib", "uuid"},  # for their types
        "features/calls/content.py": {"concurrent.futures"},  # for a type
        "features/calls/kept.py": {"weakref"},  # to learn that the program has dropped a value
        "features/mesos_api/master/prometheus.py": {"prometheus_client"},  # for its formats
    }
    impure = []
    for path in _pure_modules():
        allowed_here = allowed | only_in.get(_shown(path), set())
        for name, line in _imports(path):
            if not allowed_here & {name, name.partition(".")[0]}:
                impure.append(f"{_shown(path)}:{line}: {name}")

    assert _pure_modules()
    assert impure == []


def _called(function: ast.expr) -> str:
    """`name` or `name.attribute`; only the last part of a longer expression."""
    if isinstance(function, ast.Attribute):
        return f"{getattr(function.value, 'id', '')}.{function.attr}"
    return getattr(function, "id", "")


def _is_impure(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute):
        return isinstance(node.value, ast.Name) and node.value.id == "random" and node.attr != "Random"
    return isinstance(node, ast.Call) and _called(node.func) in ("open", "input", "eval", "exec", "random.Random")


def test_pure_modules_use_random_for_its_type_only() -> None:
    found = ((path, node) for path in _pure_modules() for node in nodes(path))

    assert [f"{_shown(path)}: {ast.unparse(node)}" for path, node in found if _is_impure(node)] == []


@pytest.mark.parametrize("path", modules("raft"), ids=_shown)
def test_raft_knows_no_network_and_one_module_of_it_knows_pysyncobj(path: Path) -> None:
    outside = {name.partition(".")[0] for name, _ in _imports(path)}

    assert not outside & {"time", "socket", "threading", "asyncio", "pickle"}
    assert "pysyncobj" not in outside or path.name == "pysyncobj_core.py"


def test_every_source_folder_is_linked_and_told() -> None:
    """A new folder needs a link inside mesos_actor/, and words that say what lives there."""
    packages = {str(path.parent.relative_to(ROOT)) for path in modules(*MAY_IMPORT)}

    assert [folder for folder in MAY_IMPORT if not (ROOT / "mesos_actor" / folder).is_symlink()] == []
    assert [name for name in sorted(packages) if not ast.get_docstring(_opening(name))] == []


def _opening(package: str) -> ast.Module:
    return tree(ROOT / package / "__init__.py")


def test_no_module_is_imported_under_two_names() -> None:
    program = (
        "import sys, mesos_actor.actors.master, mesos_actor.actors.agent\n"
        f"print([n for n in {tuple(MAY_IMPORT)} if n in sys.modules])"
    )

    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, cwd=ROOT, check=True)

    assert result.stdout.strip() == "[]"
