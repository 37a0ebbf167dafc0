"""requirements-dev.txt agrees with setup.cfg. If not, run scripts/generate/lock."""

import configparser
import re
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
SETUP = configparser.ConfigParser(interpolation=None)
SETUP.read(ROOT / "setup.cfg")
_LISTS = (SETUP["options"]["install_requires"], *(SETUP["options.extras_require"][name] for name in ("dev", "docs")))
WANTED = [Requirement(line) for text in _LISTS for line in text.splitlines() if line]
REQUIRED = [Requirement(line) for line in SETUP["options"]["install_requires"].splitlines() if line]
LINES = [line for line in (ROOT / "requirements-dev.txt").read_text().splitlines() if not line.startswith("#")]


def test_the_lock_has_only_exact_versions_and_names_no_index() -> None:
    assert [line for line in LINES if not re.match(r"[\w.-]+==\S+ ", line) or "://" in line] == []


def test_the_lock_was_made_from_the_packages_that_setup_names() -> None:
    direct = {line.partition("==")[0] for line in LINES if "(setup.cfg)" in line}

    assert direct == {canonicalize_name(one.name) for one in WANTED}


def test_each_supported_python_gets_one_version_that_setup_allows() -> None:
    pins = [Requirement(line.partition("#")[0]) for line in LINES]
    pythons = re.findall(r"Python :: (3\.\d+)", SETUP["metadata"]["classifiers"])
    assert pythons

    for python in pythons:
        environment = {"python_version": python, "python_full_version": f"{python}.0"}
        chosen = [pin for pin in pins if pin.marker is None or pin.marker.evaluate(environment)]
        for wanted in WANTED:
            (pin,) = (pin for pin in chosen if pin.name == canonicalize_name(wanted.name))
            assert str(pin.specifier).removeprefix("==") in wanted.specifier, f"{wanted} on Python {python}"


def test_our_requirements_keep_no_library_from_its_newest_release() -> None:
    limited = {wanted.name for wanted in REQUIRED if [limit.operator for limit in wanted.specifier] != [">="]}

    assert limited == {"cgroupspy", "pysyncobj"}
