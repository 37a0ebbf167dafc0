"""Generates a random Marathon app or pod, and converts it as `service import` does, for a simulated cluster to run."""

import random
from typing import Any

from mesos_actor.features.jobs.marathon import import_marathon
from mesos_actor.simulation.drawing.file_details import SECRET
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, File, command

SIZE = {"cpus": 0.25, "mem": 32}
"""The resources of an app, or of a pod's container."""
ENVIRONMENT = {"MODE": "live", "TOKEN": {"secret": "login"}}
"""The environment that an app or a pod may get, with one secret."""
ARTIFACTS = [{"uri": "https://example.org/app.tgz"}, {"uri": "https://example.org/run", "destPath": "start"}]
"""The downloads that an app or a pod may get."""
UPGRADES = [{"minimumHealthCapacity": 0.5, "maximumOverCapacity": surge} for surge in (0, 0.5)]
"""The choices for the upgrade strategy of an app or a pod."""
BRIDGE = [{"mode": "container/bridge"}]
"""The `networks` of an app or a pod with bridge networking."""


def draw_imported_service(rng: random.Random, name: str, role: str) -> File:
    """Return the file of a service that was imported from Marathon."""
    member = File(id=name, role=role, secrets={"login": {"source": SECRET}})
    if rng.random() < 0.5:
        group = File(id="/", apps=[member | _draw_app(rng)])
    else:
        group = File(id="/", pods=[member | _draw_pod(rng)])
    file, _notes = import_marathon(group)
    return file


def _some(rng: random.Random, **fields: Any) -> File:
    return {key: value for key, value in fields.items() if rng.random() < 0.5}


def _draw_app(rng: random.Random) -> File:
    app = File(SIZE, args=command(ENDLESS_S), instances=rng.choice((1, 2)))
    app |= _some(
        rng,
        env=ENVIRONMENT,
        fetch=ARTIFACTS,
        constraints=[["hostname", "UNIQUE"]],
        upgradeStrategy=rng.choice(UPGRADES),
        healthChecks=[{"protocol": rng.choice(("MESOS_HTTP", "TCP")), "maxConsecutiveFailures": rng.choice((0, 3))}],
        dependencies=["../db"],
    )
    if rng.random() < 0.5:
        return app | _some(rng, portDefinitions=[{"name": "http", "port": rng.choice((0, 10_000))}])

    of_host = File(hostPath="/srv/input", containerPath="/input", mode="RO")
    persistent = [File(containerPath="data", persistent={"size": 64}), File(hostPath="data", containerPath="/data")]
    container = File(docker={"image": "debian"}, portMappings=[{"containerPort": 80}])
    container["volumes"] = rng.choice(([of_host], persistent))
    return app | File(container=container, networks=BRIDGE)


def _draw_pod(rng: random.Random) -> File:
    program = File(exec={"command": {"argv": command(ENDLESS_S)}}, resources=SIZE)
    program |= _some(rng, volumeMounts=[{"name": "shared", "mountPath": "shared"}])
    main = program | File(name="main", endpoints=[{"name": "http", "containerPort": 80}])
    main |= _some(rng, artifacts=ARTIFACTS, healthCheck={rng.choice(("http", "tcp")): {"endpoint": "http"}})

    placement = {"constraints": [{"fieldName": "hostname", "operator": "UNIQUE"}]}
    pod = File(containers=[main, program | File(name="helper")], volumes=[{"name": "shared"}])
    pod["scheduling"] = _some(rng, placement=placement, upgrade=rng.choice(UPGRADES))
    return pod | _some(rng, environment=ENVIRONMENT, networks=BRIDGE)
