"""The installed package has every file of the page, and the page needs no other."""

import configparser
import posixpath
import re
from pathlib import Path

from mesos_actor.features.page.shell.files import STATIC, page_files


def test_the_package_data_covers_all_files_and_the_licences() -> None:
    setup = configparser.ConfigParser()
    setup.read(Path(__file__).parents[4] / "setup.cfg")
    patterns = setup["options.package_data"]["mesos_actor.features.page.shell"].split(", ")
    packaged = {path.relative_to(STATIC).as_posix() for one in patterns for path in STATIC.parent.glob(one)}

    assert packaged >= {*page_files(), "vendor/lit-html/LICENSE", "vendor/uplot/LICENSE"}


def test_every_import_and_link_is_a_file_of_the_page() -> None:
    files = page_files()
    wanted = set(re.findall(r'(?:href|src)="([^"]+)"', files["index.html"].decode()))
    for name in (one for one in files if one.endswith(".js")):
        imports = re.findall(r'\bimport\b[^;"]*\bfrom ?"([^"]+)"', files[name].decode())
        wanted |= {posixpath.normpath(posixpath.join(posixpath.dirname(name), one)) for one in imports}

    assert wanted == {name for name in files if name != "index.html" and not name.endswith("LICENSE")}
