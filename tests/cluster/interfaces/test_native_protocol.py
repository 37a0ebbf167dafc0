"""Mesos' native protocol on a real cluster without trust rules: SASL, executor drivers, and the ends of executors."""

import contextlib
import hmac
import json
import sys
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli.operators.keys import register_secret
from mesos_actor.protocol.messages.access import RevokeKeys
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from tests.cluster import libprocess_peer
from tests.cluster.libprocess_peer import Peer
from tests.cluster.real_cluster import LIMIT_S, RESOURCES, Cluster, until

SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "", "name": "native"}}}


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[str]:
    cluster = Cluster(tmp_path_factory.mktemp("native") / "cluster", cluster_keys)
    try:
        options = ("--port", "0", "--work-dir", str(cluster.directory / "h"), "--resources", RESOURCES)
        address = cluster.start("h", *options, "--http", "on").address()
        until(lambda: is_healthy(address), "the gateway answers")
        yield address
    finally:
        cluster.close()


def is_healthy(address: str) -> bool:
    with contextlib.closing(HTTPConnection(address, timeout=LIMIT_S)) as connection:
        connection.request("GET", "/health")
        return connection.getresponse().status == 200


@pytest.fixture
def driver(master: str) -> Iterator[Peer]:
    with contextlib.closing(Peer(f"master@{master}", LIMIT_S)) as peer:
        yield peer


@pytest.fixture
def secret(master: str, cluster_keys: Path) -> Iterator[str]:
    yield register_secret(Connection(master, cluster_keys, timeout_s=LIMIT_S), "marathon", "sasl")
    (cluster_keys / "authorized" / "marathon.sasl").unlink(missing_ok=True)  # later clusters share this directory


def authenticate(driver: Peer, name: str, secret: str) -> str:
    driver.rename("crammd5-authenticatee(1)")
    driver.post("Authenticate", None)
    assert driver.expect("AuthenticationMechanisms") == {"mechanisms": ["CRAM-MD5"]}
    driver.post("AuthenticationStart", {"mechanism": "CRAM-MD5"})
    digest = hmac.new(secret.encode(), driver.expect("AuthenticationStep")["data"], "md5").hexdigest()
    driver.post("AuthenticationStep", {"data": f"{name} {digest}".encode()})
    outcome, _ = driver.receive()
    driver.rename("scheduler-1")
    return outcome


def test_a_wrong_credential_authenticates_nothing(driver: Peer, secret: str) -> None:
    for credential in (("marathon", "wrong"), ("cluster", secret), ("cluster", ""), ("./marathon", secret)):
        assert authenticate(driver, *credential) == "AuthenticationFailed"
        assert driver.post("Call", SUBSCRIBE) == 401


def test_a_proof_holds_for_one_connection_and_one_secret(driver: Peer, secret: str, cluster_keys: Path) -> None:
    file, call = cluster_keys / "authorized" / "marathon.sasl", {"type": "REVIVE", "framework_id": {"value": "f"}}
    assert file.stat().st_mode & 0o077 == 0
    assert authenticate(driver, "marathon", secret) == "AuthenticationCompleted"
    assert driver.post("Call", call) == 202
    driver.connection.close()
    assert driver.post("Call", call) == 401

    assert authenticate(driver, "marathon", secret) == "AuthenticationCompleted"
    file.unlink()
    with contextlib.suppress(ConnectionError):  # the gateway's periodic review may close the connection first
        assert driver.post("Call", call) == 401


def test_a_revoked_secret_ends_the_subscription(master: str, driver: Peer, secret: str, cluster_keys: Path) -> None:
    operator = Connection(master, cluster_keys, timeout_s=LIMIT_S)
    headers = {"Authorization": f"Bearer {register_secret(operator, 'viewer', 'http')}"}
    authenticate(driver, "marathon", secret)
    driver.post("Call", SUBSCRIBE)
    framework_id = driver.expect("FrameworkRegistered")["framework_id"]["value"]
    operator.request(RevokeKeys(new_id(), "marathon"))

    def is_removed() -> bool:
        with contextlib.closing(HTTPConnection(master, timeout=LIMIT_S)) as connection:
            connection.request("GET", f"/frameworks?framework_id={framework_id}", headers=headers)
            response = connection.getresponse()
            return response.status == 200 and bool(json.load(response)["completed_frameworks"])

    until(is_removed, "the framework is removed")


@pytest.mark.parametrize(("is_group", "exit_status"), [(False, libprocess_peer.EXIT_STATUS), (True, 0)])
def test_shutdown_ends_an_executor(driver: Peer, secret: str, is_group: bool, exit_status: int) -> None:
    authenticate(driver, "marathon", secret)
    driver.post("Call", SUBSCRIBE)
    offer = driver.expect("ResourceOffers")["offers"][0]

    def call(kind: str, **payload: Any) -> None:
        assert driver.post("Call", {"type": kind, "framework_id": offer["framework_id"], kind.lower(): payload}) == 202

    task = task_info("t", offer, "sleep 1000")
    executor = {"executor_id": {"value": "e"}, "framework_id": offer["framework_id"], "resources": task["resources"]}
    operation: dict[str, Any]
    if is_group:
        group = {"executor": executor | {"type": "DEFAULT"}, "task_group": {"tasks": [task]}}
        operation = {"type": "LAUNCH_GROUP", "launch_group": group}
    else:
        executor["command"] = task.pop("command") | {"value": f"exec {sys.executable} {libprocess_peer.__file__}"}
        executor["shutdown_grace_period"] = {"nanoseconds": int(LIMIT_S * 1e9)}
        operation = {"type": "LAUNCH", "launch": {"task_infos": [task | {"executor": executor}]}}
    call("ACCEPT", offer_ids=[offer["id"]], operations=[operation])
    state, exited = "", None
    while state != "TASK_KILLED" or exited is None:
        kind, message = driver.receive()
        if kind == "ExitedExecutor":
            exited = (message["executor_id"]["value"], message["status"])
        elif kind == "StatusUpdate":
            status = message["update"]["status"]
            state = status["state"]
            assert state in ("TASK_STARTING", "TASK_RUNNING", "TASK_KILLED"), status
            call("ACKNOWLEDGE", **{name: status[name] for name in ("agent_id", "task_id", "uuid")})
            if state == "TASK_RUNNING":
                (network,) = status["container_status"]["network_infos"]
                assert network["ip_addresses"][0]["ip_address"] == offer["url"]["address"]["ip"]
                call("SHUTDOWN", agent_id=offer["agent_id"], executor_id=executor["executor_id"])

    assert exited == ("e", exit_status << 8)
