"""A Parsl provider that runs blocks of workers on a mesos-actor cluster. See docs/python/integrations/parsl.md."""

from mesos_actor_parsl.provider import MesosActorProvider
from mesos_actor_parsl.serializer import register_serializer

__all__ = ["MesosActorProvider"]

register_serializer()
