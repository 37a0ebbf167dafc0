"""Prints the test files that are near the changed files, one a line, for `scripts/test --fast`.

A test is near a module if it lies in the folder that mirrors the module's, or imports the module. The rules of
tests/structure are near everything. With `--guards`, it prints instead the tests that guard the formats, if a format
may have changed. `scripts/test --fast` runs even the slow ones among those.
"""

import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
MAX_IMPORTERS = 20
"""A module that more test files import is tested only by its own folder, because the run would no longer be quick."""
FORMAT_FOLDERS = ("protocol/", "features/jobs/specs/", "isolation/launcher/program.py")
"""Where messages, stored records and the keys of job files are declared."""
FORMAT_GUARDS = (
    "tests/features/jobs/specs/test_options.py",
    "tests/isolation/launcher/test_every_path.py",
    "tests/release/test_compatibility.py",
    "tests/simulation/drawing/test_keys.py",
    "tests/structure/test_reference.py",
)
"""The tests that fail until a new field or key is declared, drawn, documented and passed on."""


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


def guard_tests(changed: Iterable[str]) -> list[str]:
    """Return `FORMAT_GUARDS` if one of these files declares a format, and otherwise nothing."""
    return list(FORMAT_GUARDS) if any(name.startswith(FORMAT_FOLDERS) for name in changed) else []


if __name__ == "__main__":
    find_tests = guard_tests if sys.argv[1:] == ["--guards"] else nearby_tests
    for test in find_tests(changed_files()):
        print(test)
