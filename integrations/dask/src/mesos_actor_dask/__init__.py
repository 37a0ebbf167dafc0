"""dask.distributed on mesos-actor.

cluster.py has the cluster, worker_job.py the job of one worker, and worker_main.py the program that the job runs.
"""

from mesos_actor_dask.cluster import MesosActorCluster

__all__ = ["MesosActorCluster"]
