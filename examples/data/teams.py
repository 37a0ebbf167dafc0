"""The people of the example, and the commands that they type."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hosts import AGENTS, LIMIT_S, Hosts

Row = dict[str, Any]
POLL_S = 2
START_S = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - START_S:4.0f} s  {text}", flush=True)


def check(is_correct: bool, text: str) -> None:
    if not is_correct:
        sys.exit(f"WRONG: {text}")
    say(f"correct: {text}")


def wait_until(is_reached: Callable[[], object], what: str) -> None:
    say(f"waiting until {what}")
    deadline_s = time.monotonic() + LIMIT_S
    while not is_reached():
        if time.monotonic() > deadline_s:
            sys.exit(f"not within {LIMIT_S} s: {what}")
        time.sleep(POLL_S)


@dataclass(frozen=True)
class Person:
    name: str
    hosts: Hosts
    directory: Path
    variables: tuple[str, ...] = ()

    def run(self, line: str) -> str:
        """Return the output of a line for the shell. Exits if it fails."""
        ended = self.hosts.run("env", "-C", str(self.directory), *self.variables, "sh", "-c", line)
        if ended.returncode:
            sys.exit(f"{self.name}$ {line}: status {ended.returncode}\n{ended.stdout}{ended.stderr}")
        return ended.stdout.strip()

    def type(self, line: str) -> str:
        """Like `run`, and shows the line."""
        say(f"{self.name}$ {line}")
        return self.run(line)

    def rows(self, listing: str) -> list[Row]:
        rows: list[Row] = json.loads(self.run(f"mesos-actor {listing} --json"))
        return rows

    def running(self, prefix: str) -> list[Row]:
        """Return the running tasks whose id begins so."""
        tasks = self.rows("tasks")
        return [task for task in tasks if task["task_id"].startswith(prefix) and task["state"] == "RUNNING"]

    def history(self, prefix: str = "") -> list[Row]:
        return [task for task in self.rows("history --limit 0") if task["task_id"].startswith(prefix)]


class Teams:
    """Alice of the team `ads` and Wendy of `web`, who work in a directory that all hosts share."""

    def __init__(self, hosts: Hosts, directory: Path) -> None:
        self.hosts = hosts
        self.directory = directory
        self.operator = Person("operator", hosts, directory)
        wait_until(lambda: len(self.operator.rows("agents --timeout 1m")) == len(AGENTS), "all hosts have joined")
        self.alice = self._invite("alice", "ads", "nobody")
        self.wendy = self._invite("wendy", "web", "daemon")

    def _invite(self, name: str, team: str, unix_user: str) -> Person:
        member = Person(name, self.hosts, self.directory, (f"MESOS_ACTOR_KEY_DIR={self.directory}/keys-of-{name}",))
        member.run(self.operator.type(f"mesos-actor invite user {name}"))

        if not _can_run_as(unix_user):
            unix_user = ":agent"
        self.operator.type(f"mesos-actor access set @{team} --members {name} --roles {team} --users {unix_user}")
        return member


def _can_run_as(unix_user: str) -> bool:
    if os.geteuid() != 0:
        return False
    trial = ["sh", "-c", f"{shlex.quote(sys.executable)} -c 'import mesos_actor'"]
    return subprocess.run(trial, user=unix_user, cwd="/", capture_output=True, check=False).returncode == 0
