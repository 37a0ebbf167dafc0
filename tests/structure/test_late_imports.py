"""Late imports: they are written in one way, and the launcher has none. The linter refuses the other ways."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from tests.structure.sources import PRODUCT, ROOT, modules, nodes, tree

BEFORE_CONFINEMENT = {
    # The hooks of a GPU's driver are programs of the host, and run before the child changes its root.
    "isolation/confinement/hooks.py": {"json", "subprocess"},
    # Whenever this module needs ctypes, its eager import of syscalls.py has loaded that.
    "runtime/system/portable_calls.py": {"ctypes", "signal"},
}
"""The lazy imports that the launcher may resolve, in modules that it shares with smaller processes."""


def lazy_names_in_use(path: Path) -> set[str]:
    """Return the lazily imported names that the file uses outside of annotations and aliases."""
    imports = [node for node in tree(path).body if getattr(node, "is_lazy", 0)]
    lazy = {alias.asname or alias.name.partition(".")[0] for node in imports for alias in node.names}
    annotations = [getattr(node, field, None) for node in nodes(path) for field in ("annotation", "returns")]
    annotations += [node for node in nodes(path) if isinstance(node, ast.TypeAlias)]
    unevaluated = {inner for node in annotations if node for inner in ast.walk(node)}
    return lazy & {node.id for node in nodes(path) if isinstance(node, ast.Name) and node not in unevaluated}


def loaded_by(module: str) -> list[Path]:
    program = (
        f"import sys, mesos_actor.isolation.{module}\n"
        "for name, module in list(sys.modules.items()):\n"
        "    if name.startswith('mesos_actor.'): print(module.__file__)"
    )
    files = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).splitlines()
    return [Path(file).resolve() for file in files]


@pytest.mark.parametrize("module", ["launcher.launcher", "host_paths.helper_main"])
def test_a_process_that_drops_its_rights_enters_no_context_on_a_stack(module: str) -> None:
    """That method imports `inspect`, and the task's user may be unable to read a Python in root's home."""
    users = [path.name for path in loaded_by(module) if ".enter_context(" in path.read_text()]

    assert users == []


def test_the_launcher_imports_nothing_late_because_a_confined_child_cannot() -> None:
    loaded = loaded_by("launcher.launcher")

    late = {str(path.relative_to(ROOT)): names for path in loaded if (names := lazy_names_in_use(path))}

    assert ROOT / "isolation/confinement/entry.py" in loaded
    assert late == BEFORE_CONFINEMENT


def test_no_module_lists_its_lazy_imports() -> None:
    listing = [
        path
        for path in modules(*PRODUCT)
        if any(isinstance(node, ast.Name) and node.id == "__lazy_modules__" for node in nodes(path))
    ]

    assert listing == []
