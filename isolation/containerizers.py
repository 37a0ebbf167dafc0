"""Looks up containerizers by name: built-in ones, and plugins installed as entry points."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import cast

from ..protocol.errors import ConfigError
from .containerizer import Containerizer, ContainerizerConfig

GROUP = "mesos_actor.containerizers"
"""The group of entry points."""
Make = Callable[[ContainerizerConfig], Containerizer]


def _process(config: ContainerizerConfig) -> Containerizer:
    from .pipeline.pipeline import ProcessContainerizer

    return ProcessContainerizer(config.work_dir, config.executor_environment, sources=config.sources)


def _linux(config: ContainerizerConfig) -> Containerizer:
    from .linux import LinuxContainerizer

    return LinuxContainerizer(config)


def _docker(config: ContainerizerConfig) -> Containerizer:
    """Raises ConfigError if no engine responds: an operator who enables Docker expects it to work."""
    from .docker.containerizer import DockerContainerizer
    from .docker.engine import EngineError, open_engine

    try:
        with closing(open_engine()) as engine:
            engine.ping()
    except EngineError as error:
        raise ConfigError(
            f"containerizers: 'docker' needs Docker Engine or podman's service: {error}; start it, say by DOCKER_HOST "
            "where it listens, or leave 'docker' out"
        ) from None
    return DockerContainerizer(
        config.work_dir,
        config.executor_environment,
        volume_roots=config.volume_roots,
        pids_limit=config.settings.container_pids_limit,
        sources=config.sources,
    )


BUILT_IN: dict[str, Make] = {"process": _process, "linux": _linux, "docker": _docker}


def find(name: str) -> Make:
    """The factory of the named built-in or installed containerizer. Raises ConfigError."""
    if name in BUILT_IN:
        return BUILT_IN[name]
    from importlib import metadata  # 1.7 MiB, with the email and zipfile packages

    installed = {point.name: point for point in metadata.entry_points(group=GROUP)}
    point = installed.get(name)
    if point is None:
        known = ", ".join(sorted({*BUILT_IN, *installed}))
        raise ConfigError(f"containerizers: there is no {name!r}; installed are {known}")
    try:
        made = point.load()
    except Exception as error:
        raise ConfigError(f"containerizers: {name!r} ({point.value}) cannot be loaded: {error!r}") from error
    if not callable(made):
        raise ConfigError(f"containerizers: {name!r} ({point.value}) is no callable that makes a containerizer")
    return cast("Make", made)
