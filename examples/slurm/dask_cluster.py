"""dask-jobqueue's `SLURMCluster`: each worker is a job."""

from dask.distributed import Client
from dask_jobqueue import SLURMCluster

with SLURMCluster(cores=1, memory="1GB", walltime="00:10:00", scheduler_options={"host": "127.0.0.1"}) as cluster:
    cluster.scale(jobs=2)
    with Client(cluster) as client:
        client.wait_for_workers(2, timeout=120)
        squares = client.map(lambda x: x**2, range(10))
        print("sum:", client.submit(sum, squares).result())
