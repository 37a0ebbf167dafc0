"""Parsl's `SlurmProvider`: a block of two whole nodes, in which `srun` starts a pool of workers on each."""

import parsl
from parsl.config import Config
from parsl.executors import HighThroughputExecutor
from parsl.launchers import SrunLauncher
from parsl.providers import SlurmProvider


@parsl.python_app
def meet(nodes: int) -> str:
    """Return this node's name once an app runs on each."""
    import os
    import time
    from pathlib import Path

    name = os.environ["SLURMD_NODENAME"]
    Path(f"{name}.here").touch()
    while len(list(Path().glob("*.here"))) < nodes:
        time.sleep(0.1)
    return name


provider = SlurmProvider(nodes_per_block=2, init_blocks=1, max_blocks=1, walltime="00:10:00", launcher=SrunLauncher())
executor = HighThroughputExecutor(address="127.0.0.1", max_workers_per_node=1, provider=provider)
with parsl.load(Config(executors=[executor])):
    print("nodes:", len({future.result() for future in [meet(2), meet(2)]}))
    print("block:", *(status.state.name for status in executor.status().values()))
