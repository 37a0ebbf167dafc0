"""Suggested commands are quoted, name one task, and get the options that chose the client's cluster."""

import shlex

import pytest

from mesos_actor.apps.terminal.style import Style
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import framework_id
from mesos_actor.protocol.suggestions import command, task_words
from mesos_actor.runtime.chosen_cluster import chosen_by, on_cluster, variables_text
from mesos_actor.runtime.connection import Connection


@pytest.mark.parametrize("word", ["old run", "a;b", "$(id)", "it's", "*", "~", "#", "", "größe"])
def test_a_shell_reads_each_word_as_it_is(word: str) -> None:
    line = command("cancel", word, 7)

    assert line == shlex.join(["mesos-actor", "cancel", word, "7"]).replace("'\"'\"'", "'\\''")


@pytest.mark.parametrize(
    ("task_id", "word"),
    [("t.1", "t.1.0"), ("t.1:log", "t.1.0:log"), ("t.1.2", "t.1.2"), ("t.1.2:log", "t.1.2:log"), ("other", "other")],
)
def test_a_first_attempt_is_not_named_like_its_instance(task_id: str, word: str) -> None:
    assert task_words(framework_id("0" * 16, 12, "0123456789"), task_id) == (word, "--job", "12")


@pytest.mark.parametrize(
    "shown",
    [
        "see: mesos-actor cancel@ 0; mesos-actor submit@ --again 0",
        "`mesos-actor masters@`, or mesos-actor masters add@ h:1.",
        "  $ \x1b[1mmesos-actor run@ -- echo hello\x1b[0m",
        "mesos-actor: install mesos-actor 0.8; mesos-actor start; mesos-actor keys rotate; mesos-actor runs",
        "mesos-actor status --masters h:2; mesos-actor registry export --work-dir DIR; /bin/mesos-actor jobs",
        "command   mesos-actor submit -- true\nsee: mesos-actor why@ 1",
    ],
)
def test_only_commands_that_lack_a_cluster_get_the_options(shown: str) -> None:
    with chosen_by({"--context": "my lab"}):
        text = on_cluster(shown.replace("@", ""))
        assert text == on_cluster(text) == shown.replace("@", " --context 'my lab'")


def test_errors_get_the_options_of_the_outermost_choice() -> None:
    with pytest.raises(NotFound) as raised, chosen_by({"--context": "lab"}), chosen_by({"--masters": "h:1"}):
        raise NotFound("see: mesos-actor jobs")

    assert str(raised.value) == "see: mesos-actor jobs --context lab"


def test_what_the_environment_chooses_is_not_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", "h:1")
    assert Connection("h:1").options() == {}
    with chosen_by(Connection(["h:2", "h:3"], "/my keys", insecure=True).options()):
        assert variables_text() == "MESOS_ACTOR_MASTERS=h:2,h:3 MESOS_ACTOR_KEY_DIR='/my keys' MESOS_ACTOR_INSECURE=1 "


def test_a_narrow_terminal_does_not_break_a_command() -> None:
    lines = Style(width=20).wrap("If it is off: mesos-actor gone 'a, b' --lose results; then wait for the rest.")

    assert lines == ["If it is off:", "mesos-actor gone 'a, b' --lose results;", "then wait for the", "rest."]
