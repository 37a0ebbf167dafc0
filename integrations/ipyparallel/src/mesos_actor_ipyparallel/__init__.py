"""Launches IPython Parallel engines on a mesos-actor cluster. See docs/python/integrations/ipyparallel.md."""

from mesos_actor_ipyparallel.launcher import MesosActorEngineSetLauncher

__all__ = ["MesosActorEngineSetLauncher"]
