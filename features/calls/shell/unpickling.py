"""The names under which a program of 0.7 pickles handles and futures. Its workers may be of this release."""

from mesos_actor.features.workers.shell.unpickling import resolve_call, resolve_handle, resolve_input

__all__ = ["resolve_call", "resolve_handle", "resolve_input"]
