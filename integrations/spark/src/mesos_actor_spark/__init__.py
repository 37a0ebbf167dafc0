"""Apache Spark on a mesos-actor cluster. See docs/python/integrations/spark.md.

Spark's master `local-cluster[0,…]` gives the driver a scheduler without workers, which admits executors that others
start. We start as many as the driver's metrics ask for. Spark itself ends the idle ones, since only it knows which.

settings.py   Spark's properties, and the sizes of tasks that follow from them
on_host.py    what runs in the tasks
submit.py     `mesos-actor-spark-submit`: the driver is a batch, and the executors are its service
notebook.py   `session`: the driver is the caller's, and the executors are `Commands`
"""

from .notebook import session

__all__ = ["session"]
