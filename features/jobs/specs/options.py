"""The keys of a job file as the keyword arguments of the Python classes. docs/reference/job-files.md describes each.

Every worker of actors loads this module, so it imports no spec. A test holds its keys against those of the specs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Literal, Protocol, TypedDict

from ....protocol.errors import InvalidInput
from .entrances import Entrance
from .fields import nearest


class PathLike(Protocol):
    """`os.PathLike`, which a pure module cannot import."""

    def __fspath__(self) -> str: ...


class ContainerOptions(TypedDict, total=False):
    """The option `container`: the keys of that table in a job file. See docs/reference/job-files.md."""

    image: str
    type: Literal["linux", "docker"]
    volumes: Sequence[str]
    network: Literal["host", "bridge", "own", "none"]
    pull: Literal["missing", "always", "never"]
    pull_secret: str
    read_only_root: bool
    entrypoint: Sequence[str]
    publish: Sequence[str]
    hostname: str
    dropped_capabilities: Sequence[str]
    user: str
    init: bool
    healthcheck: bool
    ephemeral: Sequence[str]


class TaskOptions(TypedDict, total=False):
    """The keys of a `[[task]]`, with the values of a job file: `mem="4GiB"`, `time_limit="2h"`.

    docs/reference/job-files.md describes each key, and docs/reference/entrances.md says which a class refuses.
    """

    cpus: float | str
    mem: float | str
    disk: float | str
    gpus: int
    gpu_model: str
    gpu_mem: float | str
    custom_resources: Mapping[str, float | str]
    ports: int | Sequence[str] | Mapping[str, int | str]
    limits: Mapping[str, float | str]
    rlimits: Mapping[str, float | str]
    exclusive: bool
    revocable: bool | Literal["cpus"]
    constraints: Sequence[str]
    placement: Literal["spread", "pack"]

    container: ContainerOptions
    reuse_container: bool
    workdir: str | PathLike
    uris: Sequence[str | PathLike]
    packages: Sequence[str | PathLike]
    mounts: Sequence[str]
    template: Sequence[Mapping[str, object]]
    cwd: str | PathLike
    env: Mapping[str, str]
    env_file: str | PathLike | Sequence[str | PathLike]
    secrets: Sequence[str]
    secret_env: Mapping[str, str]
    credential: bool
    user: str
    umask: str
    terminal: bool
    init: Sequence[Mapping[str, object]]
    sidecar: Sequence[Mapping[str, object]]
    group_volumes: Sequence[str]

    output: str
    stdout: str | PathLike
    stderr: str | PathLike
    output_files: Sequence[str | PathLike]

    time_limit: float | str
    idle_limit: float | str
    warn_before: float | str
    warn_signal: str
    kill_grace: float | str
    stop_signal: str
    oom_kill: Literal["task", "process", "process-and-fail"]
    health_check: Mapping[str, object]
    readiness_check: Mapping[str, object]
    retries: int
    requeues: int
    max_agent_losses: int

    instances: int
    array: str
    each: Iterable[object]
    indexes: Sequence[int | str]
    max_running: int
    max_failures: int
    gang: bool
    start_timeout: float | str


class JobOptions(TaskOptions, total=False):
    """The keys at the top of a batch's file, together with those of its `[[task]]`."""

    role: str
    priority: int
    preemptible: bool
    nice: int
    after: Iterable[object]
    parent: int | str
    service: Sequence[Mapping[str, object]]
    notify: str
    hold: bool
    start_at: int
    failover_timeout: float | str


JOB_KEYS = JobOptions.__optional_keys__ - TaskOptions.__optional_keys__
STAND_IN = {"command": ["true"]}
"""Takes the place of a command that is not known yet, so that the other keys can be checked."""
RENAMED = {
    "mem_mb": "mem",
    "disk_mb": "disk",
    "gpu_mem_mb": "gpu_mem",
    "resources": "custom_resources",
    "time_limit_s": "time_limit",
    "idle_limit_s": "idle_limit",
    "kill_grace_s": "kill_grace",
    "failover_timeout_s": "failover_timeout",
}
"""Earlier spellings -> the keys, which take the same numbers."""


def check_options(
    entrance: Entrance, options: Mapping[str, object], *, is_of_task: bool = False, others: Sequence[str] = ()
) -> None:
    """Raise InvalidInput for an option that is unknown, renamed or refused, or for a job's option if `is_of_task`.
    `others` are the caller's own parameters, which the user may have meant."""
    entrance.check_keys(key for key, value in options.items() if value is not None)
    if isinstance(container := options.get("container"), Mapping):
        entrance.check_keys(f"container.{key}" for key in container)

    for key, value in options.items():
        if key in RENAMED:
            raise InvalidInput(f"{key}: is now called {RENAMED[key]}, as in job files; write {RENAMED[key]}={value!r}")
        if key in JOB_KEYS and is_of_task:
            raise InvalidInput(f"{key}: holds for the whole job; give it to the constructor")
        if key in JobOptions.__optional_keys__:
            continue

        if key in ContainerOptions.__optional_keys__:
            raise InvalidInput(f"{key}: is a key of the table `container`; write container={ {key: value}!r}")
        advice = nearest(key, [*JobOptions.__annotations__, *others]) or "; docs/reference/job-files.md lists all keys"
        raise InvalidInput(f"{key}: unknown key{advice}")


def batch_of(name: str, keys: Mapping[str, object]) -> dict[str, Any]:
    """Return the file of the batch `name` with one group. `keys` are options, and the group's name and command."""
    group = {"name": name} | as_parsed(keys)
    batch = {key: group.pop(key) for key in list(group) if key in JOB_KEYS}
    if "parent" in batch:
        batch["parent"] = str(batch["parent"])
    return batch | {"name": name, "task": [group]}


def with_options(defaults: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
    """Return a task's keys: its `own` in place of the `defaults`, except that variables and files are added."""
    keys = {**defaults, **own}
    for key in defaults.keys() & own.keys():
        if key in ("env", "secret_env") and isinstance(own[key], dict):
            keys[key] = defaults[key] | own[key]
        elif key in ("uris", "files", "secrets") and isinstance(own[key], list):
            keys[key] = defaults[key] + [item for item in own[key] if item not in defaults[key]]
    return keys


def as_parsed(keys: Mapping[str, object]) -> dict[str, Any]:
    """Return the keys as a parsed file has them: with lists for tuples, texts for paths, and nothing for None."""
    parsed = {}
    for key, value in keys.items():
        if value is not None:
            try:
                parsed[key] = json.loads(json.dumps(value, default=_as_builtin))
            except (TypeError, ValueError, AttributeError):
                raise InvalidInput(f"{key}: use only texts, paths, numbers, lists and dictionaries") from None
    return parsed


def _as_builtin(value: Any) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, range):
        return list(value)
    return value.__fspath__()


@contextmanager
def errors_by_option() -> Iterator[None]:
    """Begin the text of an InvalidInput with the option, because the user has written no `task[0]`."""
    try:
        yield
    except InvalidInput as error:
        raise InvalidInput(re.sub(r"^task\[0\]( \([^)]*\))?(\.|: )", "", str(error))) from None
