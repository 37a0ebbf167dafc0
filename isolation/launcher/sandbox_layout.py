"""The fixed names of a task's working directory. Standard library only: the launcher imports this."""

WORK = "mesos-workdir"
"""The subfolder of the sandbox in which a task with a workdir runs (pipeline/working_directory.py)."""
FIXED_PATH = "/run/mesos-sandbox"
"""The path of the sandbox of a task that has a checkpoint and no image. On the host it is an empty directory."""
