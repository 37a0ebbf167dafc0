"""Chooses the checks of an agent's host from its settings, for the daemon and for `start --check`."""

import os
from functools import partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.apps.daemon.start_config import StartConfig
from mesos_actor.isolation.devices.selection import ASSIGNMENTS_DIRECTORY, GpuSelection
from mesos_actor.isolation.health.host import check_firewall, check_noexec, measure_host
from mesos_actor.isolation.health.interpreter import InterpreterCheck
from mesos_actor.isolation.health.port import BUILT_IN_INTERVAL_US, Check, HealthCheck, HealthPort, Meter
from mesos_actor.isolation.health.program import HealthProgram, on_daemon_thread
from mesos_actor.isolation.host_resources import visible_gpus
from mesos_actor.isolation.network.commands import NetworkHost
from mesos_actor.isolation.network.plan import NetworkPlan
from mesos_actor.isolation.pipeline.records import Assigned, ContainerRecords
from mesos_actor.protocol.messages.health import GPU_INTERVAL_US
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.runtime.config_values import refused
lazy from mesos_actor.isolation.linux import network_key

MAX_DECLARED_GPUS = 4_096
"""The most GPUs in a host's `resources`. The agent keeps a name and a state for each."""


class Gpus(NamedTuple):
    """The GPUs of an agent."""

    selection: GpuSelection
    names: tuple[str, ...]
    """The GPUs' names, as in `AgentSettings.visible_gpus`."""
    are_assigned: bool
    """Whether tasks get the devices of their GPUs, as in `AgentSettings.assigns_gpus`."""


def _controls_host(isolation: str) -> bool:
    """Whether the agent filters devices; see `isolators_of` in isolation/linux.py."""
    return isolation == "cgroups" and os.geteuid() == 0


def gpus_of(config: StartConfig, isolation: str) -> Gpus:
    """Return the GPUs that an agent with this isolation may give out. Raises ConfigError."""
    count = -(-config.resources.scalar("gpus") // MILLI)
    if count > MAX_DECLARED_GPUS:
        raise refused("resources", f"gpus:{count}", f"is more than {MAX_DECLARED_GPUS:,} GPUs", "declare fewer")
    if config.visible_gpus and not count:
        raise refused("visible_gpus", ",".join(config.visible_gpus), "has no effect", "declare gpus in --resources")

    names = visible_gpus(config.resources, os.environ, config.visible_gpus)
    are_assigned = _controls_host(isolation)
    for name in config.visible_gpus:
        if ":" in name and not are_assigned:
            raise refused("visible_gpus", name, "is a PCI address, which needs root and cgroups", "write index or UUID")
    return Gpus(GpuSelection(count, names), names, are_assigned)


def built_in_checks(config: StartConfig, work_dir: Path) -> list[Check]:
    """Return the checks that apply to this agent."""
    checks: list[Check] = [partial(check_noexec, work_dir.absolute()), InterpreterCheck()]
    host = NetworkHost()
    if os.geteuid() == 0 and not host.missing():
        plan = NetworkPlan(network_key(work_dir), config.container_subnet, host.has_ipv6())
        checks.append(partial(check_firewall, host, plan.prefix, plan.subnet))
    return checks


def health_port(config: StartConfig, work_dir: Path, gpus: GpuSelection) -> HealthPort:
    """Return the port `health`, after a first run of the built-in checks."""
    health_check = None
    if config.health_check is not None:
        settings = config.agent_settings()
        program = HealthProgram(config.health_check)
        health_check = HealthCheck(program, settings.health_check_interval_ms, settings.health_check_timeout_ms)

    assignments = ContainerRecords(work_dir / ASSIGNMENTS_DIRECTORY, Assigned)
    count_gpus = (lambda: gpus.count(assignments.peek())) if config.resources.scalar("gpus") else None
    meters = [Meter(measure_host, BUILT_IN_INTERVAL_US)]
    if count_gpus is not None:
        meters.append(Meter(lambda: gpus.measure(assignments.peek()), GPU_INTERVAL_US))
    return HealthPort(on_daemon_thread, health_check, built_in_checks(config, work_dir), count_gpus, meters)
