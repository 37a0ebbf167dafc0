"""Restores the links in mesos_actor/ before a build. All settings are in setup.cfg.

pip unpacks each link of a ZIP archive as a text file, and would then install a package without its folders.
"""

from pathlib import Path

from setuptools import setup

for entry in Path("mesos_actor").iterdir():
    source_folder = Path(entry.name)
    if entry.is_file() and source_folder.is_dir():
        entry.unlink()
        entry.symlink_to(".." / source_folder, target_is_directory=True)

setup()
