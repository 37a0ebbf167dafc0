"""dask-jobqueue's `SLURMRunner`, for `srun -n 4`: the ranks are the scheduler, the client and two workers."""

from dask.distributed import Client
from dask_jobqueue.slurm import SLURMRunner

options = {"host": "127.0.0.1"}
with (
    SLURMRunner(scheduler_file="scheduler-{job_id}.json", scheduler_options=options) as runner,
    Client(runner) as client,
):
    client.wait_for_workers(runner.n_workers, timeout=120)
    print(runner.n_workers, "workers:", client.submit(lambda x: x + 1, 10).result())
