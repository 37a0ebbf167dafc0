"""`service`: instances that are kept running, scaled, replaced and removed."""

import json
import os
import signal
import subprocess
import sys
from typing import Any

from tests.cluster.real_cluster import Cluster, is_alive, until


def spec(cluster: Cluster, name: str, words: str = "v1", **fields: object) -> str:
    whole = {
        "name": name,
        "shell": f"echo {words}; exec sleep 86400",
        "cpus": 0.1,
        "mem": 16,
        "kill_grace": "500ms",
        "backoff": "50ms",
        "update": {"healthy_after": "200ms"},
        **fields,
    }
    return cluster.write_file(f"{name}.json", json.dumps(whole))


def until_running(cluster: Cluster, framework_id: str, instances: int, version: int = 0) -> dict[str, Any]:
    """Wait until exactly so many instances live, all of one version; the service."""

    def settled() -> dict[str, Any] | None:
        row = cluster.service(framework_id)
        live = [instance for instance in row.get("copies", []) if instance["task_id"]]
        well = row.get("running") == len(live) == instances and all(instance["version"] == version for instance in live)
        return row if well else None

    found = until(settled, f"{instances} instances of {framework_id} run version {version}")
    assert found is not None
    return found


def test_a_service_is_applied_three_times_at_once_scaled_and_removed(shared: Cluster) -> None:
    file = spec(shared, "web", instances=2, ports=1)
    several = [shared.spawn_cli("service", "apply", "--wait", file) for _ in range(3)]
    endings = [process.ended() for process in several]
    assert [ended.status for ended in endings] == [0] * 3, endings
    (job,) = shared.rows("frameworks", name="web")
    assert {int(ended.out) for ended in endings} == {job["number"]}
    framework_id = job["framework_id"]
    row = until_running(shared, framework_id, 2)
    listed = [one for one in shared.json("service", "list") if one["name"] == "web"]
    ports = [instance["ports"] for instance in row["copies"]]

    assert listed == [{**row, "state": "running"}]
    assert len({port for (port,) in ports}) == 2
    assert shared.ok("service", "scale", "web", "1") == "web: 1 wanted\n"
    before = row["copies"][0]["task_id"]
    assert until_running(shared, framework_id, 1)["copies"][0]["task_id"] == before
    assert shared.ok("service", "remove", "web") == "web: being removed\n"
    until(lambda: shared.framework(framework_id)["state"] == "removed", "the service is gone")
    assert shared.framework(framework_id)["outcome"] == "removed"


def test_a_killed_instance_and_a_killed_scheduler_are_replaced(shared: Cluster) -> None:
    framework_id = shared.apply(spec(shared, "kept", "$$", instances=1))
    (instance,) = until_running(shared, framework_id, 1)["copies"]
    pid = int(until(lambda: shared.ok("logs", instance["task_id"]), "its process id"))
    os.kill(pid, signal.SIGKILL)
    until(
        lambda: shared.service(framework_id)["copies"][0]["task_id"] not in ("", instance["task_id"]),
        "another instance",
    )
    (instance,) = until_running(shared, framework_id, 1)["copies"]
    assert not is_alive(pid)

    (scheduler,) = shared.pids_with("apps.daemon.schedulers service")
    for pid in (*shared.pids_with("apps.daemon.zygote")[:1], scheduler):  # the next one needs a new zygote
        os.kill(pid, signal.SIGKILL)
    shared.ok("service", "scale", "kept", "2")
    assert until_running(shared, framework_id, 2)["copies"][0]["task_id"] == instance["task_id"]
    shared.ok("service", "remove", "kept")


def test_a_changed_service_is_replaced_instance_by_instance_and_never_short(shared: Cluster) -> None:
    framework_id = shared.apply("--wait", spec(shared, "rolling", "v1", instances=3))
    old = [instance["task_id"] for instance in shared.service(framework_id)["copies"]]
    again = shared.apply(spec(shared, "rolling", "v2", instances=3))
    fewest = 3

    def rolled() -> bool:
        nonlocal fewest
        row = shared.service(framework_id)
        fewest = min(fewest, row["running"])
        return not row["update"]["behind"]

    until(rolled, "three instances of the new version")
    new = [instance["task_id"] for instance in shared.service(framework_id)["copies"]]

    assert again == framework_id
    assert fewest == 3
    assert not set(old) & set(new)
    assert shared.ok("logs", new[0]) == "v2\n"
    shared.ok("service", "remove", "rolling")


def test_a_version_that_does_not_come_up_takes_nothing_away_and_is_gone_back_from(shared: Cluster) -> None:
    framework_id = shared.apply("--wait", spec(shared, "typo", instances=2))
    before = [instance["task_id"] for instance in shared.service(framework_id)["copies"]]

    ended = shared.cli("service", "apply", "--wait", spec(shared, "typo", instances=2, shell="exit 7"))

    assert ended.status == 1, ended
    assert "version 1 failed: typo.0.4: Command exited with status 7" in ended.err
    assert "has rolled back to version 0" in ended.err
    assert [instance["task_id"] for instance in shared.service(framework_id)["copies"]] == before
    assert shared.ok("service", "rollback", "--wait", "typo") == "typo: rollback, to run version 0\n"
    assert [instance["task_id"] for instance in shared.service(framework_id)["copies"]] == before
    assert "no other version of typo has run well" in shared.cli("service", "rollback", "typo").err
    shared.ok("service", "restart", "--wait", "typo")
    assert not {instance["task_id"] for instance in shared.service(framework_id)["copies"]} & set(before)
    shared.ok("service", "remove", "typo")


def test_a_corrected_service_runs_at_once(shared: Cluster) -> None:
    """First it is too large for every agent, then it fails and waits for an hour."""
    framework_id = shared.apply(spec(shared, "mended", cpus=1_000))
    until(lambda: shared.service(framework_id)["copies"][0]["failures"] == 0, "its instance waits")
    shared.ok("service", "apply", spec(shared, "mended", shell="exit 1", backoff="1h", backoff_max="1h"))
    until(lambda: shared.service(framework_id)["copies"][0]["failures"] == 2, "it has run and failed")

    shared.ok("service", "apply", "--wait", spec(shared, "mended"))

    shared.ok("service", "remove", "mended")
    until(lambda: shared.framework(framework_id)["state"] == "removed", "the service is gone")


def test_an_instance_is_ready_once_its_sidecar_has_filled_their_volume(shared: Cluster) -> None:
    sidecar = {"name": "fill", "shell": "touch out/page; exec sleep 86400", "mem": 16, "group_volumes": ["www:out"]}
    check = {"command": ["test", "-e", "www/page"], "delay": 0, "interval": "500ms", "timeout": 0}
    file = spec(shared, "pod", sidecar=[sidecar], group_volumes=["www"], readiness_check=check)

    framework_id = shared.apply("--wait", file)

    assert shared.task("pod.0.1")["healthy"] is True
    assert [row["task_id"] for row in shared.rows("endpoints", service="pod")[1:]] == ["pod.0.1"]
    shared.ok("service", "remove", "pod")
    until(lambda: shared.framework(framework_id)["state"] == "removed", "the service is gone")


def test_a_secret_reaches_a_step_and_a_check_and_is_not_removed_while_in_use(shared: Cluster) -> None:
    command = [sys.executable, "-m", "mesos_actor", "secret", "set", "shop-token"]
    subprocess.run(command, input=b"pw\n", env=shared.environment(), check=True, capture_output=True)
    fields = {
        "secret_env": {"TOKEN": "shop-token"},
        "group_volumes": ["kept"],
        "template": [{"path": "conf/instance", "text": "{{ copy }}"}],
        "init": [{"name": "first", "shell": 'echo "$TOKEN" > kept/token', "mem": 16}],
        "readiness_check": {"shell": 'test "$TOKEN.$(cat kept/token conf/instance | xargs)" = "pw.pw {{ copy }}"'},
    }
    shared.ok("service", "apply", "--wait", spec(shared, "shop", "v1", **fields))
    refused = shared.cli("secret", "remove", "shop-token")
    assert refused.status == 1 and "the service job shop" in refused.err
    shared.ok("service", "apply", spec(shared, "shop", "v2"))
    refused = shared.cli("secret", "remove", "shop-token")
    assert refused.status == 1 and "shop would roll back" in refused.err
    shared.ok("secret", "remove", "shop-token", "--force")
    shared.ok("service", "remove", "shop")


def test_the_logs_of_an_instance_that_has_not_started_say_so(shared: Cluster) -> None:
    shared.apply(spec(shared, "early", instances=1, shell="echo {{ service.absent.host }}"))
    shared.until_task("early.0.1", "STAGING")
    ended = shared.cli("logs", "early")
    shared.ok("cancel", "early")

    assert "early.0.1 has not started yet" in ended.err


def test_apply_and_show_name_kill_grace_when_an_instance_had_to_be_killed(shared: Cluster) -> None:
    shared.ok("apply", "--wait", spec(shared, "slow", shell="trap '' TERM; exec sleep 86400"))

    applied = shared.cli("apply", "--wait", spec(shared, "slow"))

    assert "slow.0.1 was killed" in applied.err and "raise kill_grace" in applied.err
    until(lambda: "kill_grace" in shared.cli("show", "slow").out, "the report")
    shared.ok("cancel", "slow")
