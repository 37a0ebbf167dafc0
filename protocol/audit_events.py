"""The events that this package raises with `sys.audit`."""

CONNECT_EVENT = "mesos_actor.connect"
"""The event before a program uses a cluster. Python announces none for ZeroMQ's sockets."""
