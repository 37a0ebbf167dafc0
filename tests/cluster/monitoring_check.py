"""Run by scripts/checks/monitoring: scrapes a real cluster with Prometheus, and receives its traces with otel-tui."""

import contextlib
import importlib
import json
import os
import pty
import shutil
import subprocess
import sys
import tempfile
import termios
import threading
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.real_cluster import Cluster, until
from tests.patience import PATIENCE_S

EXAMPLES = Path(__file__).resolve().parents[2] / "examples" / "monitoring"
LIMIT_S = 120
ROWS, COLUMNS = 45, 170


def get(url: str, secret: str = "") -> bytes:
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {secret}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_S) as response:
        return bytes(response.read())


def run(stack: contextlib.ExitStack, *command: str, **options: Any) -> None:
    process = stack.enter_context(subprocess.Popen(command, **options))
    stack.callback(process.kill)


def start_receiver(stack: contextlib.ExitStack, http_port: int, grpc_port: int) -> Callable[[str], str]:
    """Start otel-tui on a pseudo-terminal. Returns a function that types keys and returns the screen."""
    pyte = importlib.import_module("pyte")
    screen = pyte.Screen(COLUMNS, ROWS)
    stream, (ours, its) = pyte.ByteStream(screen), pty.openpty()
    termios.tcsetwinsize(its, (ROWS, COLUMNS))
    command = (
        "otel-tui",
        "--host=127.0.0.1",
        f"--http={http_port}",
        f"--grpc={grpc_port}",
        "--disable-internal-metrics",
    )
    run(stack, "setsid", "--ctty", *command, stdin=its, stdout=its, stderr=its, env=os.environ | {"TERM": "xterm"})

    def read() -> None:
        while True:
            stream.feed(os.read(ours, 65_536))

    def press(keys: str) -> str:
        os.write(ours, keys.encode())
        return "\n".join(screen.display)

    threading.Thread(target=read, daemon=True).start()
    return press


def start_prometheus(stack: contextlib.ExitStack, cluster: Cluster, secret: str, port: int) -> Callable[..., Any]:
    """Start Prometheus with the example's configuration. Returns a function that calls its API."""
    directory = shutil.copytree(EXAMPLES, cluster.directory / "prometheus")
    targets = {"masters": cluster.masters.split(","), "agents": [cluster.ready(h)["agent_http"] for h in ("h1", "h2")]}
    for name, hosts in targets.items():
        (directory / f"{name}.yml").write_text(json.dumps([{"targets": hosts}]))
    (directory / "secret").write_text(secret)
    settings = directory / "prometheus.yml"
    settings.write_text(settings.read_text().replace("scheme: https", "scheme: http"))  # this cluster is on loopback
    subprocess.run(["promtool", "check", "config", "prometheus.yml"], cwd=directory, check=True)
    for host in (*targets["masters"], *targets["agents"]):
        lines = get(f"http://{host}/metrics", secret).splitlines(keepends=True)
        own = b"".join(line for line in lines if b"mesos_actor_" in line)  # Mesos' names break the naming rules
        subprocess.run(["promtool", "check", "metrics"], input=own, check=True)
    files = ("--config.file=prometheus.yml", "--storage.tsdb.path=data")
    run(stack, "prometheus", *files, f"--web.listen-address=127.0.0.1:{port}", "--log.level=warn", cwd=directory)

    def api(path: str, **parameters: str) -> Any:
        with contextlib.suppress(OSError):  # it is starting
            return json.loads(get(f"http://127.0.0.1:{port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))[
                "data"
            ]
        return {"result": [], "alerts": []}

    until(lambda: len(api("query", query="up == 1")["result"]) == 5, "all five targets are scraped", LIMIT_S)
    return api


def check_trace(cluster: Cluster, press: Callable[[str], str]) -> None:
    cluster.ok("run", "--name", "traced", "--", "sleep", "0.3")
    task_id = until(lambda: cluster.json("history", "--state", "finished"), "the task has ended")[0]["task_id"]
    print(cluster.ok("trace", task_id))
    task = cluster.json("trace", task_id)
    until(lambda: "mesos-actor" in press(""), "the receiver shows a trace", LIMIT_S)
    press("\r")
    words = (task["trace_id"], task["cause"], "queue", "dispatch", "run")
    until(lambda: all(word in press("") for word in words), "the receiver shows the task's steps", LIMIT_S)
    print(press(""))


def check_alert(cluster: Cluster, api: Callable[..., Any]) -> None:
    def firing() -> list[Any]:
        return [one for one in api("alerts")["alerts"] if one["state"] == "firing" and "kind" in one["labels"]]

    alerts = until(firing, "the problem's alert fires", LIMIT_S)
    problems = {row["kind"]: row for row in cluster.rows("problems")}
    for alert in alerts:
        words, problem = alert["annotations"], problems[alert["labels"]["kind"]]
        print(alert["labels"], words)
        assert words["summary"] == problem["title"]
        assert words["command"] == problem["command"]
        assert words["description"] == f"{problem['text']} {problem['remedy']}"


def check_dashboard(api: Callable[..., Any]) -> None:
    for panel in json.loads((EXAMPLES / "dashboard.json").read_text())["panels"]:
        for target in panel.get("targets", ()):
            found = api("query", query=target["expr"].replace("$__rate_interval", "5m"))["result"]
            values = [one["value"][1] for one in found]
            print(f"{panel['title']}: {' '.join(value[:9] for value in values)}")
            assert values and "NaN" not in values, target["expr"]


def main(stack: contextlib.ExitStack) -> None:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    subprocess.run([sys.executable, "-m", "mesos_actor", "init", "--key-dir", directory / "keys"], check=True)
    cluster = Cluster(directory / "cluster", directory / "keys")
    stack.callback(cluster.close)
    http_port, grpc_port, prometheus_port, *ports = free_ports(6)
    press = start_receiver(stack, http_port, grpc_port)
    cluster.masters = ",".join(f"127.0.0.1:{port}" for port in ports)
    for port in map(str, ports):
        options = ("--initialize", "--http", "on", "--otlp-endpoint", f"http://127.0.0.1:{http_port}")
        cluster.start(port, "--port", port, "--work-dir", str(directory / port), *options, wait=False)
    agents = [cluster.start_agent(name, "--http", "on", "--agent-http-port", "0") for name in ("h1", "h2")]
    secret = cluster.ok("init", "--http", "prometheus").strip()
    check_trace(cluster, press)
    api = start_prometheus(stack, cluster, secret, prometheus_port)
    cluster.batch("long", shell="sleep 600", instances=4)
    cluster.batch("broken", shell="sleep 1; false", instances=12)
    until(lambda: len(cluster.json("history", "--state", "failed")) == 12, "the batch has failed", LIMIT_S)
    agents[1].kill()
    check_alert(cluster, api)
    check_dashboard(api)
    print("Prometheus, the alert rules, the dashboard's queries and the traces work")


if __name__ == "__main__":
    with contextlib.ExitStack() as exits:
        main(exits)
