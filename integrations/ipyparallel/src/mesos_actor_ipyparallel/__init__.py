"""An IPython Parallel launcher that runs engines on a mesos-actor cluster. See docs/integrations/ipyparallel.md."""

from mesos_actor_ipyparallel.launcher import MesosActorEngineSetLauncher

__all__ = ["MesosActorEngineSetLauncher"]
