"""`mesos-actor-mpirun`: runs Open MPI's mpirun with its daemons, and so its ranks, as a gang of tasks.

`mpirun` is the command. `remote_shell` is the program that Open MPI calls instead of ssh.
See docs/python/integrations/mpi.md.
"""
