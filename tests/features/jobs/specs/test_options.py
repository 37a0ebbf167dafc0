"""Python's options are the keys of a job file, and each key has a row in the table of the front ends."""

from pathlib import Path
from types import MappingProxyType

import pytest

from mesos_actor import ContainerOptions, InvalidInput, TaskOptions
from mesos_actor.features.jobs.specs import front_ends
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.specs.options import JOB_KEYS, as_parsed, with_options
from mesos_actor.features.jobs.specs.sections import ContainerTable
from tests.cluster.front_ends.table import SCENES

NO_OPTIONS = {"name", "task", "command", "shell", "files", "item_files", "output_marker", "hidden_env"}
"""Every scene has a name and a program, and users do not write the last three."""
OF_A_BATCH = set(BatchSpec.__struct_fields__) - NO_OPTIONS - {"defaults"}  # options describe a single group
OF_A_TASK = set(TaskSpec.__struct_fields__) - NO_OPTIONS - {"after", "hand_on", "files_from"}
ALL_KEYS = OF_A_BATCH | (OF_A_TASK - {"container"}) | {f"container.{key}" for key in ContainerTable.__struct_fields__}


def test_each_key_has_a_type() -> None:
    assert JOB_KEYS == OF_A_BATCH
    assert TaskOptions.__optional_keys__ == OF_A_TASK
    assert ContainerOptions.__optional_keys__ == set(ContainerTable.__struct_fields__)


def test_each_key_has_a_row() -> None:
    assert {row.key for scene in SCENES.values() for row in scene.rows} == ALL_KEYS


@pytest.mark.parametrize("name", ["BATCH", "RUN", "CRON", "SERVICE", "COMMANDS", "CALLS", "ACTORS"])
def test_each_key_is_refused_by_a_front_end_or_in_a_scene_that_it_plays(name: str) -> None:
    refused = set(" ".join(getattr(front_ends, name).refusals).split())
    played = {row.key for scene in SCENES.values() if scene.rows[0].key not in refused for row in scene.rows}

    assert refused | played == ALL_KEYS


def test_python_values_become_those_of_a_file() -> None:
    given = {"uris": (Path("a"),), "env": MappingProxyType({"A": "1"}), "indexes": range(2), "mem": None}

    assert as_parsed(given) == {"uris": ["a"], "env": {"A": "1"}, "indexes": [0, 1]}
    with pytest.raises(InvalidInput, match="cpus: use only"):
        as_parsed({"cpus": object()})


def test_a_tasks_own_keys_replace_the_defaults_but_add_variables_and_files() -> None:
    defaults = {"cpus": 2, "mem": 64, "env": {"A": "1", "B": "1"}, "secrets": ["a"]}
    own = {"cpus": 1, "env": {"B": "2"}, "secrets": ["a", "b"]}

    assert with_options(defaults, own) == {"cpus": 1, "mem": 64, "env": {"A": "1", "B": "2"}, "secrets": ["a", "b"]}


def test_a_task_stays_in_the_default_image_and_another_image_gets_no_login() -> None:
    defaults = {"container": {"image": "private", "pull_secret": "login"}}

    assert with_options(defaults, {"container": {"network": "none"}})["container"]["image"] == "private"
    assert with_options(defaults, {"container": {"image": "other"}})["container"] == {"image": "other"}
