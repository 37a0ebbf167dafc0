"""Options, directives and units, as measured on Slurm 22.05."""

import pytest

from mesos_actor.features.slurm.known_options.jobs import SBATCH
from mesos_actor.features.slurm.known_options.rows import Table, done
from mesos_actor.features.slurm.options import (
    BadOption,
    directives,
    merged,
    parse,
    parse_time_limit,
    read_mem_mib,
    with_variables,
)


def test_options_are_read_as_by_getopt_long() -> None:
    table = Table(done("jobs|j= noheader|n user|u= kill|K?"))

    assert parse(table, ["--job", "1", "x", "-nu", "root", "-j2", "-K", "--", "-j"]) == (
        {"jobs": "1,2", "noheader": "", "user": "root", "kill": ""},
        ["x", "-j"],
    )


def test_nothing_after_the_script_is_an_option() -> None:
    assert parse(SBATCH, ["-n1", "job.sh", "--mem", "--", "1"], True) == (
        {"ntasks": "1"},
        ["job.sh", "--mem", "--", "1"],
    )


@pytest.mark.parametrize(
    ("word", "told"),
    [
        ("--memory=1", "unrecognized option '--memory'; try --mem"),
        ("--gpus-per=1", "ambiguous option '--gpus-per'"),
        ("--wait=1", "doesn't allow an argument"),
        ("--time", "requires an argument"),
        ("-y", "invalid option -- 'y'"),
    ],
)
def test_a_bad_option_is_named(word: str, told: str) -> None:
    with pytest.raises(BadOption, match=told):
        parse(SBATCH, [word], True)


def test_directives_end_at_the_first_command() -> None:
    script = """#!/bin/sh
#SBATCH -J first --time   5 # --mem 1
 #SBATCH -n 9
##SBATCH -n 8

#SBATCH --job-name "a $B"
true
#SBATCH -c 4
#PBS -l walltime=01:00:00,mem=2gb -o log
"""

    assert directives(script, True) == {"job-name": "a $B", "time": "5", "mem": "2gb", "output": "log"}
    assert directives(script, False) == {"job-name": "a $B", "time": "5"}


@pytest.mark.parametrize(
    "line", ["#SBATCH word", "#SBATCH -J 'open", "#SBATCH --contiguous", "#PBS -W depend=afterok:1"]
)
def test_a_bad_directive_is_refused_with_its_line(line: str) -> None:
    with pytest.raises(BadOption, match=r"^line 2: "):
        directives(f"#!/bin/sh\n{line}\n", True)


def test_the_command_line_beats_variables_and_those_beat_directives() -> None:
    env = {"SBATCH_TIMELIMIT": "2", "SBATCH_JOB_NAME": "v", "SBATCH_WAIT": "0", "SBATCH_X": "1"}
    overrides = with_variables(SBATCH, env, {"job-name": "c", "mem-per-cpu": "1"})

    assert merged({"time": "1", "mem": "9"}, overrides) == {
        "time": "2",
        "job-name": "c",
        "mem-per-cpu": "1",
    }
    with pytest.raises(BadOption, match="mutually exclusive"):
        merged({"mem": "1", "mem-per-cpu": "1"})


def test_times_are_rounded_up_to_minutes() -> None:
    minutes = {
        "90": 90,
        "1:30": 2,
        "1:00:00": 60,
        "1-2": 1_560,
        "1-2:3": 1_563,
        "0-00:05:01": 6,
        "0": 0,
        "UNLIMITED": 0,
    }

    assert minutes == {text: parse_time_limit(text) / 60 for text in minutes}


def test_sizes_are_whole_mebibytes() -> None:
    sizes = {"954": 954, "1g": 1_024, "1GB": 1_024, "1500K": 2, "1T": 1 << 20}

    assert sizes == {text: read_mem_mib({"mem": text}, "mem") for text in sizes}
    with pytest.raises(BadOption, match="1500M"):
        read_mem_mib({"mem": "1.5G"}, "mem")


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("#SBATCH-Ja", "a"),
        ("#SBATCH\t--job-name=a", "a"),
        ("#SLURM -J a", "a"),
        ("#SBATCH -J a#b", "a"),
        ("#SBATCH -J a # it's a comment", "a"),
        (r"#SBATCH -J a\#b", "a#b"),
        (r'#SBATCH -J "a\b#c"', "ab#c"),
        (r"#SBATCH -J 'a\\b'", r"a\b"),
        ('#SBATCH --job-name=""', ""),
    ],
)
def test_a_directive_is_split_as_slurm_does(line: str, name: str) -> None:
    assert directives(f"#!/bin/sh\n#SLURM settings\n{line}\n", reads_foreign=True) == {"job-name": name}


def test_the_last_requeue_option_wins() -> None:
    assert directives("#SBATCH --no-requeue\n#SBATCH --requeue\n", reads_foreign=True) == {"requeue": ""}
