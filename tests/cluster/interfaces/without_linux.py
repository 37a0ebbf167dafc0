"""Runs the client in a process that lacks what macOS lacks, and that records every look at /proc and /sys.

The names to delete come from typeshed, which mypy ships: all that its stubs declare for Linux and not for macOS.
"""

import ast
import importlib
import importlib.util
import os
import selectors
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

STUBS = {"os": "os/__init__", "socket": "_socket"} | {
    name: name for name in ("select", "signal", "fcntl", "resource", "time", "mmap", "errno", "termios")
}
FOR_HOSTS = {"start", "stop"}
"""The commands that run daemons."""
ONLY_LINUX = (
    "mesos_actor.isolation.confinement",
    "mesos_actor.isolation.cgroups",
    "mesos_actor.isolation.launcher.process_tree",
    "mesos_actor.transport.routing.tunnels",
    "mesos_actor.features.gateway.shell.port_sharing",
)
LINUX_PACKAGES = ("cgroupspy", "isal", "pynvml", "re2", "urllib3", "yaml")
"""What setup.cfg installs only on Linux."""
touched: list[str] = []


def declared(body: list[ast.stmt], platform: str) -> Iterator[str]:
    system = SimpleNamespace(platform=platform, version_info=sys.version_info)
    for node in body:
        if isinstance(node, ast.If):
            holds = eval(compile(ast.Expression(node.test), "", "eval"), {"sys": system})  # noqa: S307
            yield from declared(node.body if holds else node.orelse, platform)
        elif isinstance(node, ast.FunctionDef | ast.ClassDef):
            yield node.name
        elif isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
            yield node.target.id


def leave_linux() -> None:
    mypy = importlib.util.find_spec("mypy")
    assert mypy is not None and mypy.origin is not None
    for name, stub in STUBS.items():
        body = ast.parse((Path(mypy.origin).parent / f"typeshed/stdlib/{stub}.pyi").read_text()).body
        for missing in set(declared(body, "linux")) - set(declared(body, "darwin")):
            vars(importlib.import_module(name)).pop(missing, None)
    for name in LINUX_PACKAGES:
        sys.modules[name] = None
    selectors.__dict__["DefaultSelector"] = selectors.PollSelector
    assert not any(hasattr(os, name) for name in ("O_PATH", "pidfd_open", "pipe2", "sched_getaffinity"))

    def record(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
            touched.append(str(arguments[0]))

    sys.addaudithook(record)


def command(*words: str) -> None:
    from mesos_actor.apps.cli.app import run

    try:
        run(list(words))
    except SystemExit as ended:
        assert not ended.code, words


def use_the_client() -> None:
    import mesos_actor
    from mesos_actor.apps.cli.commands import COMMANDS
    from mesos_actor.apps.terminal import screen

    for name in COMMANDS.keys() - FOR_HOSTS:
        command(name, "--help")
    for name in dir(mesos_actor):
        getattr(mesos_actor, name)
    command("run", "--name", "portable", "--cpus", "0.1", "--", "echo", "hello")
    for line in ("logs -f portable", "wait portable", "files ls portable", "show portable", "status", "jobs", "hosts"):
        command(*line.split())
    command("init", "--client", "--key-dir", "new-keys")
    command("sim", "--runs", "1")
    with screen._waiting() as wait:
        wait(0)
    with mesos_actor.Commands() as commands:
        assert commands.start(["echo", "x"], cpus=0.1).output().read() == b"x\n"
    with mesos_actor.ClusterExecutor(cpus=0.1, mem=64, max_workers=1) as pool:
        while not (call := pool.submit(abs, -1)).result() or not call.task_id.startswith("calls."):
            pass
        assert pool.submit(bytes, 1 << 20).result() == bytes(1 << 20)

    class Echo(mesos_actor.Actor):
        def echo(self, text: str) -> str:
            return text

    for cluster in (mesos_actor.Cluster(namespace="portable"), mesos_actor.InProcessCluster()):
        with cluster:
            assert cluster.spawn(Echo).ask(Echo.echo, "x").result() == "x"
    command("cancel", "actors-portable")


if __name__ == "__main__":
    leave_linux()
    use_the_client()
    assert not touched, touched
    assert not (loaded := [name for name in sys.modules if name.startswith(ONLY_LINUX)]), loaded
