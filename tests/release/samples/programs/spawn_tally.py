"""Spawns the detached actor `tally`, which counts in steps of 2."""

from tally import Tally

from mesos_actor import Cluster

with Cluster() as cluster:
    cluster.spawn(Tally, 2, name="tally", detached=True).ask(Tally.add, 0).result()
