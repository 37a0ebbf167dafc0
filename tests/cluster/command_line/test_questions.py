"""The questions of docs/work/watching.md get their answers from a real cluster, in a narrow and in a wide terminal."""

import json
import re
import time
from pathlib import Path

import pytest

from mesos_actor.apps.cli import app
from tests.cluster.real_cluster import Cluster, gate, until

DOCS = Path(__file__).parents[3] / "docs/work"
ANSWERS = {
    "What needs me now?": ("CRITICAL: pay keeps failing", r"mesos-actor logs --stderr pay\.0\.", "1 cordoned"),
    "Which service is unhealthy, and why?": ("pay keeps failing", "wrong password"),
    "Why does a task wait?": ("A quota holds the job back: role 'ml' consumes gpus:2 of its limit of 2",),
    "When does my job start, and who goes first?": ("train", "ml ", "RANK"),
    "Who holds the GPUs?": ("GPUS .*train .* 32 MiB 2 .*pay ",),
    "What changed at 03:10?": ("agent-cordoned", "new memory"),
    "Which host is broken?": ("h2 disconnected,cordoned", "new memory"),
    "When will a batch end?": ("Progress: 1/5 finished, 2 running. At this speed the job ends in ",),
    "Is a team or a user at a limit?": ("ml ", "2/2"),
    "Who leads, and does a master lag?": (r"\* leader", "LAG"),
    "What does a task print?": ("connecting",),
    "Who requested that?": ("cluster 127.0.0.1", "limits=gpus:2"),
    "Which host has free capacity?": (r"h1 active .* 0\.[23]/4",),
    "What runs on this host?": (r"part.1 \d train", r"part.2 \d train"),
    "Which task uses the most memory?": (r"part\.1 .* [KM]iB .*train h1",),
    "Why did a task fail?": (r"pay.0.1 \d pay", "Command exited with status 3", "wrong password"),
}
"""Question -> patterns in the output of its commands, which is one line with single spaces."""


def questions_of(page: str) -> dict[str, list[str]]:
    """Return the commands in each row of the page's table of questions."""
    rows = re.findall(r"^\| (.*\?) \| (.*) \|$", (DOCS / page).read_text(), re.MULTILINE)
    return {question: re.findall(r"`mesos-actor ([^`]+)`", answer) for question, answer in rows}


def test_the_terminal_has_the_questions_of_the_web_page() -> None:
    questions = questions_of("watching.md")

    assert list(questions) == list(ANSWERS)
    assert list(questions)[:11] == list(questions_of("page.md"))
    assert all(1 <= len(commands) <= 2 for commands in questions.values())


def test_each_question_is_answered_within_the_terminal(
    bare: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def printed(*arguments: str) -> str:
        with pytest.raises(SystemExit) as ended:
            app.run(list(arguments))
        out, err = capsys.readouterr()
        is_critical = arguments[0] == "status" and "CRITICAL" in out
        assert ended.value.code == (3 if is_critical else 0), (arguments, err)
        return out

    def progress() -> tuple[int, int]:
        counts = bare.framework(batch).get("progress", {})
        return counts.get("done", 0), counts.get("running", 0)

    began = time.strftime("%FT%T", time.localtime(time.time() - 1))
    bare.start_master()
    bare.start_agent("h1", resources="cpus:4;mem:1024;gpus:4")
    broken = bare.start_agent("h2")
    for name in app.CLIENT_VARIABLES & bare.environment().keys():
        monkeypatch.setenv(name, bare.environment()[name])
    printed("cordon", "h2", "--reason", "new memory")
    broken.kill()
    printed("quota", "set", "ml", "--limit", "gpus:2")
    service = {"name": "pay", "cpus": 0.1, "shell": "echo connecting; echo wrong password >&2; exit 3"}
    printed("service", "apply", bare.write_file("pay.json", json.dumps(service)))
    line = f"[ $MESOS_ACTOR_INDEX = 0 ] || exec sleep 86406; {gate(tmp_path / 'go')}"
    part = {"name": "part", "shell": line, "instances": 5, "cpus": 0.1, "mem": 16, "gpus": 1}
    spec = {"name": "train", "role": "ml", "task": [part]}
    batch = bare.id_of(printed("submit", bare.write_file("train.json", json.dumps(spec))))
    until(lambda: progress() == (0, 2), "the batch has reported its start")
    (tmp_path / "go").touch()
    until(lambda: progress() == (1, 2), "one instance has ended, and the next runs")
    bare.until_task("part.2", "RUNNING")
    until(lambda: bare.rows("problems", kind="service-failing"), "the service fails")
    until(lambda: bare.rows("agents", state="disconnected"), "h2 is away")

    words = {"BATCH": "train", "TASK": "pay.0.1", "03:05": began}
    words["03:15"] = time.strftime("%FT%T", time.localtime(time.time() + 3_600))
    for columns in (80, 160):
        monkeypatch.setenv("COLUMNS", str(columns))
        for question, commands in questions_of("watching.md").items():
            words["HOST"] = "h2" if "broken" in question else "h1"
            text = "".join(printed(*(words.get(word, word) for word in command.split())) for command in commands)
            assert max(map(len, text.splitlines())) <= columns, text
            missing = [one for one in ANSWERS[question] if not re.search(one, " ".join(text.split()))]
            assert not missing, f"{question}\n{text}"
        for command in ("why h1", "registry show", "service list"):
            assert max(map(len, printed(*command.split()).splitlines())) <= columns, command
