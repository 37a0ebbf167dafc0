"""Tasks that share a worker share their log, which `logs` prints once."""

import re
import subprocess
import sys

from tests.cluster.real_cluster import LIMIT_S, Cluster

PROGRAM = """
import mesos_actor
with mesos_actor.ClusterExecutor(1, name="fits", cpus=0.1, lane=False) as pool:
    for number in range(3):
        pool.submit(print, "fitting", number).result()
"""


def test_each_line_is_printed_once(shared: Cluster) -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], env=shared.environment(), check=True, timeout=LIMIT_S)

    assert shared.ok("logs", "fits").splitlines() == ["fitting 0", "fitting 1", "fitting 2"]
    assert re.findall(r"\[calls-0\] fitting (.)", shared.ok("logs", "--follow", "fits")) == ["0", "1", "2"]
    assert re.findall("fitting (.)", shared.ok("logs", "--follow", "--tail", "1", "fits")) == ["2"]
