"""The files of the web page, which are part of the installed package."""

from pathlib import Path

STATIC = Path(__file__).with_name("static")
"""The directory of the web page's files."""


def page_files() -> dict[str, bytes]:
    """Return the content of each file by its path below `static`. Requests are looked up here, never on the disk."""
    return {path.relative_to(STATIC).as_posix(): path.read_bytes() for path in STATIC.rglob("*") if path.is_file()}
