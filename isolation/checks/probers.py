"""Chooses the prober for a check on a real host."""

from __future__ import annotations

from pathlib import Path

from mesos_actor.isolation.checks.port import ChecksPort, Prober
from mesos_actor.protocol.messages.check_values import COMMAND
from mesos_actor.protocol.messages.checks import StartCheck


def checks_port(work_dir: Path, has_cgroups: bool) -> ChecksPort:
    """Return the port `checks` of the agent in `work_dir`. `has_cgroups`: every container has a cgroup."""
    running: list[str] = []

    def make_prober(order: StartCheck) -> Prober:
        # Imported here, so that an agent without checks does not load TLS.
        from mesos_actor.isolation.checks.command import CommandProber
        from mesos_actor.isolation.checks.network import NetworkProber
        from mesos_actor.isolation.exec_sessions.target import Targets

        targets = Targets(work_dir, has_cgroups)
        return CommandProber(order, targets, running) if order.check.kind == COMMAND else NetworkProber(order, targets)

    return ChecksPort(make_prober)
