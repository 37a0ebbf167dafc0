"""The tutorial works as it is printed, and so do the README's service and the first program of the guide to
schedulers. Under root, an invited member of a team types them."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import become_member
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

ROOT = Path(__file__).resolve().parents[3]
TUTORIAL = (ROOT / "docs/start/tutorial.md").read_text()
FIRST_SCHEDULER = (ROOT / "docs/python/schedulers.md").read_text().split("```python")[1].split("```")[0]


def python(cluster: Cluster, *arguments: str) -> str:
    command, env = [sys.executable, *arguments], cluster.environment()
    return subprocess.check_output(command, cwd=cluster.directory, env=env, text=True, timeout=2 * LIMIT_S)


def words(line: str) -> list[str]:
    """The words that are the same in every run: those without digits, and no bars."""
    return [word for word in line.split() if re.fullmatch(r"[A-Za-z:;,-]{2,}", word)]


def has_line(printed: str, shown: str) -> bool:
    """Whether one printed line has the words of the shown one, in their order."""
    return any(all(word in rest for word in words(shown)) for rest in map(iter, map(words, printed.splitlines())))


def once_reported(cluster: Cluster, arguments: list[str], shown: str) -> str:
    """Repeat a question until it has the shown answer: schedulers report their progress a moment after a change."""

    def answer() -> str:
        printed = cluster.ok(*arguments)
        return printed if all(has_line(printed, line) for line in shown.splitlines()) else ""

    return until(answer, f"{arguments[0]} prints\n{shown}")


def follow_the_readme(cluster: Cluster) -> None:
    """Apply its service, and remove that again."""
    readme = (ROOT / "README.md").read_text()
    (service,) = re.findall(r"```toml\n(.*?)```", readme, re.DOTALL)
    job = cluster.apply(cluster.write_file("readme.toml", service))
    until(lambda: len(cluster.rows("tasks", framework_id=job, state="RUNNING")) == 3, "its instances run")
    cluster.ok("cancel", job)


@pytest.mark.readme
def test_each_command_prints_what_the_page_shows(bare: Cluster) -> None:
    for name, text in re.findall(r"```\w+\n# (\S+)\n(.*?)```", TUTORIAL, re.DOTALL):
        bare.write_file(name, text)
    ports = ",".join(f"{port}-{port}" for port in free_ports(5))
    work_dir = ("--work-dir", str(bare.directory / "work"))
    steps = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", TUTORIAL, re.MULTILINE)
    assert len(steps) > 12

    for line, shown in steps:
        program, command, *arguments = shlex.split(line)
        if program == "python3":
            printed = python(bare, command)
            assert printed == shown
            assert "hello FINISHED" in python(bare, "-c", FIRST_SCHEDULER)
        elif command == "start":
            options = ("--port", "0", "--hostname", "laptop", "--resources", f"cpus:2;mem:2048;ports:[{ports}]")
            started = bare.start("cluster", *options, *work_dir)
            bare.masters = bare.ready("cluster")["address"]
            until(lambda: "stop" in started.out(), "start has greeted")  # noqa: B023
            printed = started.out()
            become_member(bare)
            follow_the_readme(bare)
        elif command == "page":
            printed = until(bare.spawn_cli("page", "--port", "0").out, "page prints its link")
            assert "/page/?token=" in printed
        elif command in ("show", "status", "jobs"):
            printed = once_reported(bare, [command, *arguments], shown)
        else:
            run = bare.in_terminal if command in ("apply", "submit") else bare.cli
            ended = run(command, *arguments, *work_dir * (command == "stop"))
            assert ended.status == 0, (line, ended)
            printed = ended.err + ended.out
        assert [one for one in shown.splitlines() if not has_line(printed, one)] == [], (line, printed)
