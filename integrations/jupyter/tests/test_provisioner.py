"""Kernels on a real cluster, through jupyter_client, `jupyter execute` and Jupyter Server."""

import json
import os
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import websocket
from cluster_view import command_lines, live_tasks, rows, time_limit_ms
from jupyter_client.blocking.client import BlockingKernelClient
from jupyter_client.manager import KernelManager, start_new_kernel

from mesos_actor import InvalidInput
from mesos_actor.testing import LocalCluster

SPECIFICATION = Path(__file__).parents[1] / "cluster"
WAIT_S = 120
TASK_ID = "import os; print(os.environ['MESOS_TASK_ID'])"
type Kernel = tuple[KernelManager, BlockingKernelClient]


@pytest.fixture(scope="module", autouse=True)
def installed(two_agents: LocalCluster) -> None:
    subprocess.run(["jupyter", "kernelspec", "install", "--user", SPECIFICATION], check=True)


@pytest.fixture(autouse=True)
def nothing_is_left(two_agents: LocalCluster) -> Iterator[None]:
    yield
    two_agents.until(lambda: not live_tasks() and not command_lines(f"{two_agents.directory}", "connection.json"))
    assert "kernel forwarder" not in [thread.name for thread in threading.enumerate()]


@pytest.fixture
def kernel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Kernel]:
    monkeypatch.setenv("SERVERS_TOKEN", "private")
    manager, client = start_new_kernel(kernel_name="cluster", startup_timeout=WAIT_S, cwd=str(tmp_path))
    yield manager, client
    client.stop_channels()
    if manager.has_kernel:
        manager.shutdown_kernel(now=True)


def output_of(client: BlockingKernelClient, code: str) -> str:
    messages: list[dict[str, Any]] = []
    reply = client.execute_interactive(code, timeout=WAIT_S, output_hook=messages.append)
    assert reply["content"]["status"] == "ok", reply["content"]
    return "".join(one["content"]["text"] for one in messages if one["msg_type"] == "stream").strip()


def manager_with(**settings: Any) -> KernelManager:
    manager = KernelManager(kernel_name="cluster")
    assert manager.kernel_spec is not None
    manager.kernel_spec.metadata["kernel_provisioner"]["config"].update(settings)
    return manager


def test_the_kernel_is_a_task_in_the_notebooks_directory_and_its_secrets_are_private(
    kernel: Kernel, tmp_path: Path
) -> None:
    manager, client = kernel
    [task] = live_tasks()
    assert output_of(client, TASK_ID) == task["task_id"]
    assert task["resources"]["cpus"] == 1
    assert task["resources"]["mem"] == 1024
    assert output_of(client, "print(os.getcwd(), os.getenv('SERVERS_TOKEN'))") == f"{tmp_path} None"
    path = Path(output_of(client, "import ipykernel; print(ipykernel.get_connection_file())"))
    connection = json.loads(path.read_text())
    assert path.stat().st_mode & 0o777 == 0o600
    assert connection["ip"] == "127.0.0.1"
    assert connection["key"] == manager.session.key.decode()
    for secret in (connection["key"], connection["curve_secretkey"]):
        assert not command_lines(secret)
        assert secret not in output_of(client, "print(*os.environ.values())")


@pytest.mark.parametrize(
    ("cell", "error"),
    [
        ("open('began', 'w').close(); time.sleep(600)", "KeyboardInterrupt"),
        ("assert os.system(': > began; exec sleep 600') == 0", "AssertionError"),
    ],
)
def test_an_interrupt_ends_the_cell_and_keeps_the_kernel(
    kernel: Kernel, two_agents: LocalCluster, tmp_path: Path, cell: str, error: str
) -> None:
    manager, client = kernel
    output_of(client, "import os, time; kept = 42")
    client.execute(cell, stop_on_error=False)
    two_agents.until((tmp_path / "began").exists)
    manager.interrupt_kernel()
    assert client.get_shell_msg(timeout=WAIT_S)["content"]["ename"] == error
    assert output_of(client, "print(kept)") == "42"


def test_a_client_keeps_working_after_a_restart_on_another_agent(kernel: Kernel) -> None:
    manager, client = kernel
    output_of(client, "kept = 42")
    [before] = live_tasks()
    assert manager.provisioner is not None
    manager.provisioner.set_trait("job_options", {"constraints": [f"hostname!={before['hostname']}"]})
    manager.restart_kernel()
    client.wait_for_ready(WAIT_S)
    [after] = live_tasks()
    assert after["hostname"] != before["hostname"]
    assert output_of(client, "print('kept' in globals())") == "False"


def test_a_shutdown_runs_the_kernels_exit_handlers(kernel: Kernel, tmp_path: Path) -> None:
    manager, client = kernel
    output_of(client, "import atexit; atexit.register(lambda: open('ended', 'w').close())")
    [task] = live_tasks()
    manager.shutdown_wait_time = WAIT_S
    manager.shutdown_kernel()
    assert (tmp_path / "ended").exists()
    assert [one["state"] for one in rows("tasks", framework_id=task["framework_id"])] == ["FINISHED"]


def test_a_killed_task_is_a_dead_kernel_that_can_be_restarted(kernel: Kernel, two_agents: LocalCluster) -> None:
    manager, client = kernel
    subprocess.run(["mesos-actor", "kill", output_of(client, TASK_ID)], check=True)
    two_agents.until(lambda: not manager.is_alive())
    manager.restart_kernel(now=True, newports=True)
    client.wait_for_ready(WAIT_S)
    assert output_of(client, "print(6 * 7)") == "42"


def test_a_kernel_that_fits_nowhere_fails_to_start_and_says_why() -> None:
    with pytest.raises(TimeoutError, match="no agent started a kernel with 100 cpus"):
        manager_with(job_options={"cpus": 100}, launch_timeout_s=1).start_kernel()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_misspelt_setting_is_refused() -> None:
    with pytest.raises(ValueError, match="'cpu' is unknown"):
        manager_with(cpu=2).start_kernel()
    with pytest.raises(InvalidInput, match=r"mem: .* give it in job_options"):
        manager_with(mem=2).start_kernel()


def test_options_arrive_and_the_environment_stays_as_it_is(tmp_path: Path) -> None:
    (tmp_path / "src").mkdir()
    (tmp_path / "src/sent").write_text("along")
    name = "{{ x }} $PORT0 {{ copy }}.ipynb"
    manager = manager_with(job_options={"time_limit": "1h", "workdir": str(tmp_path), "cwd": "src"})
    manager.start_kernel(env={"JPY_SESSION_NAME": name})
    client = manager.blocking_client()
    try:
        client.start_channels()
        client.wait_for_ready(WAIT_S)
        assert output_of(client, "print(open('sent').read())") == "along"
        assert output_of(client, "import os; print(os.environ['JPY_SESSION_NAME'])") == name
        assert [time_limit_ms(task) for task in live_tasks()] == [3_600_000]
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)


def test_jupyter_execute_runs_a_notebook(tmp_path: Path) -> None:
    """The example of nbclient's "Using a command-line interface"."""
    cell: dict[str, Any] = {"cell_type": "code", "id": "a", "metadata": {}, "source": TASK_ID}
    cell |= {"execution_count": None, "outputs": []}
    path = tmp_path / "notebook.ipynb"
    path.write_text(json.dumps({"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": [cell]}))
    subprocess.run(["jupyter", "execute", "--kernel_name=cluster", "--inplace", path], check=True)
    [printed] = json.loads(path.read_text())["cells"][0]["outputs"][0]["text"]
    assert len(rows("tasks", task_id=printed.strip())) == 1


def test_jupyter_server_restarts_a_dead_kernel_for_an_open_page_and_ends_it_at_exit(
    two_agents: LocalCluster, tmp_path: Path
) -> None:
    command = [sys.executable, "-m", "jupyter_server", "--allow-root", "--ip=127.0.0.1", "--port=0"]
    environment = {**os.environ, "JUPYTER_TOKEN": "token", "JUPYTER_RUNTIME_DIR": str(tmp_path)}
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as server:
        try:
            two_agents.until(lambda: any(tmp_path.glob("jpserver-*-open.html")), WAIT_S)
            port = json.loads(next(tmp_path.glob("jpserver-*.json")).read_text())["port"]
            two_agents.until(lambda: is_listening(port), WAIT_S)
            url = f"127.0.0.1:{port}/api/kernels"
            with urllib.request.urlopen(f"http://{url}?token=token", b'{"name": "cluster"}', WAIT_S) as answer:
                kernel_id = json.load(answer)["id"]
            page = websocket.create_connection(f"ws://{url}/{kernel_id}/channels?token=token", WAIT_S)
            [first] = live_tasks()
            assert reply_on(page, "1")["status"] == "ok"
            subprocess.run(["mesos-actor", "kill", first["task_id"]], check=True)
            two_agents.until(lambda: any(one["framework_id"] != first["framework_id"] for one in live_tasks()))
            assert reply_on(page, "2")["execution_count"] == 1
            page.close()
        finally:
            server.terminate()
    assert not live_tasks()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def reply_on(page: websocket.WebSocket, code: str) -> Any:
    header = {"msg_id": code, "msg_type": "execute_request", "session": "page", "username": "", "version": "5.3"}
    content = {"code": code, "silent": False}
    page.send(
        json.dumps({"channel": "shell", "header": header, "parent_header": {}, "metadata": {}, "content": content})
    )
    while (message := json.loads(page.recv()))["msg_type"] != "execute_reply":
        pass
    return message["content"]
