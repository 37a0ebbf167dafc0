"""The table in cases.txt: reading and writing it, running a case, and a cluster of ours to run it on."""

import getpass
import re
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.cluster.real_cluster import Cluster

TABLE = Path(__file__).with_name("cases.txt")
CPUS, MEMORY_MIB = 4, 65536
FIRST_ID = 5001
"""Both clusters count from here, so that a job's id is like no other number in the table."""
LIMIT_S = 240
"""For one case. Slurm lets a requeued job wait for two minutes."""
_CASE = re.compile(
    r"=== (?P<title>[^\n]*)\n(?P<script>.*?)(?:^--- Slurm\n(?P<slurm>.*?))?"
    r"(?:^--- here: (?P<reason>[^\n]*)\n(?P<ours>.*))?",
    re.DOTALL | re.MULTILINE,
)


@dataclass
class Case:
    """A script and Slurm's output. If ours differs on purpose, `reason` says why, and `ours` has it."""

    title: str
    script: str
    slurm: str
    reason: str
    ours: str

    @property
    def is_quick(self) -> bool:
        return self.title.endswith("(quick)")

    @property
    def expected(self) -> str:
        return self.ours if self.reason else self.slurm

    def __str__(self) -> str:
        difference = f"--- here: {self.reason}\n{self.ours}" if self.reason else ""
        return f"=== {self.title}\n{self.script}--- Slurm\n{self.slurm}{difference}"


def read_table() -> tuple[str, list[Case]]:
    """The shell functions that all cases share, and the cases."""
    functions, *texts = re.split(r"\n(?==== )", TABLE.read_text())
    return functions, [Case(**match.groupdict("")) for text in texts if (match := _CASE.fullmatch(text))]


def write_table(functions: str, cases: list[Case]) -> None:
    TABLE.write_text("\n".join([functions, *map(str, cases)]))


def normalized(output: str, directory: Path) -> str:
    """Without what differs from run to run, and without spaces at the ends of lines."""
    ids, user = dict[str, str](), getpass.getuser()
    output = output.replace(str(directory), "<DIR>")
    output = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d", "<DATE>", output)
    output = re.sub(rf"( ?) *\b({user}|{user[:8]})\b", r"\1<USER>", output)
    output = re.sub(
        r"(?<!\d)5\d{3}(?!\d)", lambda id_: ids.setdefault(id_[0], f"<#{chr(ord('A') + len(ids))}>"), output
    )
    return "".join(f"{line.rstrip()}\n" for line in output.splitlines())


def run_case(script: str, directory: Path, env: Mapping[str, str], limit_s: float = LIMIT_S) -> tuple[str, str]:
    """Run a script in a new directory, and return its normalized output and its errors."""
    directory.mkdir(parents=True)
    out, err = directory.with_suffix(".out"), directory.with_suffix(".err")
    with out.open("w") as output, err.open("w") as errors:
        command = ["timeout", "--verbose", str(limit_s), "bash", "-c", script]
        ended = subprocess.run(
            command, cwd=directory, env={**env, "LC_ALL": "C"}, stdin=subprocess.DEVNULL, stdout=output, stderr=errors
        )
    return normalized(out.read_text(), directory) + "(it did not end)\n" * (ended.returncode == 124), err.read_text()


def cancel_all(env: Mapping[str, str]) -> None:
    """Clear up after a case that went wrong."""
    subprocess.run(["scancel", "-u", getpass.getuser()], env=env, check=True)


def start_ours(cluster: Cluster) -> dict[str, str]:
    """Start a master and the two nodes, and return the environment for Slurm's commands."""
    cluster.start_master()
    for name in ("n1", "n2"):
        cluster.start_agent(name, resources=f"cpus:{CPUS};mem:{MEMORY_MIB};disk:8192")
    cluster.ok("slurm", "install", str(cluster.directory / "bin"))
    cluster.uses_resident = True  # scripts repeat their commands, so most of them take that path
    env = cluster.environment()
    env["PATH"] = f"{cluster.directory}/bin:{env['PATH']}"
    use_up_ids = f"scancel $(sbatch --parsable --hold --array=1-{FIRST_ID - 1} --wrap true)"
    subprocess.run(["sh", "-ec", use_up_ids], cwd=cluster.directory, env=env, check=True)
    return env
