"""The job that a command line becomes. Starts no Java."""

import json
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import InvalidInput
from mesos_actor_spark import on_host
from mesos_actor_spark.submit import make_job, make_parser


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("lib").mkdir()
    for name in ("app.py", "app.jar", "lib/table.csv"):
        Path(name).touch()
    Path("big.conf").write_text("# sizes\nspark.executor.memory  10g\n")


def job_of(line: str) -> dict[str, Any]:
    return make_job(make_parser().parse_args(line.split()), Path.cwd())


@pytest.mark.parametrize(
    ("line", "mem_mb"),
    [
        ("app.jar", 1024 + 384),
        ("--executor-cores 2 app.py", 1024 + 384 + 2 * 256),
        ("--properties-file big.conf app.jar", 10240 + 1024),
        ("--properties-file big.conf --executor-memory 2G -c spark.executor.memoryOverhead=500 app.jar", 2548),
        ("-c spark.executor.pyspark.memory=1g app.py", 1024 + 384 + 1024),
        ("-c spark.memory.offHeap.enabled=true -c spark.memory.offHeap.size=1048576 app.jar", 1024 + 384 + 1),
    ],
)
def test_an_executor_requests_all_its_memory(line: str, mem_mb: int) -> None:
    assert job_of(line)["service"][0]["mem"] == mem_mb


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("--master yarn", "spark.master"),
        ("-c spark.authenticate=false", "must stay true"),
        ("-c spark.ui.port=4040", "the cluster chooses"),
        ("-c spark.executor.resource.gpu.amount=1", "cannot be set"),
        ("--executor-memory 1.5g", "is no size"),
        ("--executor-memory 100m", "480m or more"),
        ("--min-executors 3 --max-executors 2", "from 3"),
        ("--files absent.csv", "no such file"),
        ('--job-options {"time_limit_s":1}', "time_limit_s: unknown key"),
        ('--job-options {"mem":1}', "set spark.executor.memory"),
    ],
)
def test_unsupported_spark_options_are_refused(options: str, cause: str) -> None:
    with pytest.raises(InvalidInput, match=cause):
        job_of(f"{options} app.py")


def test_job_options_go_where_they_apply() -> None:
    job = job_of('--job-options {"time_limit":"1h","priority":3,"secrets":["s3"]} app.py')
    [driver], [executors] = job["task"], job["service"]

    assert job["priority"] == 3
    assert driver["secrets"] == executors["secrets"] == ["s3"]
    assert driver["time_limit"] == "1h" and "time_limit" not in executors


def test_local_files_are_sent_and_arguments_stay_as_they_are() -> None:
    job = job_of("--files lib/table.csv#t,/on/hosts,https://example.com/a app.py --name {{x}} $PORT0")
    arguments, _ = json.loads(Path("driver", on_host.LAUNCH_FILE).read_text())

    assert job["task"][0]["uris"][:2] == ["lib/table.csv", "app.py"]
    assert "spark.files=table.csv#t,/on/hosts,https://example.com/a" in arguments
    assert arguments[-4:] == ["app.py", "--name", "{{x}}", "$PORT0"]


def test_only_the_version_of_these_tests_gets_no_warning() -> None:
    tested = (Path(__file__).parents[1] / "requirements.txt").read_text().strip().removeprefix("pyspark==")

    assert not on_host.version_warning(tested)
    assert f"tested with {tested}, not with 4.0.1" in on_host.version_warning("4.0.1")


@pytest.mark.parametrize("file", ["uv.lock", "lab/pyproject.toml", "pylock.toml"])
def test_nothing_is_added_to_the_packages_of_a_project(file: str) -> None:
    job = job_of(f"--requirement {file} app.py")
    assert job["task"][0]["packages"] == job["service"][0]["packages"] == [file]
