"""The limit of open files: raised at the start, with some left for files of our own. In processes of their own."""

import subprocess
import sys

PREPARE = """
import os, resource
from mesos_actor.transport import descriptors
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 256))
print(descriptors.raise_limit(), descriptors.limit(), descriptors.inherited())
"""

EXHAUST = """
taken = []
try:
    while True:
        taken.append(os.open("/dev/null", os.O_RDONLY))
except OSError as error:
    print(error.errno, taken[-1])
"""


def said(program: str) -> list[str]:
    done = subprocess.run([sys.executable, "-c", PREPARE + program], capture_output=True, text=True, check=True)
    return done.stdout.splitlines()


def test_the_soft_limit_is_raised_and_what_it_was_is_remembered() -> None:
    assert said("") == ["224 224 (64, 256)"]


def test_a_file_of_our_own_can_be_opened_when_all_others_are_taken() -> None:
    own = """
for _ in range(20):
    print(descriptors.reserved(lambda: os.open("/dev/null", os.O_RDONLY)) > 223, end=" ")
print(resource.getrlimit(resource.RLIMIT_NOFILE))
try:
    descriptors.reserved(lambda: os.open("/nowhere", os.O_RDONLY))
except FileNotFoundError:
    print("others are raised")
"""
    assert said(EXHAUST + own)[1:] == ["24 223", "True " * 20 + "(224, 256)", "others are raised"]


def test_the_registry_can_use_the_reserved_descriptors() -> None:
    registry = """
import tempfile
from pathlib import Path
from mesos_actor.raft.files import DirectoryFiles
files = DirectoryFiles(Path(tempfile.mkdtemp()) / "registry")
EXHAUST
files.append("log-1", b"one")
files.sync()
files.replace("state", b"two")
print(files.names(), files.read("log-1"), files.read("state"))
""".replace("EXHAUST", EXHAUST)

    assert said(registry)[-1] == "['log-1', 'state'] b'one' b'two'"
