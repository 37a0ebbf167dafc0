"""The `linux` containerizer: pipeline/pipeline.py combined with this host's isolators.

Each agent has its own cgroup tree, identified by its work directory. Agents on one host never touch each other's
containers, and a restarted agent cleans up the leftovers of its previous run.
"""

import hashlib
import os
from collections.abc import Sequence
from pathlib import Path

from mesos_actor.isolation.cgroups.cpu_sets import ProcessorsIsolator
from mesos_actor.isolation.cgroups.isolator import CgroupIsolator, TeamWeightsIsolator
from mesos_actor.isolation.cgroups.tree import TREE, make_tree
from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.devices.discovery import allowed_nodes
from mesos_actor.isolation.devices.isolator import DevicesIsolator
from mesos_actor.isolation.devices.selection import ASSIGNMENTS_DIRECTORY
from mesos_actor.isolation.disk.isolator import DiskIsolator
from mesos_actor.isolation.images.registry import RegistryOptions
from mesos_actor.isolation.launcher.client import IDLE_S
from mesos_actor.isolation.network.commands import NetworkHost
from mesos_actor.isolation.network.isolator import ConnectionSweeper, NetworkIsolator
from mesos_actor.isolation.network.metadata_filter import MetadataIsolator
from mesos_actor.isolation.network.port_filter import PortsIsolator
from mesos_actor.isolation.pipeline.exit_reports import EXIT_REPEAT_US
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, PeriodicIsolator
from mesos_actor.isolation.pipeline.paths import sandboxes_of
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.messages.values import UNLIMITED

_DIGEST_CHARACTERS = 8


def tree_name(work_dir: Path) -> str:
    """The name of an agent's tree below its own cgroup."""
    digest = hashlib.sha256(str(work_dir.absolute()).encode(errors="surrogateescape")).hexdigest()
    return f"{TREE}-{digest[:_DIGEST_CHARACTERS]}"


def network_key(work_dir: Path) -> str:
    """The key that distinguishes an agent's links and its nftables table from those of other agents on its host."""
    return tree_name(work_dir)[-_DIGEST_CHARACTERS:]


class LinuxContainerizer(ProcessContainerizer):
    """The containerizer that runs each container in a cgroup, with the isolation that its command requests. The
    isolators in `more` run after those of `isolators_of`. Raises Unusable listing the host's unmet requirements, or
    CgroupError.
    """

    def __init__(
        self,
        config: ContainerizerConfig,
        launcher_idle_s: float = IDLE_S,
        exit_repeat_us: int = EXIT_REPEAT_US,
        more: Sequence[BaseIsolator] = (),
    ) -> None:
        super().__init__(
            config.work_dir,
            config.executor_environment,
            launcher_idle_s,
            exit_repeat_us,
            (*isolators_of(config), *more),
            config.sources,
            config.settings,
            config.find_shortcut,
            config.rank_wrapper,
        )


def isolators_of(config: ContainerizerConfig) -> list[BaseIsolator]:
    """The agent's isolators, in preparation order. Only a root agent has a bridge, and filters ports, connections
    and devices (devices/filter.py). The kernel denies filtering to other users, whose containers cannot create devices
    in their user namespace."""
    settings = config.settings
    work_dir = config.work_dir.absolute()
    name = tree_name(work_dir)
    tree = make_tree(config.cgroup_root, name)
    isolators: list[BaseIsolator] = [
        CgroupIsolator(tree, settings.container_pids_limit or UNLIMITED, str(sandboxes_of(work_dir))),
        TeamWeightsIsolator(tree),
        ProcessorsIsolator(tree, work_dir / "processors"),
    ]
    if os.geteuid() == 0:

        def cgroup_of(container_id: str) -> str:
            return tree.of(container_id).directory

        nodes = allowed_nodes(config.allowed_devices)
        isolators += (
            DevicesIsolator(cgroup_of, work_dir / ASSIGNMENTS_DIRECTORY, nodes, config.find_gpus),
            PortsIsolator(cgroup_of),
            MetadataIsolator(cgroup_of),
        )
    return [*isolators, *container_isolators(config, has_cgroups=True)]


def container_isolators(config: ContainerizerConfig, *, has_cgroups: bool) -> list[BaseIsolator]:
    """The isolators that need no cgroup: those of the bridge, of images and namespaces, and of disk space."""
    settings = config.settings
    work_dir = config.work_dir.absolute()
    isolators: list[BaseIsolator] = []
    network = None
    if os.geteuid() == 0:
        network = NetworkIsolator(
            work_dir, network_key(work_dir), config.container_subnet, find_address=config.find_address
        )
        isolators += (
            network,
            PeriodicIsolator(network.restore_rules, "network_not_restored"),
            PeriodicIsolator(ConnectionSweeper(network, NetworkHost()).sweep, "connections_not_swept"),
        )
    root = RootIsolator(
        config.work_dir,
        config.volume_roots,
        confine_all=config.confine_all,
        has_cgroups=has_cgroups,
        images_max_bytes=settings.images_max_bytes,
        registries=RegistryOptions(
            insecure=config.insecure_registries, ca_file=config.registry_ca, mirrors=config.registry_mirrors
        ),
        auth_file=config.registry_auth,
        joined=network.joined if network else None,
        outlet=(network or BaseIsolator()).outlet,
        hidden=config.sources.hidden,
        container_subnet=config.container_subnet,
    )
    disk = DiskIsolator(work_dir, settings.disk_watch_interval_ms / 1_000, only_images=not has_cgroups)
    return [*isolators, root, disk]
