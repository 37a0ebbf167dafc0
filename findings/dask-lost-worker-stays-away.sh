#!/usr/bin/env bash
# dask.distributed 2026.11.0: a SpecCluster does not replace a worker that it has lost, and scale(n) at once does not either.
#
# SpecCluster, the base of LocalCluster and of the clusters for batch systems, notices the loss, and forgets the worker after
# `lost-worker-timeout`. It never compares its workers with its specification again by itself. Before that timeout, a
# scale() to the same number sees nothing missing. So only a scale() after the timeout brings the worker back.
#
# Seen, with two workers and a timeout of 2 s: one is closed, and scale(2) is called at once. 6 s later there is 1 worker,
# although the plan has 2. Another scale(2) then gives 2.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check dask==2026.11.0 distributed==2026.11.0
"$dir/venv/bin/python" - <<'P'
import asyncio

import dask
from distributed import LocalCluster

dask.config.set({"distributed.deploy.lost-worker-timeout": "2s"})


async def main():
    async with LocalCluster(n_workers=2, processes=False, dashboard_address=None, asynchronous=True) as cluster:
        await cluster.workers[1].close()
        cluster.scale(2)
        await asyncio.sleep(6)
        seen = [len(cluster.scheduler.workers), len(cluster.plan)]
        cluster.scale(2)
        await cluster.wait_for_workers(2, timeout=30)
        print(f"6 s after the loss: {seen[0]} worker, {seen[1]} planned; after another scale(2): 2")
        assert seen == [1, 2], "this behaves in another way now"


asyncio.run(main())
P
