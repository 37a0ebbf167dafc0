"""What tests share lies in modules of its own, and benchmarks/ has only benchmarks."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests.structure.sources import ROOT, modules, nodes


def imported_files(path: Path) -> Iterator[Path]:
    """Yield the checkout's modules that this one imports."""
    for node in nodes(path):
        base = ROOT
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            package = node.module or ""
            names = [package, *(f"{package}.{alias.name}" for alias in node.names)]
            if node.level:
                base = path.parents[node.level - 1]
        else:
            continue

        for name in names:
            file = base.joinpath(*name.split(".")).with_suffix(".py")
            if file.exists():
                yield file


def test_nothing_imports_a_test_module() -> None:
    found = [
        f"{path.relative_to(ROOT)} imports {imported.name}"
        for path in modules("tests")
        if re.search(r"(?<!def )\btest_", path.read_text())  # parsing all files takes seconds
        for imported in imported_files(path)
        if imported.name.startswith("test_")
    ]
    assert not found, "move what they share to a module whose name does not begin with test_"


def test_benchmarks_import_nothing_from_the_tests() -> None:
    found = [
        f"{path.relative_to(ROOT)} imports {imported.name}"
        for path in modules("benchmarks")
        for imported in imported_files(path)
        if imported.is_relative_to(ROOT / "tests")
    ]
    assert not found


def test_every_benchmark_is_named_by_a_page_or_serves_one_that_is() -> None:
    pages = "".join(page.read_text() for page in (ROOT / "benchmarks/README.md", *ROOT.glob("docs/**/*.md")))
    unused = {path for path in modules("benchmarks") if path.stem != "__init__"}
    used = {path for path in unused if re.search(rf"[`. ]{path.parent.name}\.{path.stem}[` ]", pages)}

    while used:
        path = used.pop()
        unused.remove(path)
        started = [path.with_name(name) for name in re.findall(r'"(\w+\.py)"', path.read_text())]
        used |= unused & {*imported_files(path), *started}

    assert not unused
