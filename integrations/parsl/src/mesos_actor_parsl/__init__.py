"""A Parsl provider that runs blocks of workers on a mesos-actor cluster. See docs/python/integrations/parsl.md."""

from mesos_actor_parsl.provider import MesosActorProvider

__all__ = ["MesosActorProvider"]
