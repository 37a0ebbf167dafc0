#!/usr/bin/env bash
# ipyparallel 9.2.0: after `start_cluster_sync()`, the cluster never learns that its engines have exited.
#
# Each `_sync` method runs on a new event loop, which is closed when the method returns. The default launcher reports a
# process's exit by a callback on the loop that started it, so the report is dropped without an error. The same calls
# with `await` work. A launcher for another cluster manager must therefore keep nothing on the loop of `start`.
#
# Seen 5 s after the only engine was killed: state 'after' and one call of `on_stop` with `await start_cluster()`;
# state 'running' and no call with `start_cluster_sync()`.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check ipyparallel==9.2.0 ipykernel==7.4.0
cat > "$dir/loops.py" <<'P'
import asyncio
import signal

import ipyparallel as ipp


async def kill_and_look(cluster):
    stops = []
    cluster.engine_set.on_stop(stops.append)
    await cluster.signal_engines(signal.SIGKILL)
    await asyncio.sleep(5)
    seen = cluster.engine_set.state, len(stops)
    await cluster.stop_cluster()
    return seen


async def on_one_loop():
    return await kill_and_look(await ipp.Cluster(n=1).start_cluster())


awaited = asyncio.run(on_one_loop())
synchronous = asyncio.run(kill_and_look(ipp.Cluster(n=1).start_cluster_sync()))
print(f"state and calls of on_stop: awaited {awaited}, synchronous {synchronous}")
assert (awaited, synchronous) == (("after", 1), ("running", 0)), "this behaves in another way now"
P
IPYTHONDIR="$dir/ipython" timeout 200 "$dir/venv/bin/python" "$dir/loops.py"
