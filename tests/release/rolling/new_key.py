"""A job with a key that is new in this release. A release that adds a key to job files fills in `KEYS`."""

from typing import Any

from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.options import batch_of
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol import releases
from tests.release.promises import reachable

NAME = "with-new-key"
KEYS: dict[str, Any] = {"table": [{"word": "done"}]}
"""One new key with a value, such as `{"umask": "027"}`."""
OPTIONS: tuple[str, ...] = ()
"""The same as options of `run`, if it has such an option."""
LINE = "echo {word}"
"""The job's command. It prints `done` only if the key has had its effect."""
NOT_TRIED: set[str] = set()
"""The new keys that no user writes, or that no batch can have. Each needs a test of its own."""


def find_new_keys() -> set[str]:
    """Return the keys of job files that `ADDITIONS` names, and that users write."""
    added = {
        field.encode_name
        for table in reachable(BatchSpec, ServiceSpec, CronTiming)
        for field in table.fields
        if any(f"{base.__name__}.{field.name}" in releases.ADDITIONS for base in table.cls.__mro__)
    }
    return added - NOT_TRIED


def check_keys() -> None:
    """Raise AssertionError unless `KEYS` has a new key, or the release has none."""
    new_keys = find_new_keys()
    assert bool(KEYS) == bool(new_keys) and KEYS.keys() <= new_keys, (
        f"KEYS in tests/release/rolling/new_key.py has {sorted(KEYS)}, and the new keys are {sorted(new_keys)}"
    )


def make_file(**keys: Any) -> dict[str, Any]:
    return batch_of(NAME, {"shell": LINE, "cpus": 0.1, "mem": 32, **KEYS, **keys})
