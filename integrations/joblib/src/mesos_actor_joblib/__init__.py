"""A joblib backend for mesos-actor. Importing this package registers it as `mesos-actor`.

backend.py has joblib's interface, pools.py keeps the workers between calls, capacity.py answers `n_jobs=-1`, and
batches.py packs and runs the calls.
"""

import joblib

from mesos_actor_joblib.backend import MesosActorBackend
from mesos_actor_joblib.pools import release_workers

__all__ = ["NAME", "MesosActorBackend", "release_workers"]

NAME = "mesos-actor"
"""The backend's name for `joblib.parallel_config`."""

joblib.register_parallel_backend(NAME, MesosActorBackend)
