"""The names under which pickles rebuild tensors. Actors' stored code has them, so they stay for good."""

from mesos_actor.features.workers.shell.arrays import _make_storage, _make_typed_storage

__all__ = ["_make_storage", "_make_typed_storage"]
