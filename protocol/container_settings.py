"""Numeric settings of containerizers and isolators, with defaults. Pure data, loaded like AgentSettings."""

import msgspec


class ContainerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """An agent's container settings, also under `[agent]` in the configuration file. Durations in milliseconds."""

    container_pids_limit: int = 4_096
    """Default limit on a container's processes and threads; 0: no limit. Only with cgroups."""
    disk_watch_interval_ms: int = 15_000
    """How often a sandbox's disk limit is checked (Mesos: --container_disk_watch_interval, 15 s)."""
    home_max_bytes: int = 0
    """Disk limit for each home directory that the agent makes for a member of a team. 0: 1/10 of the file system, and
    at most 20 GiB."""
    output_file_bytes: int = 0
    """The size at which a task's stdout or stderr is rotated. 0: 1/200 of the file system that holds the sandboxes,
    from 1 to 256 MiB (Kubernetes: containerLogMaxSize, 10 MiB)."""
    output_files: int = 5
    """Files kept per stream, including the current one (Kubernetes: containerLogMaxFiles, 5)."""
    images_max_bytes: int = 100 << 30
    """Disk limit for all unpacked images. Above the limit, or above a quarter of the file system, unused images are
    removed, least recently used first; images in use stay. A single image above the limit is
    refused. (Mesos: --image_gc_config)"""
    fetcher_cache_bytes: int = 2 << 30
    """Disk limit for cached downloads, at most 1/20 of the file system. (Mesos: --fetcher_cache_size, 2 GB)"""
    fetcher_stall_timeout_ms: int = 600_000
    """A pull, a download or a workdir fails when it has made no progress for this long.
    (Mesos: --fetcher_stall_timeout, 1 min)"""
    max_reused_containers: int = 64
    """How many containers are kept for the next short task of the same job. 0: every task gets a new container."""
