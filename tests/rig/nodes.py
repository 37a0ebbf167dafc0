"""The long-running programs that faults are aimed at."""

import contextlib
import sys
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from tests.cluster.separate_hosts import Host, wait_until

Kind = Literal["master", "agent", "client"]
START_LIMIT_S = 120
PROGRAMS = Path(__file__).resolve().with_name("programs")
_WATCH = """sh -c 'echo $$ >"$0.pid"; exec "$@"' "$0" "$@"; echo $? >"$0.status" """
"""Runs a command, and leaves its process id and its exit status in files named after $0."""


def program(name: str, *arguments: str | Path) -> tuple[str, ...]:
    """Return the command that runs one of the rig's own programs."""
    return sys.executable, str(PROGRAMS / f"{name}.py"), *map(str, arguments)


@dataclass(eq=False)
class Node:
    """A master, an agent or a user's program. It has its host to itself, unless it is an agent that was cloned."""

    kind: Kind
    name: str
    host: Host
    command: tuple[str, ...]
    _log_start_bytes: int = 0

    @property
    def work_dir(self) -> Path:
        return self.host.disk / self.name

    def _file(self, suffix: str) -> Path:
        return self.host.disk / f"{self.name}.{suffix}"

    def spawn(self, *options: str) -> None:
        for suffix in ("pid", "ready", "status"):
            self._file(suffix).unlink(missing_ok=True)
        if self.kind != "client":
            options += ("--work-dir", self.name, "--ready-file", f"{self.name}.ready", "--log-json")
        self._log_start_bytes = self.host.log.stat().st_size
        self.host.spawn("sh", "-c", _WATCH, self.name, *self.command, *options)

    def wait_ready(self) -> None:
        """Raises ChildProcessError if the program ends instead."""
        sign = self._file("pid" if self.kind == "client" else "ready")
        wait_until(lambda: sign.exists() or self.has_ended(), f"{self.name} starts", START_LIMIT_S)
        self.check_alive()

    def has_ended(self) -> bool:
        status = self._file("status")
        return status.exists() and status.stat().st_size > 0

    def check_alive(self) -> None:
        """Raises ChildProcessError, with the program's last words, if the program has ended."""
        if self.has_ended():
            raise ChildProcessError(f"{self.name} has ended by itself:\n{self._read_last_words()}")

    def wait_for_success(self, limit_s: float) -> None:
        wait_until(self.has_ended, f"{self.name} finishes its work", limit_s)
        if int(self._file("status").read_text()):
            raise ChildProcessError(f"{self.name} has failed:\n{self._read_last_words()}")

    def _read_last_words(self) -> str:
        return self.host.log.read_bytes()[self._log_start_bytes :].decode(errors="replace")[-2_000:]

    def signal(self, name: str) -> None:
        self.check_alive()
        self.host.run("sh", "-c", f"kill -{name} $(cat {self.name}.pid)")

    @contextlib.contextmanager
    def meddled_with(self, script: str) -> Generator[None]:
        """Run a shell script on the host during the block. `$daemon` is the program's process id. Raises
        ChildProcessError if the script ends by itself."""
        command = ("sh", "-c", f"daemon=$(cat {self.name}.pid); {script}")
        helper = Node("client", f"{self.name}-meddler", self.host, command)
        helper.spawn()
        helper.wait_ready()
        yield
        helper.kill()

    def kill(self) -> None:
        self.signal("KILL")
        wait_until(self.has_ended, f"{self.name} dies", pause_s=0.02)
