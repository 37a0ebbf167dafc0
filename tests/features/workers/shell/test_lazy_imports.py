"""A lazy import is unpickled as the same lazy import. Python does not document what one holds, so each form is here."""

import io
import pickle
import sys
from collections.abc import Iterator
from pathlib import Path
from types import LazyImportType
from typing import Any

import pytest

from mesos_actor.features.workers.shell.code_pickler import CodePickler, ResultPickler


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, Any]]:
    """The globals of a module in `shelf.box`. In that package, `twin` is both a variable and a module."""
    files = {"__init__.py": "shelf = 'namesake'", "box/__init__.py": "twin = 'variable'", "box/twin.py": ""}
    for name, text in files.items():
        (tmp_path / "shelf" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "shelf" / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield {"__name__": "shelf.box.user", "__package__": "shelf.box"}
    for name in ("shelf", "shelf.box", "shelf.box.twin"):
        sys.modules.pop(name, None)


def copy_of(value: Any, pickler: Any) -> Any:
    file = io.BytesIO()
    pickler(file, protocol=5).dump(value)
    return pickle.loads(file.getvalue())


@pytest.mark.parametrize("pickler", [CodePickler, ResultPickler])
@pytest.mark.parametrize(
    ("statement", "name", "expected"),
    [
        ("import shelf", "shelf", "shelf"),
        ("import shelf as other", "other", "shelf"),
        ("import shelf.box", "shelf", "shelf"),
        ("import shelf.box as other", "other", "shelf.box"),
        ("import shelf.box.twin as other", "other", "shelf.box.twin"),
        ("from shelf import shelf", "shelf", "namesake"),
        ("from shelf import box, missing", "box", "shelf.box"),
        ("from shelf.box import twin as other", "other", "variable"),
        ("from . import twin", "twin", "variable"),
        ("from .. import box", "box", "shelf.box"),
    ],
)
def test_an_import_stays_lazy(script: dict[str, Any], statement: str, name: str, expected: str, pickler: Any) -> None:
    exec(f"lazy {statement}\ndef use(): return {name}", script)  # noqa: S102

    function = copy_of(script["use"], pickler)

    assert type(function.__globals__[name]) is LazyImportType
    assert "shelf" not in sys.modules
    assert getattr(function(), "__name__", function()) == expected


@pytest.mark.parametrize("pickler", [CodePickler, ResultPickler])
def test_annotations_are_evaluated_by_their_first_reader(script: dict[str, Any], pickler: Any) -> None:
    source = "lazy from shelf.box import twin\nclass Kind:\n    field: twin\n    def method(self) -> twin: ..."
    exec(source, script)  # noqa: S102

    method = copy_of(script["Kind"].method, pickler)
    copy_of(script["Kind"], pickler)

    assert "shelf" not in sys.modules
    assert method.__annotations__ == {"return": "variable"}
