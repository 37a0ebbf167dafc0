"""Collects the modules that the submitter's script imports from its own directory, to send them with its calls."""

from __future__ import annotations

import ast
import hashlib
import io
import sys
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

from ....protocol.errors import InvalidInput
from .content import Content

MAX_MODULES_BYTES = 16 << 20
"""Limit on the total source size. Larger projects should be installed on the agents."""
MAX_LOOKED_AT = 200
"""Maximum source files scanned for imports. For larger programs, the modules already imported are sent."""
OURS = "mesos_actor"
"""The workers have this package."""
_INSTALLED = ("site-packages", "dist-packages")


class OwnModules:
    """The modules from the running program's own directory: those already imported, and those that its source may
    import later, including inside functions.

    The directory is that of the script, or, with `python -m` and at a prompt, the one where the program was started.
    """

    def __init__(self) -> None:
        self._main = sys.modules["__main__"]
        script = getattr(self._main, "__file__", None)
        by_path = script is not None and getattr(self._main, "__spec__", None) is None
        self._root = (Path(str(script)).parent if by_path else Path.cwd()).resolve()
        self._lock = threading.Lock()
        self._known_modules = 0
        self._files: dict[Path, tuple[int, int]] = {}
        self._foreseen = _imports_of(Path(script), self._root) if script is not None else set()
        self._archive = (Content(), "")

    def archive(self) -> tuple[Content, str]:
        """Return a zip file of the current sources and a name that identifies it; empty if there are no modules. Raises
        InvalidInput above the size limit, or OSError."""
        with self._lock:
            if len(sys.modules) != self._known_modules or self._files != _states(self._files):
                self._known_modules = len(sys.modules)
                files = _states(self._foreseen | set(self._imported()))
                if files != self._files:
                    self._archive = self._packed(files)
                    self._files = files
            return self._archive

    def archive_for(self, module: ModuleType | None) -> tuple[Content, str]:
        """Like `archive`, but only with `module`, its packages and what they import, directly or indirectly."""
        file = getattr(module, "__file__", None)
        if module is None or file is None:
            return Content(), ""
        own = set(_files_of(tuple(module.__name__.split(".")), self._root))
        return self._packed(_states(own.union(*(_imports_of(path, self._root) for path in {Path(file), *own}))))

    def _imported(self) -> Iterator[Path]:
        for name, module in list(sys.modules.items()):
            file = getattr(module, "__file__", None)
            if module is not self._main and name.partition(".")[0] != OURS and isinstance(file, str):
                path = Path(file)
                if self._is_own(path):
                    yield path

    def _is_own(self, path: Path) -> bool:
        return path.suffix == ".py" and path.is_relative_to(self._root) and not set(_INSTALLED) & set(path.parts)

    def _packed(self, files: dict[Path, tuple[int, int]]) -> tuple[Content, str]:
        size = sum(size for _, size in files.values())
        if size > MAX_MODULES_BYTES:
            raise InvalidInput(
                f"the modules beside the script have {size} bytes, at most {MAX_MODULES_BYTES} travel with a call; "
                "install them on the agents"
            )
        if not files:
            return Content(), ""
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            for path in sorted(files):
                entry = zipfile.ZipInfo(str(path.relative_to(self._root)))  # no timestamp, to be reproducible
                archive.writestr(entry, path.read_bytes(), zipfile.ZIP_DEFLATED)
        data = buffer.getvalue()
        return Content([data]), hashlib.sha256(data).hexdigest()[:32]


def _imports_of(script: Path, root: Path) -> set[Path]:
    """Return the files under `root` that the script imports, directly or indirectly. (The standard library's
    `modulefinder` fails where a directory has no `__init__.py`.)"""
    found: dict[Path, None] = {script: None}
    for path in (waiting := list(found)):
        try:
            tree = ast.parse(path.read_bytes())
        except (OSError, SyntaxError, ValueError):
            continue  # not Python source, for example a frozen program
        package = path.parent.relative_to(root).parts if path.is_relative_to(root) else ()
        for name in _imported_names(tree, package):
            for file in _files_of(name, root):
                if file not in found and len(found) < MAX_LOOKED_AT:
                    found[file] = None
                    waiting.append(file)
    return set(found) - {script}


def _imported_names(tree: ast.Module, package: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (tuple(alias.name.split(".")) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else ()
            base += tuple(node.module.split(".")) if node.module else ()
            yield from ((*base, alias.name) for alias in node.names)


def _files_of(name: tuple[str, ...], root: Path) -> Iterator[Path]:
    """Yield the files of a module and its parent packages. The last part of `name` may be a module attribute."""
    if name[:1] == (OURS,):
        return
    for length in range(1, len(name) + 1):
        place = root.joinpath(*name[:length])
        yield from (path for path in (place / "__init__.py", place.with_suffix(".py")) if path.is_file())


def _states(files: set[Path] | dict[Path, tuple[int, int]]) -> dict[Path, tuple[int, int]]:
    """Return the modification time and size of each file that still exists."""
    states = {}
    for path in files:
        try:
            state = path.stat()
        except OSError:
            continue
        states[path] = (state.st_mtime_ns, state.st_size)
    return states
