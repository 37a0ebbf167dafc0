"""Builds the port that runs tasks' checks on a real host, and chooses the prober for each check."""

from pathlib import Path

from mesos_actor.isolation.checks.port import ChecksPort, Prober
from mesos_actor.protocol.messages.containers import LISTENERS, StartCheck
from mesos_actor.protocol.messages.values import COMMAND
lazy from mesos_actor.isolation.checks.gauges import CommandGauge, HttpGauge
lazy from mesos_actor.isolation.checks.probers import CommandProber, ListenerProber, NetworkProber
lazy from mesos_actor.isolation.exec_sessions.target import Targets


def checks_port(work_dir: Path, has_cgroups: bool) -> ChecksPort:
    """Return the port `checks` of the agent in `work_dir`. `has_cgroups`: every container has a cgroup."""
    running: list[str] = []
    running_http_gauges: list[str] = []

    def make_prober(request: StartCheck) -> Prober:
        targets = Targets(work_dir, has_cgroups)
        if request.sample is not None:
            if request.check.kind == COMMAND:
                return CommandGauge(request, targets, running, request.sample.gauge)
            return HttpGauge(request, targets, running_http_gauges, request.sample.gauge)

        if request.purpose == LISTENERS:
            return ListenerProber(request, targets)
        return (
            CommandProber(request, targets, running)
            if request.check.kind == COMMAND
            else NetworkProber(request, targets)
        )

    return ChecksPort(make_prober)
