"""A machine of the upgraded cluster: a master, an agent or a user's laptop."""

import json
import subprocess
from pathlib import Path
from typing import Any

from mesos_actor.runtime.local_processes import ClusterProcesses, LocalProcess
from tests.cluster.real_cluster import LIMIT_S

PATIENCE_S = 4 * LIMIT_S
SMALL = ("--cpus", "0.1", "--mem", "32", "--shell")


class Host:
    """An installation that can be replaced, and the master or agent that runs from it, if any."""

    def __init__(self, site: ClusterProcesses, releases: Path, name: str, release: str) -> None:
        self.site = site
        self.releases = releases
        self.name = name
        self.installation, self.config = site.directory / f"{name}-opt", site.directory / f"{name}.toml"
        self.program = str(self.installation / "bin/python"), "-m", "mesos_actor"
        self.daemon: LocalProcess | None = None
        self.install(release)

    def install(self, release: str) -> None:
        """What `dpkg -i` does: replace the files, and restart the service."""
        draft = self.installation.with_suffix(".new")
        draft.symlink_to(self.releases / release)
        draft.replace(self.installation)
        self.version = (self.installation / "version").read_text()
        if self.daemon is not None:
            self.stop()
            self.daemon.start()
            self.daemon.wait_ready(PATIENCE_S)
            assert json.loads(self.daemon.ready.read_text())["version"] == self.version

    def stop(self) -> None:
        if self.daemon is not None and self.daemon.is_alive():
            assert self.daemon.stop() == 0, self.daemon.tail()

    def start(self, settings: str, *once: str) -> None:
        self.config.write_text(f'work_dir = "{self.site.directory / self.name}"\n{settings}\n')
        command = [*self.program, "start", "--config", str(self.config), "--ready-file", f"{self.name}.ready"]
        self.daemon = LocalProcess(self.name, self.site.directory, command, self.site.environment())
        self.daemon.start(*once)

    def attempt(self, *command: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command that may fail."""
        cwd, env = self.site.directory, self.site.environment()
        return subprocess.run(
            command, input=given, cwd=cwd, env=env, capture_output=True, text=True, timeout=PATIENCE_S
        )

    def execute(self, *command: str, given: str = "") -> str:
        """The standard output of a command that must end well."""
        ended = self.attempt(*command, given=given)
        assert ended.returncode == 0, f"on {self.name}: {ended}"
        return ended.stdout

    def command(self, *arguments: str) -> list[str]:
        """A command that asks the cluster, with patience for a busy machine."""
        at = arguments.index("--") if "--" in arguments else len(arguments)
        return [*self.program, *arguments[:at], "--timeout", f"{LIMIT_S}s", *arguments[at:]]

    def ok(self, *arguments: str, given: str = "") -> str:
        """The standard output of such a command, which must end well."""
        return self.execute(*self.command(*arguments), given=given)

    def fails(self, *arguments: str) -> str:
        """The standard error of such a command, which must fail."""
        ended = self.attempt(*self.command(*arguments))
        assert ended.returncode != 0, f"on {self.name}: {ended}"
        return ended.stderr

    def rows(self, *arguments: str) -> Any:
        return json.loads(self.ok(*arguments, "--json"))
