"""what-if on the command line, with a log whose schedule can be worked out by hand."""

import csv
import json
import os
from pathlib import Path
from xml.etree import ElementTree

import pytest

from mesos_actor.runtime.local_processes import Ended
from tests.cluster.in_process import run_command
from tests.cluster.real_cluster import LIMIT_S
from tests.features.pools.pool_cluster import FILE

LOG = """# hosts: 2x2,1024,0
0,100,100,4,1,64,0,ada
10,100,0,2,1,64,0,bob
20,0,0,1,1,64,0,bob
300,50,60,1,1,64,0,ada
"""


def what_if(directory: Path, options: str) -> Ended:
    (directory / "log.csv").write_text(LOG)
    out = directory / "out"
    err = directory / "err"
    status = run_command(["what-if", "log.csv", *options.split()], dict(os.environ), directory, out, err, LIMIT_S)
    return Ended(status, out.read_text(), err.read_text())


@pytest.mark.parametrize(
    ("options", "utilization", "wait_s"),
    [("", 1 / 2, 90), ("--hosts +1x2,1GiB", 1 / 3, 0), ("--hosts 1x5,1GiB", 2 / 5, 90), ("--load 2", 5 / 6, 95)],
)
def test_the_figures_follow_the_hosts_and_the_load(
    tmp_path: Path, options: str, utilization: float, wait_s: int
) -> None:
    report = json.loads(what_if(tmp_path, f"--json {options}").out)

    assert report["utilization"] == pytest.approx(utilization, abs=0.005)
    assert [3 * report["mean_wait_s"], report["p99_wait_s"], report["max_wait_s"]] == pytest.approx([wait_s] * 3, abs=1)
    assert [(group["name"], group["jobs"]) for group in report["by_width"]] == [("1", 1), ("2-8", 2)]
    assert [odd["kind"] for odd in report["odd_records"]] == ["zero_run_time"]


@pytest.mark.parametrize(
    ("options", "headline", "text"),
    [
        ("--role lab=ada,bob --limit lab=cpus:0", "0 of 3", "3 never started (first: line 2: "),
        ("--role lab=ada --limit lab=cpus:3", "2 of 3", "1 never started (first: line 2: "),
        ("--max-time 1m", "2 of 3", "1 met a refusal at submission (first: line 2: a time limit of 1m40s is above"),
        ("--no-requested-times --role lab=ada --default-time lab=1m", "3 of 3", "1 got killed by a time limit"),
    ],
)
def test_jobs_that_cannot_run_are_reported(tmp_path: Path, options: str, headline: str, text: str) -> None:
    ended = what_if(tmp_path, f"{options} --plot plot.svg")

    assert ended.status == 0, ended
    assert ended.out.startswith(f"{headline} jobs started") and text in ended.out


def test_the_plot_and_the_export_have_every_job(tmp_path: Path) -> None:
    what_if(tmp_path, "--plot plot.svg --export jobs.csv")

    dots = [path.attrib["d"] for path in ElementTree.parse(tmp_path / "plot.svg").findall("*[@stroke-linecap]")]
    rows = csv.DictReader((tmp_path / "jobs.csv").read_text().splitlines())
    assert [path.count("M") for path in dots] == [1, 2, 0, 0]
    assert [float(row["end_s"]) for row in rows] == pytest.approx([100, 200, 350], abs=1)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--history", "either"),
        ("--since 1d", "for --history"),
        ("--load 0", "no factor"),
        ("--set offer_timeot=1s", "offer_timeout"),
        ("--limit lab=cpus:1", "no job has the role"),
        ("--role lab=eve", "'eve'"),
        ("--export log.csv", "the log itself"),
        ("--plot plot.png", ".svg"),
        ("--hosts 1x0.5,64", "3 did not fit"),
    ],
)
def test_ambiguous_options_are_refused(tmp_path: Path, options: str, text: str) -> None:
    ended = what_if(tmp_path, options)

    assert ended.status == 2 and text in ended.err, ended


def test_a_pool_is_compared_with_a_fixed_cluster_of_its_max(tmp_path: Path) -> None:
    (tmp_path / "pool.json").write_text(json.dumps(FILE | {"max": 2, "idle_time": "105s"}))
    report = json.loads(what_if(tmp_path, "--json --hosts none --pool pool.json --boot-time 20s").out)

    # With 23 s until a host is there, the jobs start at 23, 123 and 300 s. The hosts last from 3 to 330 and 350 s.
    pools = report["pools"]
    assert [3 * report["mean_wait_s"], 3 * pools["fixed_mean_wait_s"]] == pytest.approx([23 + 113, 90], abs=3)
    assert [pools["host_hours"], pools["fixed_host_hours"]] == pytest.approx([674 / 3_600, 700 / 3_600], rel=0.02)
    assert pools["launches"] == 2
