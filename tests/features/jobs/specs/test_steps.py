"""The keys that join the groups of a batch: `defaults`, `hand_on` and `files_from`."""

from pathlib import Path

import pytest

from mesos_actor import InvalidInput
from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import MAX_HANDED_FOLDERS, batch_spec


def steps(maker=None, reader=None, **keys):
    first = {"name": "map", "shell": "x", "hand_on": "out"} | (maker or {})
    second = {"name": "reduce", "shell": "x", "after": ["map"], "files_from": ["map"]} | (reader or {})
    return {"name": "b", "task": [first, second], **keys}


def test_a_groups_own_keys_replace_the_defaults_and_tables_are_merged() -> None:
    defaults = {"retries": 2, "command": ["y"], "env": {"A": "1", "B": "1"}}
    data = steps(reader={"retries": 0, "env": {"B": "2"}}, defaults=defaults)

    first, second = batch_spec(data).task

    assert first.retries == 2
    assert second.retries == 0
    assert first.env == {"A": "1", "B": "1"}
    assert second.env == {"A": "1", "B": "2"}
    assert not first.command


def test_a_run_of_a_cron_job_has_its_time_beside_the_default_variables() -> None:
    spec = cron_spec(steps(defaults={"env": {"A": "1"}}, schedule="@daily"))

    assert batch_spec(spec.run_keys({"TIME": "now"})).task[0].env == {
        "A": "1",
        "TIME": "now",
        "MESOS_ACTOR_TIME_ZONE": "UTC",
    }


def test_a_file_among_the_defaults_is_sent_for_each_group(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "step.py").write_text("pass")

    groups = batch_spec(with_local_files(steps(defaults={"uris": ["step.py"]}), ".")).task

    assert [[file.name for file in group.files] for group in groups] == [["step.py"]] * 2


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (steps(defaults={"retrys": 1}), "defaults.retrys: unknown key"),
        (steps(defaults={"name": "x"}), "each group needs a name of its own"),
        (steps(reader={"after": []}), "'map' is not a group in `after`"),
        (steps(maker={"hand_on": ""}), "map hands nothing on"),
        (steps(maker={"hand_on": "a/b"}), "not the name of a folder at the top"),
        (steps(maker={"checkpoint": "state"}), "name its checkpoint, state"),
        (steps(maker={"checkpoint": "out", "gang": True}), "spread over its hosts"),
        (steps(maker={"user": "other"}), "runs as another user"),
        (steps(maker={"instances": MAX_HANDED_FOLDERS + 1}), "at most 2,000 instances"),
        (steps(reader={"hand_on": "from"}), "give your folder another name"),
        (steps(reader={"cwd": "/data"}), "not in cwd"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(data, text) -> None:
    with pytest.raises(InvalidInput, match=text):
        batch_spec(data)


@pytest.mark.parametrize(
    ("default", "own", "line"),
    [("mem = 'x1'", "", 3), ("uris = ['no-such-file']", "", 3), ("mem = 64", "mem = 'x1'", 7)],
)
def test_a_mistake_has_the_line_on_which_its_key_is_written(default: str, own: str, line: int) -> None:
    text = f"name = 'b'\n[defaults]\n{default}\n[[task]]\nname = 't'\nshell = 'x'\n{own}"

    def read() -> None:
        source = JobFile(Path("b.toml"), text)
        with source.located():
            batch_spec(source.data)

    with pytest.raises(InvalidInput, match=f"^b.toml:{line}: "):
        read()


def test_a_variable_is_refused_where_an_item_would_replace_a_part_of_it() -> None:
    variables = FileVariables({"options": "{}"})
    env = {"OPTIONS": "{{ var.options }}"}

    assert variables.fill(steps(maker={"env": env}))["task"][0]["env"] == {"OPTIONS": "{}"}
    with pytest.raises(InvalidInput, match="would put its item in place of"):
        variables.fill(steps(maker={"each": ["a"]}, defaults={"env": env}))
