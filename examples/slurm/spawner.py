"""Calls batchspawner as JupyterHub does, and polls for each line of input. `sleep` stands for the notebook's server."""

import asyncio
import getpass
import sys
from pathlib import Path
from types import SimpleNamespace

from batchspawner import SlurmSpawner
from jupyterhub.objects import Hub


def poll(spawner: SlurmSpawner) -> str:
    status = asyncio.run(spawner.poll())
    if status is not None:
        return "ended"
    return "running" if spawner.state_isrunning() else "kept"


spawner = SlurmSpawner(
    user=SimpleNamespace(name=getpass.getuser(), url="/user/me/"),
    hub=Hub(),
    exec_prefix="",
    env_keep=["PATH", *sys.argv[1:]],
    req_homedir=str(Path.cwd()),
    batchspawner_singleuser_cmd="",
    cmd=["sleep", "600"],
)
asyncio.run(spawner.submit_batch_script())
for _line in sys.stdin:
    print(poll(spawner), flush=True)

asyncio.run(spawner.stop())
print(poll(spawner))
