"""Brings requirements files to the host where uv reads them.

Only what depends on the user's machine is handled here: the files that a file includes travel with it, and folders of
wheels get absolute paths. All files form one text, a **bundle**, in which a comment begins each included file.
"""

from __future__ import annotations

import codecs
import re
from pathlib import Path

MAX_FILES = 100
OURS = re.compile(r"(?i)mesos[-_.]+actor(?![\w.-])")
"""Workers get mesos-actor from their agent: whatever has that name in an index may be somebody else's."""
_NEXT_FILE = "\n# mesos-actor: next file\n"
_LOCAL_PATH = re.compile(r"(?P<option>-[rcf]|--requirement|--constraint|--find-links)[\s=]*(?P<path>[^:$]+?)(\s+#.*)?")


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
