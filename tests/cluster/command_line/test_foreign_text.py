"""No listing passes the control sequences in a job's texts on to a terminal."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

from tests.cluster.real_cluster import Cluster, until

MARKED = "x\x1b]0;marker\a\x9b2J"
LINES = (
    "history --export -",
    "history --json",
    "show --json marked",
    "show --definition marked",
    "registry export -",
    "squeue -o %j,%k",
    "scontrol show job",
)


def on_terminal(cluster: Cluster, line: str, slurm: Path) -> str:
    screen, terminal = os.openpty()
    words = line.split()
    ours = Path(sys.executable).with_name("mesos-actor")
    program = [slurm / words[0], *words[1:]] if (slurm / words[0]).exists() else [ours, *words]
    streams = {"stdin": subprocess.DEVNULL, "stdout": terminal, "stderr": terminal}
    shown = b""
    with subprocess.Popen(program, env=cluster.environment(), **streams), open(screen, "rb", buffering=0) as source:
        os.close(terminal)
        with contextlib.suppress(OSError):  # Linux ends a terminal's output with an error
            while piece := source.read(4_096):
                shown += piece
    return shown.decode()


def test_a_terminal_gets_no_control_sequence_and_a_pipe_gets_the_text(cluster: Cluster, tmp_path: Path) -> None:
    cluster.ok("wait", cluster.ok("submit", "--name", "marked", "--each", "--", "true", ":::", MARKED).strip())
    slurm = tmp_path / "bin"
    cluster.ok("slurm", "install", str(slurm))
    sbatch = [slurm / "sbatch", "--hold", "--comment", MARKED, "--wrap", "true"]
    subprocess.run(sbatch, env=cluster.environment(), cwd=tmp_path, stdin=subprocess.DEVNULL, check=True)
    until(lambda: MARKED in cluster.ok("history", "--export", "-"), "the history has the item")

    for line in LINES:
        shown = on_terminal(cluster, line, slurm)
        assert "marker" in shown or line.startswith("registry"), (line, shown)
        assert not any(sequence in shown for sequence in ("\x1b]", "\a", "\x9b")), line
