"""Container reuse: a job's short tasks run one after another in the same namespaces, which saves a fork of Python each.

The agent prepares every task as usual, with its own sandbox, secrets and cgroup. The launcher (`cache`) notices that
launches differ only in those (`terms`), and keeps two children for each slot of such a job:

    runner   is confined like the tasks (`shared_view`). It spawns each command, and reports its pid and its exit.
    keeper   stays root, out of the tasks' reach. It mounts each task's own directories (`task_mounts`).

A request goes from the launcher through the keeper to the runner. Both answer the launcher. The rules:

1. The command itself is the task's main process, so kills, sessions, measurements and adoption work as for any other.
2. The runner reaps a command only at the next request. So the pid stays valid, and whenever the runner ends, the
   launcher inherits the command with its exit status and all that it has left.
3. If a task has left any trace in the container (`traces`), the runner ends instead of reporting.
4. REFUSED means that the command has not run and never will. The launcher then forks as usual, which also finds the
   exact error. Nobody may send it once the command may have started.

With a pid namespace, as in an image, the runner is its process 1, and `init` says how rules 1 and 2 differ.

Standard library and msgpack only: the launcher imports this.
"""
