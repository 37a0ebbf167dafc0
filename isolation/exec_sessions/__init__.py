"""Exec sessions: commands run in the container of a running task, attachments to a task's streams, and signals.

`port` is the agent's port `exec`, and `target` finds the task's process. A `session` runs a command, an
attachment follows the task's own, and both move their data by `Streams`. `supervisor` is the process that starts a
session's command and sees to what that leaves behind. `forwarding` carries TCP connections into the `task_network`.
"""
