"""Reading logs: both formats, odd records, malformed lines."""

import gzip
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.simulation.what_if.logs import read_log
from mesos_actor.simulation.what_if.workload import Workload, parse_hosts
from tests.saved_text import SAVED_FORMS


def swf(submit: int = 0, run: int = 60, cpus: int = 2, requested: int = -1, limit: int = 100, status: int = 1) -> str:
    return f" 1 {submit} 5 {run} {cpus} -1 -1 {requested} {limit} -1 {status} 7 1 -1 -1 -1 -1 -1"


def read(directory: Path, *lines: str) -> Workload:
    (directory / "log").write_text("\r\n".join(lines))
    return read_log(directory / "log")


def test_odd_records_are_counted_with_their_first_line(tmp_path: Path) -> None:
    left_out = [swf(run=0), swf(run=0), swf(run=-1), swf(cpus=9), swf(cpus=-1), swf(submit=-1), swf(status=2)]
    workload = read(tmp_path, "; MaxProcs: 8", *left_out, swf(70, run=150), swf(50, cpus=-1, requested=8, limit=-1))

    workload.prepare(load=2)

    assert {kind: (odd.count, odd.first) for kind, odd in workload.oddities.items()} == {
        "zero_run_time": (2, "line 2"),
        "unknown_run_time": (1, "line 4"),
        "too_wide": (1, "line 5"),
        "unknown_width": (1, "line 6"),
        "unknown_submit_time": (1, "line 7"),
        "partial": (1, "line 8"),
        "above_request": (1, "line 9"),
    }
    assert [(job.submit_s, job.size.cpus_milli, job.limit_s) for job in workload.jobs] == [
        (0, 8000, 0),
        (10, 2000, 150),
    ]


@pytest.mark.parametrize("header", ["; MaxNodes: 8", "; MaxNodes: 2\n; MaxProcs: 8", ";MaxProcs: 8\n; MaxNodes: 2"])
def test_the_header_gives_the_machine(tmp_path: Path, header: str) -> None:
    assert read(tmp_path, header, swf()).hosts == parse_hosts(["1x8,256"])


def test_a_compressed_log_is_read_and_a_truncated_one_refused(tmp_path: Path) -> None:
    packed = gzip.compress(b"; Malm\xf6\n" + f"{swf()}\n".encode() * 3)
    path = tmp_path / "log.swf.gz"
    path.write_bytes(packed)
    assert len(read_log(path).jobs) == 3
    assert len(read_log(path, max_jobs=2).jobs) == 2

    path.write_bytes(packed[:-12])
    with pytest.raises(InvalidInput, match="cannot be read"):
        read_log(path)


@pytest.mark.parametrize(
    "line",
    [
        "0,1,2",
        "0,x,0,1,1,64,0,a",
        "nan,1,0,1,1,64,0,a",
        "0,1,inf,1,1,64,0,a",
        "0,1,0,1.5,1,64,0,a",
        "0,1,0,1,1,64,-1,a",
        "0,1e12,0,1,1,64,0,a",
        "0,1,0,1,1,64,0,a,/",
        "# hosts: 4",
        swf(),
    ],
)
def test_a_malformed_line_gets_its_number(tmp_path: Path, line: str) -> None:
    with pytest.raises(InvalidInput, match="log, line 3: "):
        read(tmp_path, "0,1,0,1,1,64,0,ada", "", line)


def test_a_gang_with_too_many_tasks_gets_larger_ones(tmp_path: Path) -> None:
    workload = read(tmp_path, "# hosts: 64x16,1GiB", swf(cpus=1024))

    workload.prepare()

    assert [(job.ranks, job.size.cpus_milli) for job in workload.jobs] == [(256, 4000)]
    assert list(workload.oddities) == ["merged_ranks"]


HEADER = "submit_s,run_s,limit_s,tasks,cpus,mem_mib,gpus,user"
TABLES = {
    "plain": f"# hosts: 2x4,4096\n{HEADER}\n5,60,120,3,0.5,64,0,Zoë\n",
    "no header": "# hosts: 2x4,4096\n5,60,120,3,0.5,64,0,Zoë",
    "reordered": "# hosts: 2x4,4096\nuser,gpus,cpus,tasks,mem_mib,limit_s,run_s,submit_s\nZoë,0,0.5,3,64,120,60,5\n",
    "more columns": f'# hosts: 2x4,4096\n,{HEADER},note\n0,5,60,120,3,0.5,64,0,Zoë,"a, ""b""\nc"\n',
    "quoted": f'"# hosts: 2x4,4096",,\n{HEADER.upper()}\n"5", "60","120","3","0.5","64","0","Zoë"\n',
    "semicolons": f"# hosts: 2x4;4096;;\n;{HEADER.replace(',', ';')}\n;5;60;120;3;0,5;64;0;Zoë\n;;;;;;;;\n",
    "tabs": f"# hosts: 2x4,4096\n{HEADER}\n5,60,120,3,0.5,64,0,Zoë\n".replace(",", "\t"),
    "titled": f"# hosts: 2x4,4096,,,\nsep=,\nJobs of May,,\n,,,\n{HEADER},\n5,60,120,3,0.5,64,0,Zoë,\n{HEADER}\n",
}


@pytest.mark.parametrize("form", SAVED_FORMS)
@pytest.mark.parametrize("table", TABLES)
def test_a_table_means_the_same_however_it_was_saved(tmp_path: Path, table: str, form: str) -> None:
    (tmp_path / "log").write_bytes(SAVED_FORMS[form](TABLES[table]))

    workload = read_log(tmp_path / "log")

    assert workload.hosts == parse_hosts(["2x4,4096"])
    jobs = [(job.user, job.submit_s, job.run_times_s, job.limit_s, job.ranks, job.size) for job in workload.jobs]
    assert jobs == [("Zoë", 5, (60,), 120, 3, (500, 64, 0))]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (HEADER.replace("gpus", "gpu"), "line 1: lacks the column gpus"),
        (f"{HEADER},cpus", "line 1: has the column cpus twice"),
        (f"{HEADER}\n5,60,120,3,0,5,64,0,a", "line 2: has 9 fields, and its header has 8"),
        (f"{HEADER}\n5,1.200,0,3,1,64,0,a".replace(",", ";"), "line 2: run_s: '1.200' is ambiguous"),
        (f'{HEADER}\n5,"1,200",0,3,1,64,0,a', "line 2: run_s: '1,200' is not a usable number"),
        (f'{HEADER}\n5,60,0,3,1,64,0,"a\n5,60,0,3,1,64,0,b', "close each quote"),
        (f"{HEADER}\n5,60,0,3,1,64,0,Zoë", "line 2: is not UTF-8"),
        ("a letter\n" * 30, "line 21: neither a header"),
        ("x" * 100_000, "more than 65,536 characters"),
    ],
    ids=lambda text: text[-20:],
)
def test_an_ambiguous_table_is_refused_with_its_line(tmp_path: Path, text: str, words: str) -> None:
    (tmp_path / "log").write_bytes(text.encode("cp1252"))

    with pytest.raises(InvalidInput, match=words):
        read_log(tmp_path / "log")
