"""A running job's variables and files."""

from tests.features.slurm.jobs import allocation


def test_the_last_task_of_an_array_has_its_id() -> None:
    assert [allocation("-a 0-15:4%2", index).job_id for index in (0, 4, 8, 12)] == [43, 44, 45, 42]
    assert [allocation("-a 9,1-3", index).job_id for index in (1, 2, 3, 9)] == [43, 44, 45, 42]


def test_an_array_is_described() -> None:
    variables = allocation("-a 0-15:4%2", 4).variables()

    assert [
        variables[f"SLURM_ARRAY_{name}"]
        for name in ("JOB_ID", "TASK_ID", "TASK_COUNT", "TASK_MIN", "TASK_MAX", "TASK_STEP")
    ] == ["42", "4", "4", "0", "12", "4"]


def test_some_variables_are_set_only_if_asked_for() -> None:
    asked = allocation("-N 2 --ntasks-per-node 2 -c 2 --mem 1g").variables()

    assert {name.removeprefix("SLURM_"): asked[name] for name in asked.keys() - allocation("").variables().keys()} == {
        "NTASKS": "4",
        "NPROCS": "4",
        "NTASKS_PER_NODE": "2",
        "CPUS_PER_TASK": "2",
        "MEM_PER_NODE": "1024",
    }
    assert tuple(asked[f"SLURM_{name}"] for name in ("NODELIST", "JOB_NODELIST", "TASKS_PER_NODE")) == (
        "n[1-2]",
        "n[1-2]",
        "2(x2)",
    )


def test_patterns_of_files() -> None:
    pattern = "%j %J %x %A %a %t %s %n %N %u %% %4j %q"

    assert allocation("").file_name(pattern) == "42 42 job.sh 42 4294967294 0 batch 0 n1 ann % 0042 %q"
    assert allocation("-a 5-6", 5).file_name(pattern, 1, 3) == "43 43.1 job.sh 42 5 3 1 0 n1 ann % 0043 %q"
