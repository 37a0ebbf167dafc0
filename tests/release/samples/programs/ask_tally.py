"""Lets the actor `tally` take some steps, each in a call of its own, and prints its count. Sends no code."""

import sys

from mesos_actor import Cluster

with Cluster() as cluster:
    tally = cluster.lookup("tally")
    counts = [tally.ask("add", 1).result() for _ in range(int(sys.argv[1]))]
print(counts[-1])
