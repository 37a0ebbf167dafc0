"""Which modules travel with calls: those that are not installed."""

import io
import os
import subprocess
import sys
import types
import zipfile
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from pathlib import Path

import pytest

from mesos_actor.features.workers.environment import MODULES_FILE
from mesos_actor.features.workers.shell import modules as call_modules
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.unpacking import unpack_modules
from mesos_actor.protocol.errors import InvalidInput


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of a script that runs, as far as `sys.modules` tells."""
    files = {
        "script.py": "import helper, os, mesos_actor\ndef late():\n    from package.sub import deep\n    import gone\n",
        "helper.py": "x = 1",
        "package/__init__.py": "from . import beside",
        "package/beside.py": "",
        "package/sub/deep.py": "from ..beside import name\nfrom ...above import x",
        "mesos_actor.py": "",
        "loaded.py": "",
        "not_imported.py": "",
        "site-packages/installed.py": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setitem(sys.modules, "__main__", module("__main__", tmp_path / "script.py"))
    monkeypatch.setitem(sys.modules, "loaded", module("loaded", tmp_path / "loaded.py"))
    monkeypatch.setitem(sys.modules, "installed", module("installed", tmp_path / "site-packages" / "installed.py"))
    is_own = call_modules._is_own  # the test suite is no part of the program
    monkeypatch.setattr(
        call_modules, "_is_own", lambda file, name="": file.startswith(str(tmp_path)) and is_own(file, name)
    )
    return tmp_path


def module(name: str, path: Path) -> types.ModuleType:
    made = types.ModuleType(name)
    made.__file__ = str(path)
    return made


def names(own: OwnModules) -> list[str]:
    content, _ = own.archive()
    return [entry.filename for entry in zipfile.ZipFile(io.BytesIO(content)).infolist() if not entry.is_dir()]


def test_what_the_script_imports_from_beside_it_travels(program: Path) -> None:
    found = names(OwnModules())

    assert found == ["helper.py", "loaded.py", "package/__init__.py", "package/beside.py", "package/sub/deep.py"]


def test_a_reload_makes_another_archive_and_nothing_else_does(program: Path) -> None:
    own = OwnModules()
    first = own.archive()
    assert own.archive() is first
    assert OwnModules().archive()[1] == first[1]

    (program / "loaded.py").write_text("x = 22")
    assert own.archive()[1] == OwnModules().archive()[1] == first[1]

    sys.modules["loaded"].__spec__ = ModuleSpec("loaded", None)
    assert own.archive()[1] != first[1]


def test_a_package_travels_by_its_name_and_with_its_data(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (package := program / "src" / "units").mkdir(parents=True)
    for name in ("__init__.py", "inch.txt", ".env"):
        (package / name).touch()
    monkeypatch.setitem(sys.modules, "units", module("units", package / "__init__.py"))

    assert [name for name in names(OwnModules()) if "units" in name] == ["units/__init__.py", "units/inch.txt"]


def test_a_package_keeps_its_programs_and_folders_but_not_what_is_private(
    program: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    package = program / "package"
    (package / "results").mkdir()
    (package / "tables").symlink_to(tmp_path_factory.mktemp("tables", numbered=False))
    for name, mode in {"tool.sh": 0o755, "password.txt": 0o600, "tables/a.csv": 0o644}.items():
        (package / name).touch(mode)
    for directory in (package, package / "tables"):
        directory.chmod(0o755)
    sandbox = tmp_path_factory.mktemp("sandbox")

    with pytest.warns(UserWarning, match="private and untracked: password.txt"):
        (sandbox / MODULES_FILE).write_bytes(OwnModules().archive()[0])
    copy = unpack_modules(sandbox) / "package"

    assert (copy / "tool.sh").stat().st_mode == (package / "tool.sh").stat().st_mode
    assert (copy / "results").is_dir()
    assert (copy / "tables/a.csv").is_file()
    assert not (copy / "password.txt").exists()


def test_a_link_to_a_data_set_is_named_and_the_packages_own_data_travels(program: Path) -> None:
    (program / "set").mkdir()
    (program / "set/large").write_bytes(bytes(call_modules.MAX_DATA_BYTES))
    (program / "package/set").symlink_to("../set")
    (program / "package/small.txt").write_text("x")

    with pytest.warns(UserWarning, match="because they lead to too much: set"):
        assert [name for name in names(OwnModules()) if not name.endswith(".py")] == ["package/small.txt"]


def test_a_program_without_modules_of_its_own_sends_none(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "loaded")
    (program / "script.py").write_text("import os")

    content, name = OwnModules().archive()

    assert len(content) == 0
    assert name == ""


def test_modules_past_the_bound_are_refused_by_name(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_modules, "MAX_MODULES_BYTES", 10)

    with pytest.raises(InvalidInput, match="at most 10 are sent; install them"):
        OwnModules().archive()


@pytest.mark.parametrize(("name", "file"), [("units", "lib/__init__.py"), ("units.length", "src/units/length.py")])
def test_renamed_and_namespace_packages_travel_whole(
    program: Path, monkeypatch: pytest.MonkeyPatch, name: str, file: str
) -> None:
    (path := program / file).parent.mkdir(parents=True)
    for one in (own := (path.name, "inch.txt", "late.py")):
        path.with_name(one).touch()
    (imported := module(name, path)).__spec__ = ModuleSpec(name, None)
    monkeypatch.setitem(sys.modules, name, imported)
    monkeypatch.setitem(sys.modules, "units_alias", imported)

    assert {one for one in names(OwnModules()) if "units" in one} == {f"units/{one}" for one in own}


def test_a_lazily_imported_editable_package_travels_unimported(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder := program / "elsewhere/lib").mkdir(parents=True)
    (folder / "__init__.py").write_text("from .length import INCH")
    (folder / "length.py").write_text("raise SystemExit")
    spec = spec_from_file_location("units", folder / "__init__.py")
    finder = types.SimpleNamespace(find_spec=lambda name, *_: spec if name == "units" else None)
    monkeypatch.setattr(sys, "meta_path", [*sys.meta_path, finder])
    own = OwnModules()
    before = set(names(own))

    exec("lazy import units", vars(sys.modules["__main__"]))  # noqa: S102

    assert set(names(own)) - before == {"units/__init__.py", "units/length.py"}


def test_what_was_installed_beside_the_programs_modules_stays(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (program / "other-1.dist-info").mkdir()
    installed = ["loaded.py", "package/__init__.py", "package/beside.py", "package/sub/deep.py"]
    (program / "other-1.dist-info/RECORD").write_text("".join(f"{name},,\n" for name in installed))
    monkeypatch.syspath_prepend(program)

    assert names(OwnModules()) == ["helper.py"]


def test_no_library_travels_because_a_link_leads_to_it(tmp_path: Path) -> None:
    """pyenv, uv and Homebrew link to the folder of a Python."""
    (tmp_path / "python").symlink_to(sys.base_prefix)
    (tmp_path / "target/solver-1.dist-info").mkdir(parents=True)
    (tmp_path / "target/solver-1.dist-info/RECORD").write_text("solver.py,,\n")
    (tmp_path / "target/solver.py").touch()
    (tmp_path / "libraries").symlink_to("target")
    (tmp_path / "helper.py").touch()
    (tmp_path / "script.py").write_text(
        "import random, sys, helper, solver\n"
        "from mesos_actor.features.workers.shell.modules import OwnModules\n"
        "sys.stdout.buffer.write(OwnModules().archive()[0])\n"
    )
    linked = {"PYTHONHOME": str(tmp_path / "python"), "PYTHONPATH": str(tmp_path / "libraries")}

    archive = subprocess.check_output([sys.executable, tmp_path / "script.py"], env=os.environ | linked)

    assert zipfile.ZipFile(io.BytesIO(archive)).namelist() == ["helper.py"]
