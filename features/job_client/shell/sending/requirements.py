"""Packs Python requirements and lock files for the task's host, where uv installs from them.

Only what depends on the user's machine is handled here: the files that a file includes travel with it, and folders of
wheels get absolute paths. All files form one text, a **bundle**, in which a comment begins each included file.

A project travels in two parts. uv exports its dependencies as a pylock.toml, from which a host builds one environment
for many tasks. The project's **own packages** are in the workdir, and each task installs those for itself.
"""

# Each task with packages imports this, and few need more than a list of names.

import fcntl
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple
lazy import contextlib
lazy import subprocess
lazy import tomllib
lazy from importlib.metadata import distributions

lazy import tomli_w

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.user_text import MAX_FILE_BYTES, read_text
lazy from mesos_actor.features.job_client.shell.sending.mirrors import find_mirror, hide_passwords
lazy from mesos_actor.runtime.toml_text import parse_toml

PYLOCK = "# pylock.toml\n"
"""The first line that marks a text of requirements as a pylock.toml."""
MAX_FILES = 100
"""The most requirements files in one bundle."""
OURS = re.compile(r"(?i)mesos[-_.]+actor(?![\w.-])")
"""The pattern of a requirement that names mesos-actor. Workers get mesos-actor from their agent: whatever has that name
in an index may be somebody else's.
"""
_NEXT_FILE = "\n# mesos-actor: next file\n"
_LOCAL_PATH = re.compile(r"(?P<option>-[rcf]|--requirement|--constraint|--find-links)[\s=]*(?P<path>[^:$]+?)(\s+#.*)?")
_CONDA_FILE = re.compile(r"(.*/)?(pixi\.(toml|lock)|[^/]*\.yml|[^/]*(env|conda)[^/]*\.yaml)")
_SELECTION = re.compile(
    r"--((no-)?extra|(no-|only-)?group|package)=.+|--(all-(extras|groups|packages)|no-(dev|default-groups|emit-workspace))"
)
"""The options of `uv export` that choose among a project's packages."""
_PYTHON = "--python="
_OWN = "--own-package="


class Requirements(NamedTuple):
    """The Python environment that a task's `packages` ask for: requirements, a Python version and own packages."""

    text: str
    """A bundle, or PYLOCK and a pylock.toml."""
    python: str = ""
    """A version, a range of versions or a path, as uv takes them."""
    own_packages: tuple[str, ...] = ()
    """The folders of the project's own packages: relative to the sandbox, or absolute on the task's host."""
    python_range: str = ""
    """The versions that the lock in `text` allows."""

    def to_packages(self, file: str) -> list[str]:
        """Return the `packages` that mean the same on a host where `file` holds the text."""
        python = [_PYTHON + self.python] if self.python else []
        return [file, *python, *(_OWN + folder for folder in self.own_packages)]


def names_file(item: str) -> bool:
    """Whether an item of `packages` is a requirements or lock file. Some packages have names like `jaraco.lock`."""
    if _CONDA_FILE.fullmatch(item):
        return True
    return bool(re.fullmatch(r"(?!-)(.*\.(txt|in)|(.*/)?(uv\.lock|pylock.*\.toml|pyproject\.toml))", item))


def requirements_of(packages: Sequence[str], workdir: Path | None = None) -> Requirements:
    """Read the files that `packages` names. `workdir` is the folder that becomes the sandbox; without one, the folders
    of own packages are absolute. Raises InvalidInput."""
    python = ""
    own_packages = []
    selection = []
    lines = []
    for item in packages:
        option = re.sub(r"^(--[\w-]+)\s+", r"\1=", item)
        if option.startswith(_PYTHON):
            python = option.removeprefix(_PYTHON)
        elif option.startswith(_OWN):
            own_packages.append(option.removeprefix(_OWN))
        elif _SELECTION.fullmatch(option):
            selection.append(option)
        elif _CONDA_FILE.fullmatch(item):
            recipe = "`mesos-actor run --workdir . -- pixi run COMMAND`"
            if not Path(item).name.startswith("pixi."):
                recipe = f"`pixi init --import {item}` and then {recipe}"
            raise InvalidInput(f"packages: uv cannot install {item}; with pixi on the hosts, use {recipe}")
        else:
            lines.append(f"-r {item}" if names_file(item) else item)

    try:
        found = _read_lines(lines, selection)
    except (OSError, ValueError) as error:
        choices = "a list such as ['numpy'], a requirements file, uv.lock, pyproject.toml, pylock.toml or 'same'"
        raise InvalidInput(f"packages: {error}; give {choices}") from None
    except InvalidInput as error:
        raise InvalidInput(f"packages: {error}") from None
    own_packages += [os.path.relpath(folder, workdir.resolve()) if workdir else folder for folder in found.own_packages]
    return found._replace(python=python or found.python, own_packages=tuple(own_packages))


def _read_lines(lines: list[str], selection: list[str]) -> Requirements:
    file = re.fullmatch(r"-r ([^:$]*|.*\.(lock|toml))", lines[0]) if len(lines) == 1 else None
    path = Path(file[1]).absolute() if file else None
    if path and path.name in ("uv.lock", "pyproject.toml"):
        project = _read_pylock(_export_project(path, selection), path)
        return project._replace(python=_pinned_python(path))
    if selection:
        raise ValueError(f"{selection[0]} needs one uv.lock or pyproject.toml, and no other packages")
    if path and path.suffix in (".lock", ".toml"):
        return _read_pylock(read_text(path), path)
    if path and _NEXT_FILE in (text := read_text(path)):  # a bundle, as the one that travels with a job
        return Requirements(text)
    return Requirements(bundle_requirements(["\n".join(_installed()) if line == "same" else line for line in lines]))


def _installed() -> list[str]:
    """Return a pin for each package that this interpreter has from an index."""
    found = {
        distribution.name: distribution
        for distribution in reversed(list(distributions()))
        if distribution.read_text("INSTALLER")
    }
    from_index = (distribution for distribution in found.values() if not distribution.read_text("direct_url.json"))
    return sorted(
        f"{distribution.name}=={distribution.version}"
        for distribution in from_index
        if not OURS.match(distribution.name)
    )


def _export_project(path: Path, selection: list[str]) -> str:
    """Return the pylock.toml of the project that has the file `path`. A project without a lock is resolved now."""

    def export(*options: str, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-P", "-m", "uv", "export", "--format=pylock.toml", *selection, *options]
        return subprocess.run(command, cwd=path.parent, env=env, text=True, capture_output=True, check=False)

    with path.open("rb") as file:
        # Another submission must not take the passing uv.lock for the user's. NFS refuses to lock a file that is read.
        with contextlib.suppress(OSError):
            fcntl.flock(file, fcntl.LOCK_EX)
        done = export("--frozen", "--offline")
        if "Unable to find lockfile" in done.stderr:
            # uv writes a lock at the workspace's root. If that stayed, it would hide later edits of pyproject.toml.
            absent = [folder / "uv.lock" for folder in path.resolve().parents if not (folder / "uv.lock").exists()]
            mirror = find_mirror(read_text(path))
            try:
                done = export(*mirror.options, env=mirror.env)
            finally:
                if written := next(filter(Path.exists, absent), None):
                    written.unlink()
    if done.returncode:
        raise ValueError(f"uv cannot export {path}: {hide_passwords(' '.join(done.stderr.split()))}")
    return done.stdout


def _pinned_python(path: Path) -> str:
    """Return the version in the .python-version of the project or its workspace. Like uv, pass over pyenv's names."""
    for folder in path.resolve().parents:
        pin = folder / ".python-version"
        if pin.exists() and (folder / "pyproject.toml").exists():
            version = re.search(r"(?m)^(c?python|pypy)?[-@<>=~]*\d[^\s/]*", read_text(pin))
            return version[0] if version else ""
        if (folder / "uv.lock").exists():
            break
    return ""


def _read_pylock(text: str, path: Path) -> Requirements:
    """Split the pylock.toml that stands for the file `path` into dependencies and own packages."""
    lock = parse_toml(text)
    if "lock-version" not in lock:
        raise ValueError(f"{path} is no lock file of a known kind")
    others = [package for package in lock.get("packages", ()) if not OURS.match(package.get("name", ""))]
    editable = [package for package in others if package.get("directory", {}).get("editable")]
    own_packages = tuple(str((path.parent / package["directory"]["path"]).resolve()) for package in editable)
    lock["packages"] = [package for package in others if package not in editable]
    for package in lock["packages"]:
        for source in (
            *package.get("wheels", ()),
            *(package.get(kind, {}) for kind in ("sdist", "archive", "directory")),
        ):
            if "path" in source:
                source["path"] = str(path.parent / source["path"])
    return Requirements(
        PYLOCK + tomli_w.dumps(lock), own_packages=own_packages, python_range=lock.get("requires-python", "")
    )


def split_off_pypi(pylock: str) -> tuple[str, str]:
    """Return a pylock.toml without its packages from PyPI, and a requirements file with their versions and hashes. A
    lock has the addresses of its files, so uv would ask no mirror for them."""
    lock = tomllib.loads(pylock)
    public = [package for package in lock["packages"] if package.get("index", "").startswith("https://pypi.org/")]
    lock["packages"] = [package for package in lock["packages"] if package not in public]
    lines = []
    for package in public:
        files = [*package.get("wheels", ()), package.get("sdist", {})]
        hashes = [f"--hash={kind}:{digest}" for file in files for kind, digest in file.get("hashes", {}).items()]
        marker = f"; {package['marker']}" if "marker" in package else ""
        lines.append(f"{package['name']}=={package['version']}{marker} {' '.join(hashes)}")
    return tomli_w.dumps(lock), "\n".join(lines)


def bundle_requirements(lines: list[str]) -> str:
    """Return the bundle of these lines and the files that they name. Raises InvalidInput, ValueError."""
    texts: list[str] = []
    _add_file(texts, "\n".join(lines), Path.cwd())
    return _NEXT_FILE.join(texts)


def unpack_requirements(bundle: str, directory: Path) -> str:
    """Write the bundle's files, and return the name of the file that includes the others. Raises OSError."""
    for number, text in enumerate(bundle.split(_NEXT_FILE)):
        (directory / _file_name(number)).write_text(text, encoding="utf-8")
    return _file_name(0)


def _file_name(number: int) -> str:
    return f"requirements-{number}.txt"


def _add_file(texts: list[str], text: str, directory: Path) -> str:
    """Add a file of `directory` to `texts`, followed by those that it includes. Returns its name in the bundle."""
    number = len(texts)
    texts.append(text)
    if sum(map(len, texts)) > MAX_FILE_BYTES:
        raise ValueError(f"the requirements files together have more than {MAX_FILE_BYTES:,} characters")

    lines = [line.strip() for line in re.sub(r"\\\n(?=\s*--hash)", " ", text).splitlines()]
    texts[number] = "\n".join(_make_portable(texts, line, directory) for line in lines if not OURS.match(line))
    return _file_name(number)


def _make_portable(texts: list[str], line: str, directory: Path) -> str:
    if re.match(r"-e|--editable|\.", line):
        raise ValueError(f"{line!r} names files that do not travel")
    local = _LOCAL_PATH.fullmatch(line)
    if local is None:
        return line

    path = directory / local["path"].strip("\"'")
    if local["option"] in ("-f", "--find-links"):
        return f"--find-links {path.as_uri()}"
    if path.suffix in (".lock", ".toml"):
        raise ValueError(f"{path} cannot be combined with others")
    if len(texts) >= MAX_FILES:
        raise ValueError(f"{path} includes itself, or there are more than {MAX_FILES} files")

    return f"{local['option']} {_add_file(texts, read_text(path), path.parent)}"
