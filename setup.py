"""Builds the whole package also where the links in mesos_actor/ are not links. All settings are in setup.cfg.

A ZIP archive, or a checkout in a folder that cannot hold links, has a text file in place of each link. setuptools would
then build a package without its folders, so this script names the real folders. It changes no file of the checkout.
"""

from pathlib import Path

from setuptools import find_packages, setup

FOLDERS = ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features", "simulation", "apps")

if all(Path("mesos_actor", folder, "__init__.py").is_file() for folder in FOLDERS):
    setup()
elif missing := [folder for folder in FOLDERS if not Path(folder, "__init__.py").is_file()]:
    raise SystemExit(f"This copy of mesos-actor's source lacks the folder {missing[0]}/. Download the source again.")
else:
    found = find_packages(include=[pattern for folder in FOLDERS for pattern in (folder, f"{folder}.*")])
    setup(
        packages=["mesos_actor", *(f"mesos_actor.{package}" for package in found)],
        package_dir={f"mesos_actor.{folder}": folder for folder in FOLDERS},
    )
