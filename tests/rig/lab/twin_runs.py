"""A script and a command, which must give the same result on the cluster as on their owner's laptop."""

import shutil
from pathlib import Path

from tests.rig.premises import Person

FILES = Path(__file__).resolve().with_name("twins")
RUN = "mesos-actor run --workdir . --timeout 3m --stdout report"
"""With its output in a file, a task whose host fails is repeated."""


def compare_with_home(member: Person, name: str) -> None:
    shutil.copytree(FILES, member.host.disk / name, ignore=shutil.ignore_patterns("__pycache__"))
    seed = name.rpartition("-")[2]
    shell = f"cd ~/{name}; umask 027; export SEED={seed} TZ=Asia/Tokyo LANG=C.UTF-8"
    twins = {
        "sh report.sh": f"{RUN} -- sh report.sh && cat report && rm report",
        "python3 estimate.py home": "python3 estimate.py cluster",
    }
    for at_home, on_cluster in twins.items():
        expected, found = (member.run(f"{shell}; {line}") for line in (at_home, on_cluster))
        assert found == expected != "", f"`{at_home}` prints {expected!r}, and `{on_cluster}` prints {found!r}"
