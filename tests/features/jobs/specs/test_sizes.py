"""A small input that stands for a huge batch is refused before that batch is built."""

import pytest

from mesos_actor.features.job_client.shell.sending import local_files
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.jobs.specs import jobs
from mesos_actor.protocol.errors import InvalidInput

LONG = "x" * 100_000


def groups(count, **defaults):
    tasks = [{"name": f"g{number}"} for number in range(count)]
    return {"name": "b", "task": tasks, "defaults": {"shell": "x", **defaults}}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (groups(2_000, each=[LONG]), "defaults.each: in 2,000 groups"),
        (groups(2_000, env={"A": LONG}), "defaults.env: in 2,000 groups"),
        (groups(2_000, each=["a"] * 1_000), "at most 1000000 instances"),
        ({"name": "b", "task": [{}] * 100_001}, "this batch has 100001"),
    ],
)
def test_groups_are_counted_before_any_is_read(monkeypatch, data, said) -> None:
    monkeypatch.setattr(local_files, "with_configuration", lambda _: pytest.fail("a group was read"))

    with pytest.raises(InvalidInput, match=said):
        local_files.with_local_files(data)


def test_a_default_counts_only_for_the_groups_that_get_it() -> None:
    data = groups(400, cwd=LONG)
    data["task"][1:] = [group | {"cwd": "own"} for group in data["task"][1:]]

    assert len(jobs.with_defaults(data)["task"]) == 400


def test_instances_are_counted_before_any_group_is_checked(monkeypatch) -> None:
    monkeypatch.setattr(jobs.TaskSpec, "check", lambda *_: pytest.fail("a group was checked"))

    with pytest.raises(InvalidInput, match="this batch has 60000000 or more"):
        jobs.batch_spec(groups(100, array="1-600000", instances=600_000))
    with pytest.raises(InvalidInput, match="this batch has 1200000 or more"):
        jobs.batch_spec(groups(100, array="1-600000"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "value"),
    [("uris", ["file"]), ("env_file", "file"), ("table", "file"), ("template", [{"path": "a", "source": "file"}])],
)
def test_a_file_that_many_groups_name_is_not_read_for_all(tmp_path, monkeypatch, key, value) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(local_files, "MAX_EXPANDED_BYTES", 1 << 20)
    (tmp_path / "file").write_text(f"A=1\nB={LONG[:60_000]}\n")

    with pytest.raises(InvalidInput, match=r"task\[1\d\]: with this, the local files add more than 1 MiB"):
        local_files.with_local_files(groups(100, **{key: value}), ".")


@pytest.mark.parametrize("keys", [{"command": ["x", "{}" * 400]}, {"shell": "x", "stdout": "{}" * 400}])
def test_an_item_is_not_multiplied_by_its_placeholders(keys) -> None:
    with pytest.raises(InvalidInput, match="400 placeholders would make a task too large"):
        jobs.batch_spec(local_files.with_local_files({"name": "b", "task": [{"name": "t", "each": [LONG], **keys}]}))


@pytest.mark.slow
@pytest.mark.parametrize("written", [{"cwd": "{{ var.x }}" * 400}, {"each": ["a{{ var.x }}"] * 400}])
def test_a_variable_is_not_multiplied_by_its_uses(written) -> None:
    with pytest.raises(InvalidInput, match="the values of --var add more than 32 MiB"):
        FileVariables({"x": LONG}).fill(written)
