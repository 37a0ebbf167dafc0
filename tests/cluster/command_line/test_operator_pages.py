"""The `mesos-actor` commands on the operators' pages work on a real cluster.

scripts/release/try-install runs the other commands.
"""

import re
import shlex
import shutil
from pathlib import Path
from urllib.request import urlopen

import pytest

from mesos_actor.apps.cli import app
from tests.cluster.real_cluster import until
from tests.cluster.real_masters import Masters

DOCS = Path(__file__).resolve().parents[3] / "docs"
OPERATE = (
    "configuration",
    "isolation",
    "keys",
    "monitoring",
    "production",
    "recovery",
    "troubleshooting",
    "upgrading",
    "maintenance",
)
RULES = (DOCS / "reference/access.md", DOCS / "reference/hosts.md", DOCS / "reference/problems.md")
PAGES = (DOCS / "work/page.md", *RULES, *(DOCS / f"operate/{name}.md" for name in OPERATE))
"""The commands of maintenance.md stop an agent, so they come last. test_teams.py follows teams.md."""
NAMES = ("run", "exec", "kill", "cancel", "gone", "init", "start", "why")
"""Commands that the pages only name, without the arguments that they need."""
ELSEWHERE = (
    "start --http on --containerizers docker",  # needs Docker Engine
    "keys rotate",  # needs a restart of every process: test_key_rotation.py
    "keys retire",
    "page --link",  # test_sign_in.py
    "join TOKEN",  # test_invitations.py
    "volume move",  # needs a volume
    "drain h7 --deadline 10m --mark-gone",  # would remove a host that later commands need: test_drain.py
    "gone h7",
)
"""The beginnings of commands of which only the options are checked here."""
LAST = (
    "cancel ID",
    "gone AGENT",
    "gone HOST",
    "access set @ads --members alice --roles ads --users ads",
    "access set prometheus --rights view",
)
"""They take away what other commands need."""
ENDLESS = ("page", "events -f")
ADAPTED = {
    "init --client": ("init", "--client", "--key-dir", "client"),
    "start --check": ("start", "--check", "--config", "agent.toml"),
    "trace TASK": ("trace", "t.0"),
    "keys revoke HOST": ("keys", "revoke", "10.0.1.7"),
    "run --health-cmd LINE": ("run", "--health-cmd", "true", "--cpus", "0.1", "--", "true"),
}
"""The arguments of commands whose placeholders mean something else than on the other pages."""


def commands_of(page: Path) -> list[str]:
    """Return the commands in the page's shell blocks and inline code, without comments, redirections and options in
    brackets."""
    text = page.read_text()
    blocks = "".join(re.findall(r"^```(?:sh|console)\n(.*?)^```", text, re.MULTILINE | re.DOTALL))
    found = re.findall(r"^(?:\$ )?mesos-actor (.*)", blocks, re.MULTILINE) + re.findall(r"`mesos-actor ([^`]*)`", text)
    lines = (re.split(r" +[#>\[]", one)[0].replace("$(date +%F)", "today") for one in found)
    return list(dict.fromkeys(lines))


@pytest.mark.thorough
def test_every_command_succeeds(
    tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Masters(tmp_path / "cluster", Path(shutil.copytree(cluster_keys, tmp_path / "own-keys")))
    request.addfinalizer(cluster.close)
    cluster.form()
    cluster.start_agent("h7")
    monkeypatch.chdir(tmp_path)
    for name, value in cluster.environment().items():
        monkeypatch.setenv(name, value)

    def run(*arguments: str) -> None:
        with pytest.raises(SystemExit) as ended:
            app.run(list(arguments))
        assert ended.value.code == 0, shlex.join(arguments)

    web = 'name = "web"\nshell = "exec sleep 999"\ncpus = 0.1\n[[sidecar]]\nname = "clock"\nshell = "exec sleep 999"'
    run("service", "apply", cluster.write_file("web.toml", web), "--wait")
    run("exec", "web.0", "--", "true")  # the instance, although its sidecar runs too
    cluster.start_agent("h8")
    batch, ended = cluster.batch("waits", shell="true", cpus=1_000), cluster.batch("ends", shell="true")
    until(lambda: cluster.rows("tasks", task_id="t.0", framework_id=ended, state="FINISHED"), "a task has ended")
    until(lambda: cluster.cli("trace", "t.0").status == 0, "the history has the task")
    (tmp_path / "agent.toml").write_text('isolation = "process"\nport = 0\nwork_dir = "checked"')
    words = {"HOST": "h7", "TASK": "web.0.1", "SERVICE": "web", "FRAMEWORK": "web", "BATCH": batch, "NAME": "ann"}
    words |= {"sleep.0": "t.0", "ID": batch, "AGENT": cluster.rows("agents", hostname="h8")[0]["agent_id"]}
    words["JOB"] = cluster.batch("fails", shell="exit 3", group="f")
    assert cluster.cli("wait", "fails").status != 0
    commands = [command for page in PAGES for command in commands_of(page)]
    assert len(commands) > 80 and all(any(one.startswith(start) for one in commands) for start in ELSEWHERE)

    for command in sorted(commands, key=lambda one: one in LAST):
        arguments = [
            words.get(word, Path(word).name if word.startswith("/") else word) for word in shlex.split(command)
        ]
        if command in NAMES or command.startswith(ELSEWHERE):
            run(*arguments, "--help")
        elif command.startswith(ENDLESS):
            process = cluster.spawn_cli(*arguments, *("--port", "0") * (arguments[0] == "page"))
            printed = until(process.out, f"{command} prints")
            assert arguments[0] != "page" or b"mesos-actor" in urlopen(printed.strip()).read()
        else:
            if command == "uncordon HOST":
                run("cordon", "h7")
            run(*ADAPTED.get(command, arguments))
