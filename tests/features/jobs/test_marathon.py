"""Marathon's definitions become valid services, and nothing in them is dropped without a word."""

import copy
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
import tomli_w

from mesos_actor.features.jobs.marathon import import_marathon
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from tests.repetitions import thorough

APP: dict[str, Any] = {
    "id": "/shop/web",
    "args": ["serve", "{{x}}", "--port=$PORT0"],
    "cpus": 0.5,
    "mem": 256.0,
    "instances": 4,
    "env": {"A": "b", "PASSWORD": {"secret": "s"}},
    "secrets": {"s": {"source": "/db/password"}},
    "networks": [{"mode": "container/bridge"}],
    "container": {
        "type": "DOCKER",
        "docker": {"image": "web:1", "privileged": True, "forcePullImage": True, "pullConfig": {"secret": "s"}},
        "portMappings": [{"name": "http", "containerPort": 80, "hostPort": 0, "servicePort": 9000}],
        "volumes": [{"containerPath": "/etc/a", "hostPath": "/srv/a", "mode": "RO"}],
    },
    "fetch": [{"uri": "https://example.com/a.tgz"}],
    "constraints": [["hostname", "UNIQUE"], ["rack", "NEAR", "1"]],
    "healthChecks": [{"protocol": "MESOS_HTTP", "path": "/ok", "intervalSeconds": 5}, {"protocol": "TCP"}],
    "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0},
    "unreachableStrategy": {"inactiveAfterSeconds": 300},
    "version": "2020-01-01T00:00:00Z",
}
POD: dict[str, Any] = {
    "id": "/pod",
    "scaling": {"kind": "fixed", "instances": 2},
    "volumes": [{"name": "shared"}],
    "containers": [
        {
            "name": name,
            "resources": {"cpus": 0.2, "mem": 64},
            "exec": {"command": {"shell": name}},
            "endpoints": [{"name": name, "hostPort": 0, "protocol": ["tcp"]}],
            "healthCheck": {"tcp": {"endpoint": name}},
            "volumeMounts": [{"name": "shared", "mountPath": "data"}],
        }
        for name in ("main", "proxy")
    ],
}
DATABASE: dict[str, Any] = {
    "id": "db",
    "cmd": "db $PORT",
    "ports": [5432],
    "requirePorts": True,
    "container": {"volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 100}}]},
}


def test_a_marathon_app_is_imported() -> None:
    table, notes = import_marathon({"app": APP})
    spec = service_spec(table)

    assert spec.name == "shop-web"
    assert spec.instances == 4
    assert spec.mem == 256
    assert spec.minimum == 2
    assert spec.command == ("serve", '{{ "{{" }}x}}', "--port={{ port.0 }}")
    assert spec.secret_env == {"PASSWORD": "db-password"}
    assert spec.uris == ("https://example.com/a.tgz#extract",)
    assert table["container"] == {
        "image": "web:1",
        "network": "bridge",
        "publish": ["PORT0:80"],
        "pull": "always",
        "pull_secret": "db-password",
        "volumes": ["/srv/a:/etc/a:ro"],
    }
    assert {note.partition(":")[0] for note in notes} == {
        *("env.PASSWORD.secret", "container.docker.pullConfig.secret", "constraints[1]", "healthChecks[1]"),
        *("container.docker.privileged", "container.portMappings[0].servicePort", "unreachableStrategy"),
    }


def test_a_marathon_pod_is_imported() -> None:
    table, notes = import_marathon(POD)
    spec = service_spec(table)

    assert notes == []
    assert spec.instances == 2
    assert spec.ports == {"main": "any", "proxy": "any"}
    assert [(one.shell, one.group_volumes) for one in spec.sidecar] == [("proxy", ("shared:data",))]


def test_a_group_keeps_its_order() -> None:
    front = {"id": "front", "dependencies": ["../back"], "apps": [{"id": "web", "cmd": "w", "dependencies": ["/x"]}]}
    table, notes = import_marathon({"id": "/shop", "groups": [front, {"id": "back", "apps": [DATABASE]}]})
    web, database = table["service"]

    assert web["name"] == "shop-front-web"
    assert web["after"] == ["shop-back-db"]
    assert database["ports"] == {"p0": 5432}
    assert database["volume"]["size"] == 100
    assert notes == ["groups[0].apps[0].dependencies[0]: /x is not in this file; start it first"]


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    for key in list(value) if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        yield value, key
        yield from places(value[key])


@pytest.mark.slow
@pytest.mark.parametrize("definition", [POD, DATABASE, *thorough([APP])])
def test_whatever_a_field_holds_the_result_is_valid_or_refused(definition: dict[str, Any]) -> None:
    definition = copy.deepcopy(definition)
    for holder, key in list(places(definition)):
        before = holder[key]
        for holder[key] in (None, -1, "a b", [[1]]):
            table = None
            with suppress(InvalidInput):
                table, _ = import_marathon(definition)
            assert table is None or (service_spec(table) and tomli_w.dumps(table))
        holder[key] = before


def test_a_number_in_quotes_is_named_and_does_not_become_zero() -> None:
    table, notes = import_marathon({"id": "web", "cmd": "true", "cpus": "0.5", "mem": 64})

    assert "cpus" not in table
    assert notes == ["cpus: is not carried over"]
