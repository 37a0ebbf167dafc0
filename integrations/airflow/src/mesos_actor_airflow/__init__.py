"""An Apache Airflow 3 executor that runs each task instance as a task of a mesos-actor cluster.

`executor` implements Airflow's interface, and `adoption` follows the tasks of earlier schedulers. See
docs/python/integrations/airflow.md.
"""

from mesos_actor_airflow.executor import MesosActorExecutor

__all__ = ["MesosActorExecutor"]
