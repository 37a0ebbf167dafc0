"""Every name of Slurm's is in a class, and is treated as its class says."""

import re
from pathlib import Path

import pytest

from mesos_actor.features import slurm
from mesos_actor.features.slurm.known_options import variables
from mesos_actor.features.slurm.known_options.jobs import SRUN
from mesos_actor.features.slurm.known_options.queries import SQUEUE
from mesos_actor.features.slurm.options import BadOption, hint_warnings, parse, with_variables
from scripts.generate.pages.slurm import option_tables
from tests.cluster.slurm.names import find_unclassified, read_record

TABLES = option_tables()
CODE = "".join(
    path.read_text() for path in Path(slurm.__file__).parent.rglob("*.py") if path.parent.name != "known_options"
)


def test_all_names_of_the_real_slurm_are_classified() -> None:
    names = read_record()
    assert {f"{command} options" for command in TABLES} - names.keys() == {"seff options"}
    assert find_unclassified(names) == {}

    names["srun options"].add("--new")
    assert find_unclassified(names) == {"srun options": ["--new"]}


@pytest.mark.parametrize("command", TABLES)
def test_an_option_is_treated_as_its_one_class_says(command: str) -> None:
    table = TABLES[command]
    for option in table.options:
        assert all(table.by_name[name] is option for name in option.names), option.name
        assert table.by_letter.get(option.letter, option) is option, option.name

        words = [f"--{option.name}", "1"]
        if option.row.support == "refused":
            with pytest.raises(BadOption) as refusal:
                parse(table, words)
            assert str(refusal.value) == f"--{option.name} is not supported; {option.row.note}"
        else:
            options, _ = parse(table, words)
            assert bool(hint_warnings(table, options)) == (option.row.support == "hint"), option.name


@pytest.mark.parametrize("command", TABLES)
def test_a_variable_is_treated_like_its_option(command: str) -> None:
    table = TABLES[command]
    for variable, option in table.by_variable.items():
        if option.row.support == "refused":
            with pytest.raises(BadOption, match=f"^{variable} is set, but --{option.name} is not supported"):
                with_variables(table, {variable: "1"}, {})
        else:
            assert with_variables(table, {variable: "1"}, {}).keys() == {option.name}
            assert with_variables(table, {variable: "1"}, {option.name: "2"}) == {option.name: "2"}


def test_every_supported_option_occurs_in_the_code() -> None:
    texts = set(re.findall(r'"([\w-]+)"', CODE))
    options = {option.name for table in TABLES.values() for option in table.options if option.row.support == "done"}
    rows = [row for row in (*variables.INPUT, *variables.OUTPUT) if row.support == "done"]
    names = {name for row in rows for name in row.words.split()}

    assert options - texts == {"exact"}  # steps and the lines of sinfo always are
    assert {name for name in names if name not in texts and name.removeprefix("SLURM_") not in texts} == set()


def test_a_switch_is_turned_off_by_zero() -> None:
    assert with_variables(SRUN, {"SLURM_KILL_BAD_EXIT": "0", "SLURM_LABELIO": "no", "SLURM_BCAST": "0"}, {}) == {}


def test_any_choice_of_columns_overrides_the_formats_in_variables() -> None:
    env = {"SQUEUE_FORMAT": "%i", "SQUEUE_FORMAT2": "Name"}

    assert with_variables(SQUEUE, env, {"long": ""}) == {"long": ""}
    assert with_variables(SQUEUE, env, {"format": "%T"}) == {"format": "%T"}


def test_hints_share_a_warning_and_those_that_ask_for_nothing_get_none() -> None:
    (warning,) = hint_warnings(SRUN, {"hint": "nomultithread", "ntasks-per-core": "1", "cpu-bind": "none"})

    assert warning.startswith("ignoring --hint, --ntasks-per-core: ")
