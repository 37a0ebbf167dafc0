"""A fetched folder holds one job's results, and no file is destroyed for that, whichever command fetches."""

from pathlib import Path

import pytest

from tests.cluster.command_line.in_bash import FRONT_ENDS, files_in, shell
from tests.cluster.real_cluster import Cluster

FIT = """--shell -- "mkdir out; for n in \\$(seq $2); do printf $1 >out/part\\$n; done; printf same >out/same" """
FETCHERS = {
    "run": f"run --output-file out {FIT}",
    "wait": f"submit --output-file out {FIT}",
    "cp": f"submit {FIT} && mesos-actor files cp $job out .",
}


@pytest.mark.parametrize("fetcher", FETCHERS)
def test_a_folder_has_only_the_newest_jobs_files(shared: Cluster, tmp_path: Path, fetcher: str) -> None:
    before = "mkdir out; printf mine | tee out/part1 >out/notes"
    ended = shell(shared, tmp_path, f"fit() {{ {FETCHERS[fetcher]}; }}; {before}; fit first 2 && fit second 1")

    assert ended.returncode == 0, ended
    assert files_in(tmp_path) == {
        "out/part1": "second",
        "out/same": "same",
        **dict.fromkeys([".replaced.out/part1", ".replaced.out/notes"], "mine"),
        **dict.fromkeys([".replaced.2.out/part1", ".replaced.2.out/part2"], "first"),
    }
    assert "out, which are kept in .replaced.2.out" in ended.stderr


@FRONT_ENDS
def test_a_jobs_log_stays_in_its_folder(shared: Cluster, tmp_path: Path, front_end: str) -> None:
    options = "--stdout out/%a.log --output-file out --output-file model=out/best/model"
    task = "mkdir out; printf new | tee out/part model"
    ended = shell(shared, tmp_path, f"{front_end} {options} --shell -- '{task}'")

    assert ended.returncode == 0, ended
    assert files_in(tmp_path) == dict.fromkeys(["out/0.log", "out/part", "out/best/model"], "new")


def test_a_folder_with_another_jobs_files_does_not_pass_for_the_result(shared: Cluster, tmp_path: Path) -> None:
    script = f"""fit() {{ {FETCHERS["wait"]}; }}
        fit same 1; first=$job; fit same 2
        for options in "" "--output-dir ."; do mesos-actor wait $options $first >&2; echo $?; done"""

    assert shell(shared, tmp_path, script).stdout.split() == ["74", "74"]


def test_the_instances_of_a_larger_sweep_are_set_aside(shared: Cluster, tmp_path: Path) -> None:
    script = """mkdir all; printf mine >all/notes
        for count in 3 2; do
            submit --name fit --instances $count --shell -- "printf $count >n" && mesos-actor files cp $job n all
        done
        cat all/*/n all/notes all/.replaced.fit.2/n all/fit.0/.replaced.n"""

    assert shell(shared, tmp_path, script).stdout == "22mine33"


def test_a_whole_sandbox_is_not_mixed_with_other_files(shared: Cluster, tmp_path: Path) -> None:
    script = """mkdir downloads; printf mine >downloads/notes; submit --shell -- 'printf new >n'
        for folder in downloads copy copy; do mesos-actor files cp $job . $folder; echo $?; done"""
    ended = shell(shared, tmp_path, script)

    assert ended.stdout.split() == ["1", "0", "0"], ended
    assert files_in(tmp_path / "downloads") == {"notes": "mine"}
    assert files_in(tmp_path / "copy")["n"] == "new"


LEFT_OUT = {
    "ln -s a out/best; ln -s step out/latest; ln -s /etc/passwd out/far": False,
    "echo weights >w; ln -s ../w out/best": True,
    "mkdir d; echo weights >d/w; ln -s ../d out/best": True,
    "mkdir out/.git; echo history >out/.git/HEAD": True,
}


@FRONT_ENDS
@pytest.mark.parametrize("line", LEFT_OUT)
def test_what_a_copy_leaves_out_stays_on_the_cluster(
    shared: Cluster, tmp_path: Path, front_end: str, line: str
) -> None:
    name = f"{front_end}-{list(LEFT_OUT).index(line)}"
    task = f"mkdir -p out/step; echo 1 | tee out/a >out/step/b; {line}"
    again = "; mesos-actor wait $job" if front_end == "submit" else ""
    ended = shell(shared, tmp_path, f"{front_end} --name {name} --output-file out --shell -- '{task}'{again}")

    assert ended.returncode == 0, ended
    assert ("stay until they are fetched" in shared.ok("show", name)) == LEFT_OUT[line]


def test_the_log_that_another_job_writes_stays_in_the_folder(shared: Cluster, tmp_path: Path) -> None:
    script = """
        task="echo 1; until [ -e $PWD/go ]; do sleep 0.05; done"
        job=$(mesos-actor submit --cpus 0.1 --stdout logs/a.log --shell -- "$task")
        until [ -s logs/a.log ]; do sleep 0.05; done
        run --output-file logs --shell -- 'mkdir logs; printf 2 >logs/b'
        touch go; mesos-actor wait $job"""
    ended = shell(shared, tmp_path, script)

    assert ended.returncode == 0, ended
    assert files_in(tmp_path / "logs") == {"a.log": "1\n", "b": "2"}
