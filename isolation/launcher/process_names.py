"""The names, as `ps` shows them, of our own processes inside a task. They end a moment after its command."""

RELAY_NAME = "mesos-output"
"""Copies the task's output."""
PMI_SERVER_NAME = "mesos-pmi"
"""Serves MPI to a rank of a gang."""
