"""The reference pages are what the code says."""

import ast
import inspect
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from types import ModuleType

import pytest

from docs.autodoc_lists import NAME_LIST, names_in
from tests.python_api import PACKAGES, SECTION, entry, undescribed

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_reference_pages_are_up_to_date() -> None:
    result = subprocess.run(
        [sys.executable, "scripts/generate/reference", "--check"], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert result.returncode == 0
    assert result.stderr == ""


def test_every_path_in_the_guide_for_contributors_exists() -> None:
    pages = [ROOT / f"docs/internals/{name}.md" for name in ("recipes", "testing", "formats", "releasing")]
    text = "".join(page.read_text() for page in (ROOT / "CONTRIBUTING.md", *pages))
    missing = {path for path in re.findall(r"`(\w+/[\w/.]*)`", text) if not (ROOT / path).exists()}

    assert missing == {"isolation/malloc.py"}  # the reader creates it


@pytest.mark.slow
@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.__name__)
def test_every_public_name_and_method_is_listed_once_and_has_a_text(package: ModuleType) -> None:
    lists = NAME_LIST.finditer((ROOT / "docs/reference/python-api.md").read_text())
    listed = [name for found in lists if found["package"] == package.__name__ for name in names_in(found)]
    assert sorted(listed) == sorted(package.__all__), "list it in docs/reference/python-api.md"

    entries = [entry(package, name) for name in listed]

    assert [one.name for found in entries for one in (found, *found.members) if not one.text] == []


@pytest.mark.slow
@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.__name__)
def test_every_field_and_parameter_is_described_and_every_function_has_an_example(package: ModuleType) -> None:
    missing = []
    for name in package.__all__:
        value = getattr(package, name)
        public = entry(package, name)
        missing += [f"{name}.{field.name}" for field in public.fields if not field.text]
        if inspect.isfunction(value) and "Example:" not in public.text:
            missing.append(f"an example of {name}")

        for part in (public, *public.members):
            missing += [f"{part.name}({parameter})" for parameter in undescribed(part)]
            for title, body in SECTION.findall(part.text):
                if title == "Example":
                    ast.parse(textwrap.dedent(body), part.name)

    assert missing == []


def test_every_finding_is_listed() -> None:
    listed = re.findall(r"\]\((\S+\.sh)\)", (ROOT / "findings" / "README.md").read_text())

    assert sorted(listed) == sorted(path.name for path in (ROOT / "findings").glob("*.sh"))
