"""Prints the test files that are near the changed files, one a line, for `scripts/test --fast`.

A test is near a module if it lies in the folder that mirrors the module's, or imports the module. The rules of
tests/structure are near everything.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
MAX_IMPORTERS = 20
"""A module that more test files import is tested only by its own folder, because the run would no longer be quick."""


def changed_files() -> list[str]:
    """Return the files that differ from the last commit, or else those of that commit; none outside a git checkout."""

    def git(*arguments: str) -> list[str]:
        return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True).stdout.splitlines()

    edited = git("diff", "--name-only", "HEAD") + git("ls-files", "--others", "--exclude-standard")
    return edited or git("diff", "--name-only", "HEAD~1")


def nearby_tests(changed: Iterable[str], root: Path = ROOT) -> list[str]:
    """Return the test files near these files. All paths are relative to `root`."""
    texts = {path.relative_to(root): path.read_text() for path in (root / "tests").rglob("test_*.py")}
    folders = {path.parent for path in texts}
    found = {path for path in texts if path.parent == Path("tests/structure")}
    for path in (Path(name) for name in changed if name.endswith(".py")):
        if path in texts:
            found.add(path)
            continue
        is_helper = path.parts[0] == "tests"
        mirrors = (path if is_helper else "tests" / path).parents
        folder = next((one for one in mirrors if one in folders), None)
        found.update(test for test in texts if test.parent == folder)
        package = ".".join(path.parent.parts if is_helper else ("mesos_actor", *path.parent.parts))
        imports = re.compile(rf"from {package}(\.{path.stem} import| import .*\b{path.stem}\b)")
        importers = [test for test, text in texts.items() if imports.search(text)]
        found.update(importers if len(importers) <= MAX_IMPORTERS else ())
    return sorted(map(str, found))


if __name__ == "__main__":
    print(*nearby_tests(changed_files()), sep="\n")
