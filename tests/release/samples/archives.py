"""Where the samples are kept, and how one is packed and unpacked.

A sample is a stopped cluster that one release has filled, as /srv of a `Machine`:

    etc/           the settings of the master and of each agent
    work/          their work directories
    keys/          the key directories of the operator, the user ann and the agents, and the HTTP secret of robot
    home/          where the commands were typed: output files, and a framework's own store
    tmp/           of the user's cache, the shells in which jobs were typed; since 0.8
    backup.json    what `registry export` wrote
    answers.json   what commands printed with `--json` just before the stop

All keys and secrets in a sample were made for that sample, and open nothing else.
"""

import subprocess
from pathlib import Path

from mesos_actor.protocol.releases import Release, parse_release

FROZEN = Path(__file__).resolve().parents[1] / ".frozen"
SHELLS = "tmp/mesos-actor-shells"
PARTS = ("etc", "work", "keys", "home", "backup.json", "answers.json", SHELLS)
OLDEST = Release(0, 4)
"""The first release whose data opens. The sample of 0.3 is there to be refused, and has only two jobs."""


def archive_of(release: Release | str) -> Path:
    return FROZEN / str(release) / "sample.tar.gz"


def sampled_releases() -> list[Release]:
    """The releases whose samples must open, the oldest first."""
    found = sorted(parse_release(archive.parent.name) for archive in FROZEN.glob("*/sample.tar.gz"))
    return [release for release in found if release >= OLDEST]


def pack(directory: Path, archive: Path) -> None:
    archive.parent.mkdir(exist_ok=True)
    options = ("--numeric-owner", "--sort=name", "--use-compress-program=gzip -9n")
    parts = [part for part in PARTS if part != SHELLS or (directory / SHELLS).exists()]
    subprocess.run(["tar", "--create", *options, "--file", archive, "--directory", directory, *parts], check=True)


def unpack(release: Release | str, directory: Path) -> Path:
    """Unpack a sample with its modes and times, and return `directory`, which `booted` takes."""
    directory.mkdir(parents=True, exist_ok=True)
    options = ("--numeric-owner", "--preserve-permissions", "--warning=no-timestamp")
    subprocess.run(["tar", "--extract", *options, "--file", archive_of(release), "--directory", directory], check=True)
    for shell in (directory / SHELLS).glob("*"):
        shell.touch()  # or it would expire when the sample is 90 days old
    return directory
