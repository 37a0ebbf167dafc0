"""Makes the sample of a release: installs it, lets it fill a cluster, stops the cluster and packs it. Needs root.

    python -m tests.release.samples.fill            # this checkout, once its version is that of the release
    python -m tests.release.samples.fill COMMIT

`contents.py` says what a sample holds, and `archives.py` where it is kept. Its keys are throw-away keys of its own.
"""

import argparse
import json
import sys
import tempfile
from pathlib import Path

from mesos_actor.protocol.releases import parse_release
from tests.release.building import ROOT, UV, build, output_of
from tests.release.samples import answers, contents
from tests.release.samples.archives import OLDEST, PARTS, archive_of, pack
from tests.release.samples.machine import AGENTS, booted, obstacle


def install(commit: str, directory: Path) -> Path:
    """Install a commit, or else the checkout, and return its virtual environment."""
    _, wheel = build(directory / "dist", commit)
    venv = directory / "venv"
    output_of(*UV, "venv", "--python", sys.executable, venv)
    output_of(*UV, "pip", "install", "--python", venv, wheel)
    return venv


def make_sample(installation: Path, directory: Path) -> Path:
    """Fill a cluster in `directory`, stop it, and return the archive."""
    with booted(directory, installation) as machine:
        release = parse_release(machine.cli("--version").split()[-1])
        archive = archive_of(release)
        if archive.exists():
            sys.exit(f"{archive} exists, and a sample is never replaced")

        if release >= OLDEST:
            contents.fill(machine, release)
            recorded = answers.record(machine, release)
            machine.cli("registry export /srv/backup.json")
            machine.stop(*AGENTS, "master")
        else:
            contents.fill_sparsely(machine)
            recorded = {"jobs --all": machine.json("jobs --all")}
            machine.cli("cluster registry export /srv/backup.json")
            machine.stop("north", "master")

    (directory / "answers.json").write_text(json.dumps(recorded, indent=1))
    check_anonymous(directory, installation)
    pack(directory, archive)
    return archive


def check_anonymous(directory: Path, installation: Path) -> None:
    """No file of the sample names a path of this host."""
    pythons = {Path(sys.prefix), Path(sys.base_prefix)} - {Path("/usr")}
    paths = [bytes(path) for path in (directory, installation, ROOT, *pythons, Path.home() / ".")]
    for part in PARTS:
        for file in filter(Path.is_file, (directory / part, *(directory / part).rglob("*"))):
            content = file.read_bytes()
            assert not (named := [path for path in paths if path + b"/" in content]), f"{file} names {named}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", nargs="?", default="")
    commit = parser.parse_args().commit
    if why := obstacle():
        sys.exit(why)

    with tempfile.TemporaryDirectory() as temporary:
        archive = make_sample(install(commit, Path(temporary)), Path(temporary, "srv"))
    print(f"{archive}: {archive.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
