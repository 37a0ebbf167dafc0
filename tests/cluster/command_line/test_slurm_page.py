"""The way to Slurm's commands: their installation, the page's example, and scripts that were given to `submit`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster

SCRIPT = "#!/bin/sh\n#SBATCH --array=1-3\necho $SLURM_ARRAY_TASK_ID\n"


@pytest.mark.readme
def test_the_example_of_the_page(shared: Cluster, tmp_path: Path) -> None:
    example = (ROOT / "docs/start/from-slurm.md").read_text().split("```sh\n")[1].split("```")[0]
    env = shared.environment()
    env["PATH"] = f"{Path(sys.executable).parent}:{env['PATH']}"
    printed = subprocess.check_output(["bash", "-ec", example], cwd=tmp_path, env=env, text=True, timeout=2 * LIMIT_S)

    assert "\n1\n4\n9\n" in printed and printed.count("COMPLETED") >= 4


def test_a_real_slurm_is_never_replaced(bare: Cluster, tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/sinfo").write_text("Slurm's own")
    refused = bare.cli("slurm", "install", str(tmp_path / "bin"))

    assert refused.status == 1 and "sinfo belongs to another program" in refused.err
    assert [one.name for one in (tmp_path / "bin").iterdir()] == ["sinfo"]
    (tmp_path / "bin/sinfo").unlink()
    assert all("installed" in bare.ok("slurm", "install", str(tmp_path / "bin")) for _ in range(2))


@pytest.mark.parametrize("line", ["submit {}", "submit -- {}", "run -- bash -e {}", "run --shell -- {}"])
def test_submit_and_run_refuse_a_script_for_sbatch(shared: Cluster, tmp_path: Path, line: str) -> None:
    (script := tmp_path / "job.sh").write_text(SCRIPT)
    refused = shared.cli(*line.format(script).split())

    assert refused.status == 2 and "#SBATCH" in refused.err and "mesos-actor slurm install" in refused.err
