"""Collects the modules of the program that are not installed, to send them with its calls and actors."""

import ast
import csv
import io
import os
import stat
import sys
import threading
import warnings
import zipfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, lru_cache
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from mesos_actor.features.workers.environment import digest_of
from mesos_actor.features.workers.own_code import INSTALLED, OURS, is_in_environment, is_users
from mesos_actor.features.workers.shell.lazy_imports import declarations_among
from mesos_actor.protocol.errors import InvalidInput
lazy from mesos_actor.features.results.shell.listing import Listing

MAX_MODULES_BYTES = 16 << 20
"""Limit on the total source size. Larger projects should be installed on the agents."""
MAX_LOOKED_AT = 200
"""Maximum source files scanned for imports. For larger programs, the modules already imported are sent."""
_REAL_STANDARD = f"{Path(os.__file__).resolve().parent}{os.sep}"
"""The standard library's folder without links."""
MAX_DECLARED = 2_000
"""Limit on the source files that are found behind lazy imports. No import at home makes up for those left out."""
MAX_DATA_BYTES = 4 << 20
"""Limit on the data files of one package."""
MAX_PACKAGE_ENTRIES = 20_000
"""Limit on the files and folders of one package."""
MAX_UNUSED_BYTES = 1 << 20
"""A package with at most this much source is sent whole, since its functions may import the rest."""
_FIRST_READ: dict[Path, _ReadFile] = {}
"""Each file that was sent, with its module's spec, which `importlib.reload` replaces. Shared by all executors."""
_PARSING = threading.Lock()
"""The lock around parsing, which changes the filters of warnings for the whole process."""


class _ReadFile(NamedTuple):
    spec: object
    content: bytes
    mode: int


class OwnModules:
    """The program's modules that are not installed, with their packages' data files: those already imported, and
    those that its source or its lazy imports may import later. A file is read once, and again only if its module is
    reloaded."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known_modules = (0, 0)
        self._specs: Mapping[Path, tuple[ModuleType, object]] = {}
        self._sources: dict[str, Path] = {}
        self._foreseen = _sources_behind_script(sys.modules["__main__"])
        self._archive = (b"", "")

    def archive(self) -> tuple[bytes, str]:
        """Return a zip file of the modules and a name that identifies it; empty if there are no modules. Raises
        InvalidInput above the size limit, or OSError."""
        with self._lock:
            count = len(sys.modules), len(sys.lazy_modules)
            reloaded = any(module.__spec__ is not spec for module, spec in self._specs.values())
            if reloaded or count != self._known_modules:
                imported = list(_imported())
                self._foreseen |= declared_sources()
                sources = self._foreseen | {name: path for name, path, _ in imported}
                specs = {path: (module, module.__spec__) for _, path, module in imported}
                if reloaded or sources != self._sources or specs != self._specs:
                    unused = _below_packages(sources, are_modules=True, limit_bytes=MAX_UNUSED_BYTES)
                    self._archive = self._packed(unused | _with_data(sources, MAX_DATA_BYTES), specs)
                self._known_modules = count
                self._sources = sources
                self._specs = specs
            return self._archive

    def _packed(self, sources: dict[str, Path], specs: Mapping[Path, tuple[object, object]]) -> tuple[bytes, str]:
        files = {
            name: _first_read(path, specs[path][1] if path in specs else None)
            for name, path in sources.items()
            if path in _FIRST_READ or path.exists()
        }
        size = sum(len(file.content) for file in files.values())
        if size > MAX_MODULES_BYTES:
            raise InvalidInput(
                f"the program's own modules have {size} bytes, at most {MAX_MODULES_BYTES} are sent; "
                "install them on the agents"
            )
        if not files:
            return b"", ""
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            for name, file in sorted(files.items()):
                # Without a time, because the archive's digest is the version of the code.
                entry = zipfile.ZipInfo(f"{name}/" if stat.S_ISDIR(file.mode) else name)
                if file.mode & stat.S_IXUSR:  # the modes of other files follow the user's umask
                    entry.external_attr = file.mode << 16
                archive.writestr(entry, file.content, zipfile.ZIP_DEFLATED)
        data = buffer.getvalue()
        return data, digest_of(data)


def parse(source: bytes | str) -> ast.Module:
    """Return a module's tree, without repeating the warnings of its compilation. Raises SyntaxError, ValueError."""
    with _PARSING, warnings.catch_warnings(action="ignore"):
        return ast.parse(source)


def _imported() -> Iterator[tuple[str, Path, ModuleType]]:
    """Yield each of the program's imported modules with its name in the archive and its file."""
    main = sys.modules["__main__"]
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__file__", None)
        if module is not main and isinstance(file, str) and _is_own(file, name):
            path = Path(file).absolute()
            entry = name.replace(".", "/") + ("/__init__.py" if path.stem == "__init__" else ".py")
            # An editable install can give a directory any name. What fits neither way is an alias, or not source.
            is_mapped = path.suffix == ".py" and getattr(module.__spec__, "name", None) == name
            if is_mapped or path.as_posix().endswith(f"/{entry}"):
                yield entry, path, module


def _sources_behind_script(main: ModuleType) -> dict[str, Path]:
    """Return the program's own files that its script imports anywhere, by their names in the archive."""
    if getattr(main, "__file__", None) is None:
        return {}
    script = Path(str(main.__file__))
    is_by_path = getattr(main, "__spec__", None) is None
    roots = _own_roots(script.parent if is_by_path else Path.cwd())

    package = tuple(filter(None, (getattr(main, "__package__", None) or "").split(".")))
    found = _reachable(_imports_in(script, package), lambda top: [root / top for root in roots], MAX_LOOKED_AT)
    return {entry: path for entry, path in found.items() if path != script}


def declared_sources() -> dict[str, Path]:
    """Return the program's own files that its unresolved lazy imports may load, by their names in the archive."""
    modules = [sys.modules["__main__"], *(module for _, _, module in _imported())]
    values = [value for module in modules for value in list(vars(module).values())]
    names = {declaration.imported for declaration in declarations_among(values)}

    # The global of `lazy import a.b` does not show all submodules; see `submodules_for`.
    packages = names | {value.__name__ for value in values if type(value) is ModuleType}
    prefixes = tuple({f"{name.partition('.')[0]}." for name in packages})
    names.update(name for name in list(sys.lazy_modules) if name.startswith(prefixes))
    if not names:
        return {}

    roots = _own_roots()
    places = cache(lambda top: [*_hooked_places(top), *(root / top for root in roots)])
    return _reachable((tuple(name.split(".")) for name in sorted(names)), places, MAX_DECLARED)


def _own_roots(*first: Path) -> list[Path]:
    """Return the folders that may hold the program's top-level modules."""
    roots = [Path(entry).resolve() for entry in (*map(str, first), *sys.path)]
    roots += [path.parents[entry.count("/")] for entry, path, _ in _imported() if path.match(entry)]
    return [root for root in dict.fromkeys(roots) if _is_own(f"{root}{os.sep}")]


def _hooked_places(top: str) -> list[Path]:
    """Return where an import hook, such as that of an editable install, finds a module that is not on `sys.path`."""
    if PathFinder.find_spec(top) is not None:
        return []
    spec = getattr(sys.modules[top], "__spec__", None) if top in sys.modules else find_spec(top)
    if spec is None or not spec.has_location:
        return []
    file = Path(str(spec.origin))
    return [file.parent if file.stem == "__init__" else file.with_suffix("")]


def _reachable(names: Iterable[tuple[str, ...]], places: Callable[[str], list[Path]], limit: int) -> dict[str, Path]:
    """Return the program's own files that these imports load, directly or indirectly. `places` says where a top-level
    module may lie. (The standard library's `modulefinder` fails where a directory has no `__init__.py`.)"""
    found: dict[str, Path] = {}
    waiting = list(names)
    seen = set()
    for name in waiting:  # the list grows
        if name in seen or name[0] == OURS:
            continue
        seen.add(name)
        for entry, file in (item for place in places(name[0]) for item in _files_of(name, place)):
            if entry not in found and len(found) < limit and _is_own(str(file)):
                found[entry] = file
                waiting += _imports_in(file, tuple(entry.split("/")[:-1]))
    return found


def _imports_in(file: Path, package: tuple[str, ...]) -> tuple[tuple[str, ...], ...]:
    try:
        return _imports_in_source(file.read_bytes(), package)
    except OSError, SyntaxError, ValueError:
        return ()  # not Python source, for example a frozen program


@lru_cache(MAX_DECLARED)
def _imports_in_source(source: bytes, package: tuple[str, ...]) -> tuple[tuple[str, ...], ...]:
    return tuple(_imported_names(parse(source), package))


def _imported_names(tree: ast.Module, package: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (tuple(alias.name.split(".")) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else ()
            base += tuple(node.module.split(".")) if node.module else ()
            yield from ((*base, alias.name) for alias in node.names)
        elif isinstance(node, ast.Call) and _called_name(node) in ("import_module", "__import__"):
            # Of a computed name, such as `"plugins." + name`, the package is known, and a small one is sent whole.
            texts = (part.value for part in ast.walk(node) if isinstance(part, ast.Constant))
            names = (tuple(filter(str.isidentifier, text.split("."))) for text in texts if isinstance(text, str))
            yield from filter(None, names)


def _called_name(call: ast.Call) -> str:
    return str(getattr(call.func, "attr", None) or getattr(call.func, "id", ""))


def _files_of(name: tuple[str, ...], top: Path) -> Iterator[tuple[str, Path]]:
    """Yield the files of a module and its parent packages, each with its name in the archive. `top` is the place of the
    outermost one, and the last part of `name` may be a module attribute."""
    for length in range(1, len(name) + 1):
        stem = "/".join(name[:length])
        place = top.joinpath(*name[1:length])
        files = {f"{stem}/__init__.py": place / "__init__.py", f"{stem}.py": place.with_suffix(".py")}
        yield from ((entry, path) for entry, path in files.items() if path.is_file())


def _is_own(file: str, module: str = "") -> bool:
    return is_users(module, file, lambda file: file.startswith(_REAL_STANDARD) or is_installed(file))


def is_own_module(module: object) -> bool:
    """Whether a module is the user's own, and has a file."""
    return is_own_code(getattr(module, "__dict__", {}))


def is_own_code(globals_: Mapping[str, object]) -> bool:
    """Like `is_own_module`, for a module's globals."""
    file = globals_.get("__file__")
    spec: Any = globals_.get("__spec__")
    name = spec.name if getattr(spec, "origin", None) == file is not None else str(globals_.get("__name__"))
    return isinstance(file, str) and _is_own(file, name)


def is_installed(file: str) -> bool:
    """Whether an installer has put the file in its place: in an environment, or as with `pip install --target`."""
    return is_in_environment(file) or any(file in _recorded_files(entry) for entry in sys.path)


def target_records() -> list[Path]:
    """Return one RECORD file for each folder on `sys.path` that has installed packages but is no environment's."""
    folders = [Path(entry).absolute() for entry in sys.path if _is_own(f"{entry}{os.sep}")]
    return [record for folder in dict.fromkeys(folders) for record in _records(folder)[:1]]


def _records(directory: Path) -> list[Path]:
    if not os.access(directory, os.R_OK | os.X_OK):
        return []
    return sorted(record for record in directory.glob("*.dist-info/RECORD") if os.access(record, os.R_OK))


@cache
def _recorded_files(entry: str) -> frozenset[str]:
    """Return the modules that were installed into an entry of `sys.path`. An editable install records none."""
    directory = Path(entry).absolute()
    spellings = {directory, directory.resolve()}
    files = set[str]()
    for record in () if directory.name in INSTALLED else _records(directory):
        rows = csv.reader(record.read_text(errors="replace").splitlines())
        modules = [row[0] for row in rows if row and row[0].endswith(".py")]
        files.update(str(folder / module) for folder in spellings for module in modules)
    return frozenset(files)


def _first_read(path: Path, spec: object) -> _ReadFile:
    if path not in _FIRST_READ or (spec is not None and spec is not _FIRST_READ[path].spec):
        mode = path.stat().st_mode
        _FIRST_READ[path] = _ReadFile(spec, b"" if stat.S_ISDIR(mode) else path.read_bytes(), mode)
    return _FIRST_READ[path]


def _packages(sources: dict[str, Path]) -> dict[Path, Path]:
    """Map the outermost regular packages, and the namespace packages that hold modules, to their directories."""
    regular = {Path(name).parent for name, path in sources.items() if path.name == "__init__.py"}
    holders = {Path(name).parent: path.parent for name, path in sources.items() if "/" in name}
    return {package: directory for package, directory in holders.items() if regular.isdisjoint(package.parents)}


def _below_packages(sources: dict[str, Path], are_modules: bool, limit_bytes: int) -> dict[str, Path]:
    return {
        (package / path.relative_to(directory)).as_posix(): path
        for package, directory in _packages(sources).items()
        for path in _package_files(directory, are_modules, limit_bytes)
    }


def _with_data(sources: dict[str, Path], limit_bytes: int) -> dict[str, Path]:
    return sources | _below_packages(sources, are_modules=False, limit_bytes=limit_bytes)


@cache
def _package_files(package: Path, are_modules: bool, limit_bytes: int) -> list[Path]:
    """List a package's modules or data once, so that files that the program writes there later make no new archive."""
    files, has_all = _list_package(package, are_modules, limit_bytes, follows_folders=True)
    if not has_all:  # a link may lead to a data set, which must not keep the package's own files at home
        files, has_all = _list_package(package, are_modules, limit_bytes, follows_folders=False)
    if not has_all and not are_modules:
        text = f"they have more than {limit_bytes} bytes, or are more than {MAX_PACKAGE_ENTRIES:,}"
        _warn(f"the data files in {package} are not sent: {text}; move the large files out of the package")
    return files


def _list_package(package: Path, are_modules: bool, limit_bytes: int, follows_folders: bool) -> tuple[list[Path], bool]:
    """Return the files and folders and True, or none and False if they exceed a limit. Names what it leaves out."""
    links = []

    def skips(child: os.DirEntry[str]) -> bool:
        if child.name[0] == "." or child.name in ("__pycache__", *INSTALLED) or not os.access(child, os.R_OK):
            return True
        if not child.is_dir():
            return child.name.endswith(".py") != are_modules
        if child.is_symlink() and not follows_folders:
            links.append(os.path.relpath(child, package.resolve()))
            return True
        return False

    try:
        listing = Listing(str(package), str(package), MAX_PACKAGE_ENTRIES, skips=skips, keeps_links=False)
    except InvalidInput:
        if follows_folders:
            return [], False  # links form a loop
        raise

    size_bytes = sum(entry.found.st_size for entry in listing.entries if stat.S_ISREG(entry.found.st_mode))
    if size_bytes > limit_bytes or len(listing.entries) > MAX_PACKAGE_ENTRIES:
        return [], False

    for omission, names in listing.left_out.items():
        _warn(f"files in {package} are not sent, {omission.value}: {', '.join(sorted(names))}")
    if links and not are_modules:
        _warn(f"links in {package} are not sent, because they lead to too much: {', '.join(sorted(links))}")
    return [package / entry.name for entry in listing.entries], True


def _warn(text: str) -> None:
    warnings.warn(text, stacklevel=1)
