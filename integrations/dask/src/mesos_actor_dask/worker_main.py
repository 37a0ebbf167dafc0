"""Runs one dask worker with the arguments in the JSON file next to this one.

This file is sent with each job, so agents need dask but not the adapter. Unlike `dask worker`, it answers SIGTERM by
handing its results to the other workers, so draining a host loses none.
"""

import asyncio
import json
import signal
from pathlib import Path

from distributed import Worker
from distributed.comm.addressing import get_address_host
from distributed.core import Status
from distributed.utils import get_ip

ARGUMENTS_FILE = "dask-worker.json"


async def main() -> None:
    path = Path(__file__).with_name(ARGUMENTS_FILE)
    arguments = json.loads(path.read_text())
    path.unlink()  # it has the TLS key, and the sandbox outlives the job
    if not arguments.keys() & {"host", "interface"}:  # dask's default is every interface
        arguments["host"] = get_ip(get_address_host(arguments["scheduler_ip"]))
    worker = await Worker(**{"local_directory": str(path.parent)} | arguments)
    terminated = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
    ends = [asyncio.create_task(end) for end in (terminated.wait(), worker.finished())]
    await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
    if worker.status != Status.closed:
        await worker.close_gracefully(reason="signal-SIGTERM")


if __name__ == "__main__":
    asyncio.run(main())
