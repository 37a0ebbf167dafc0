"""A Jupyter kernel provisioner that runs each kernel as a task of a mesos-actor cluster.

`provisioner` implements Jupyter's interface. `forwarder` connects local ports to the kernel's, and `run_kernel` is the
task's command. See docs/python/integrations/jupyter.md.
"""

from mesos_actor_jupyter.provisioner import MesosActorProvisioner

__all__ = ["MesosActorProvisioner"]
