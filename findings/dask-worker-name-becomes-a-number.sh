#!/usr/bin/env bash
# dask.distributed 2026.11.0: `dask worker --name 1_0` registers as the number 10.
#
# The command passes the name through int(), which accepts underscores between digits. Slurm writes the tasks of a job
# array in just this form, JOB_INDEX. The scheduler then does not find the worker by the name that it was given.
#
# Seen: the worker's name is the integer 10, and retire_workers(names=["1_0"]) retires nobody.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check dask==2026.11.0 distributed==2026.11.0
"$dir/venv/bin/python" - "$dir/venv/bin/dask" <<'P'
import subprocess
import sys

from distributed import Client, LocalCluster

with LocalCluster(n_workers=0, dashboard_address=None) as cluster, Client(cluster) as client:
    command = [sys.argv[1], "worker", cluster.scheduler_address, "--name", "1_0", "--no-nanny", "--no-dashboard"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as worker:
        try:
            client.wait_for_workers(1, timeout=120)
            names = [one["name"] for one in client.scheduler_info()["workers"].values()]
            retired = client.retire_workers(names=["1_0"])
        finally:
            worker.kill()
print(f"names: {names}; retired by the name 1_0: {len(retired)}")
assert names == [10] and not retired, "this behaves in another way now"
P
