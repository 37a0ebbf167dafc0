"""Brings requirements files to the host where uv reads them.

Only what depends on the user's machine is handled here: the files that a file includes travel with it, and folders of
wheels get absolute paths. All files form one text, a **bundle**, in which a comment begins each included file.
"""

from __future__ import annotations

import codecs
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ....protocol.errors import InvalidInput

PYLOCK = "# pylock.toml\n"
MAX_FILES = 100
OURS = re.compile(r"(?i)mesos[-_.]+actor(?![\w.-])")
"""Workers get mesos-actor from their agent: whatever has that name in an index may be somebody else's."""
_NEXT_FILE = "\n# mesos-actor: next file\n"
_LOCAL_PATH = re.compile(r"(?P<option>-[rcf]|--requirement|--constraint|--find-links)[\s=]*(?P<path>[^:$]+?)(\s+#.*)?")


def names_file(item: str) -> bool:
    """Whether an item of `packages` is a requirements or lock file. Some packages have names like `jaraco.lock`."""
    return bool(re.fullmatch(r"(?!-)(.*\.(txt|in)|(.*/)?(uv\.lock|pylock.*\.toml|pyproject\.toml))", item))


def requirements_of(packages: Sequence[str]) -> str:
    """Return a bundle of requirements files, or PYLOCK and a pylock.toml. Raises InvalidInput."""
    items = [f"-r {item}" if names_file(item) else item for item in packages]
    try:
        if len(items) == 1 and (lock := re.fullmatch(r"-r (.*\.(lock|toml))", items[0])):
            return PYLOCK + _pylock(Path(lock[1]).absolute())
        if len(items) == 1 and (file := re.fullmatch(r"-r ([^:$]*)", items[0])) and is_bundle(Path(file[1])):
            return Path(file[1]).read_text(encoding="utf-8")
        return bundle_requirements(["\n".join(_installed()) if item == "same" else item for item in items])
    except (OSError, ValueError) as error:
        choices = "a list such as ['numpy'], a requirements file, uv.lock, pylock.toml or 'same'"
        raise InvalidInput(f"packages: {error}; give {choices}") from None


def _installed() -> list[str]:
    """Return a pin for each package that this interpreter has from an index."""
    from importlib.metadata import distributions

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


def _pylock(path: Path) -> str:
    """Return a lock file as a pylock.toml, without the project itself, whose modules travel as code."""
    import tomllib

    import tomli_w

    text = path.read_text()
    if path.name == "uv.lock":
        export = [sys.executable, "-P", "-m", "uv", "export", "--frozen", "--offline", "--format=pylock.toml"]
        done = subprocess.run(export, cwd=path.parent, text=True, capture_output=True, check=False)
        if done.returncode:
            raise InvalidInput(f"packages: uv cannot export {path}: {' '.join(done.stderr.split())}")
        text = done.stdout
    lock = tomllib.loads(text)
    if "lock-version" not in lock:
        raise ValueError(f"{path} is no lock file of a known kind")
    others = (package for package in lock.get("packages", ()) if not OURS.match(package.get("name", "")))
    lock["packages"] = [package for package in others if not package.get("directory", {}).get("editable")]
    for package in lock["packages"]:
        for source in (
            *package.get("wheels", ()),
            *(package.get(kind, {}) for kind in ("sdist", "archive", "directory")),
        ):
            if "path" in source:
                source["path"] = str(path.parent / source["path"])
    return tomli_w.dumps(lock)


def bundle_requirements(lines: list[str]) -> str:
    """Return the bundle of these lines and the files that they name. Raises OSError, ValueError."""
    texts: list[str] = []
    _add_file(texts, "\n".join(lines), Path.cwd())
    return _NEXT_FILE.join(texts)


def is_bundle(path: Path) -> bool:
    """Whether the file holds a bundle of several files, as the one that travels with a job does. Raises OSError."""
    return _NEXT_FILE.encode() in path.read_bytes()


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
    texts.append("")
    lines = [line.strip() for line in re.sub(r"\\\r?\n(?=\s*--hash)", " ", text).splitlines()]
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

    data = path.read_bytes()
    encoding = "utf-16" if data.startswith(codecs.BOM_UTF16_LE) else "utf-8-sig"  # PowerShell writes both
    return f"{local['option']} {_add_file(texts, data.decode(encoding), path.parent)}"
