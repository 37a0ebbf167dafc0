"""A command gives the same output, status and declared results as in the user's shell, or fails and names the cause."""

import shlex
import subprocess
import sys

import pytest

from tests.cluster.real_cluster import LIMIT_S
from tests.cluster.twins.commands import SITUATIONS, Situation

WAYS = {
    "home": 'on() { "$@"; }',
    "run": 'on() { mesos-actor run --cpus 0.1 --workdir . $OPTIONS -- "$@"; }',
    "submit": """on() {
        local job status
        job=$(mesos-actor submit --cpus 0.1 --workdir . --stdout .out $OPTIONS -- "$@") && mesos-actor wait $job >&2
        status=$?; cat .out; rm .out; return $status
    }""",
}


def typed(cluster, home, situation, way):
    """Run a situation in a new project below `home`."""
    project = home / "project"
    project.mkdir(parents=True, exist_ok=True)
    (project / "README").write_text("A project\n")
    program = f'mesos-actor() {{ {shlex.quote(sys.executable)} -m mesos_actor "$@"; }}'
    options = " ".join(f"--output-file {name}" for name in (*situation.results, *situation.folders))
    env = cluster.environment() | {"HOME": str(home), "OPTIONS": options, "XDG_CACHE_HOME": str(home / "cache")}
    env = {name: value for name, value in env.items() if not name.startswith("LC_")} | {"LANG": "C.UTF-8"}
    subprocess.run(["bash", "-ec", situation.setup], cwd=project, env=env, check=True)
    command = ["bash", "-c", f"{program}\n{WAYS[way]}\n{situation.typed}"]
    return subprocess.run(
        command, cwd=project, env=env, input="", capture_output=True, text=True, timeout=LIMIT_S, check=False
    )


def outcome(cluster, home, situation, way):
    ended = typed(cluster, home, situation, way)
    results = {name: (home / "project" / name).read_bytes() for name in situation.results}
    return (ended.stdout, ended.returncode, results), ended.stderr


@pytest.mark.parametrize(("name", "way"), [(name, way) for name in SITUATIONS for way in SITUATIONS[name].ways])
def test_a_command_gives_the_same(shared, tmp_path, name, way):
    at_home, _ = outcome(shared, tmp_path / "home", SITUATIONS[name], "home")
    there, said = outcome(shared, tmp_path / "cluster", SITUATIONS[name], way)

    assert at_home[0] or at_home[2]
    assert there == at_home, said


@pytest.mark.parametrize("command", ["sort /dev/null", "sh -c 'true && sort /dev/null'", "mine"])
def test_a_program_that_the_host_cannot_see_is_not_replaced_by_the_hosts(shared, tmp_path, command):
    line = f"""
        job=$(PATH=$HOME/bin:$PATH mesos-actor submit --hold --cpus 0.1 -- {command})
        rm -r ~/bin; mesos-actor release $job; mesos-actor wait $job"""
    ended = typed(shared, tmp_path, Situation(line, "mkdir ~/bin; touch ~/bin/{sort,mine}; chmod +x ~/bin/*"), "home")
    said = " ".join((ended.stdout + ended.stderr).split())

    assert ended.returncode == 1
    assert f"{'mine' if command == 'mine' else 'sort'} is {tmp_path}/bin/" in said
    assert "status 127" in said


def test_a_session_in_such_a_task_does_not_get_the_hosts_program_either(shared, tmp_path):
    line = """
        job=$(PATH=$HOME/bin:$PATH mesos-actor submit --hold --cpus 0.1 -- sleep 600)
        rm -r ~/bin; mesos-actor release $job >&2
        until mesos-actor exec $job -- true 2>/dev/null; do sleep 0.1; done
        mesos-actor exec $job -- sort /dev/null; echo $?; mesos-actor cancel $job >&2"""
    ended = typed(shared, tmp_path, Situation(line, "mkdir ~/bin; touch ~/bin/sort; chmod +x ~/bin/sort"), "home")

    assert ended.stdout.split() == ["127"]
    assert f"sort is {tmp_path}/bin/" in ended.stderr


def test_credentials_stay_at_home_and_are_named(shared, tmp_path):
    line = """
        export HF_TOKEN=hf_0123456789 DB=postgres://ann:word@db/x MAX_TOKENS=5 DISPLAY=:0
        show='echo "${HF_TOKEN-} ${DB-} ${MAX_TOKENS-} ${DISPLAY-}."; exit 1'
        on sh -c "$show"; OPTIONS='--env HF_TOKEN' on sh -c "$show"; OPTIONS=--no-env on sh -c "$show"
        mesos-actor submit --dry-run -- true >&2; mesos-actor wait $(mesos-actor submit --cpus 0.1 -- false) >&2"""
    ended = typed(shared, tmp_path, Situation(line), "run")
    notes = " ".join(ended.stderr.split()).split("unless --env names them: ")[1:]

    assert ended.stdout.splitlines() == ["  5 .", "hf_0123456789  5 .", "   ."]
    assert [("DB" in note[:80], "HF_TOKEN" in note[:80]) for note in notes] == [(1, 1), (1, 0), (1, 1), (1, 1)]


def test_only_an_unnamed_path_of_what_is_sent_leads_into_the_copy(shared, tmp_path):
    setup = "git init -q; mkdir sent ignored; touch sent/a ignored/a; echo ignored >.gitignore"
    line = """
        export SENT=$PWD/sent IGNORED=$PWD/ignored NAMED=$PWD/sent
        OPTIONS='--env NAMED --cwd sent' on sh -c 'test "$SENT" = "$PWD" && echo "$IGNORED $NAMED"'"""
    ended = typed(shared, tmp_path, Situation(line, setup), "run")

    assert ended.stdout == f"{tmp_path}/project/ignored {tmp_path}/project/sent\n", ended.stderr


@pytest.mark.parametrize(
    "command",
    [
        *("ls ../data", "sh -c 'cat ../data/*.csv'", "true --in=./../data/a.csv"),
        *("mkdir ../data/new", "sh -c 'echo 5 > ../new.txt'"),
    ],
)
def test_a_path_that_leads_out_of_the_workdir_is_refused(shared, tmp_path, command):
    ended = typed(
        shared, tmp_path, Situation(f"on {command}", "mkdir -p ../data src/data; touch {..,src}/data/a.csv"), "run"
    )

    assert ended.returncode == 2
    assert "is outside the workdir" in ended.stderr


@pytest.mark.parametrize("name", ["stdout", "stderr.1", ".tmp", "volume-a", "mesos-workdir", "ä" * 100])
def test_a_folder_cannot_take_the_name_of_one_of_our_files(shared, tmp_path, name):
    line = f"""mkdir ../{name}; cd ../{name}; echo sent >a; on sh -c 'basename "$PWD"; cp a b'; cat b"""
    ended = typed(shared, tmp_path, Situation(line, results=("b",)), "run")

    assert ended.stdout == "mesos-workdir\nsent\n", ended.stderr


def test_failures_destroy_no_good_result_and_what_they_replace_stays_at_home(shared, tmp_path):
    line = """
        on sh -c 'echo good >model'; for n in 1 2 3; do on sh -c "echo junk$n >model; exit 1"; done
        cat .replaced.model model; OPTIONS= on ls -A"""
    ended = typed(shared, tmp_path, Situation(line, results=("model",)), "run")

    assert ended.stdout.split() == ["good", "junk3", "README", "model"], ended.stderr


def test_an_absolute_link_of_a_task_with_a_checkpoint_is_fetched(shared, tmp_path):
    line = """OPTIONS="$OPTIONS --checkpoint out" on sh -c 'echo best >out-5; ln -s "$PWD/out-5" best'; cat best"""
    ended = typed(shared, tmp_path, Situation(line, results=("best",)), "submit")

    assert ended.stdout == "best\n", ended.stderr


def test_a_rerun_has_the_shell_of_its_first_attempt(shared, tmp_path):
    line = """
        job=$(SEED=7 mesos-actor submit --cpus 0.1 -- sh -c 'echo seed $SEED; exit 1'); mesos-actor wait $job >&2
        job=$(SEED=8 mesos-actor submit --again $job); mesos-actor wait $job >&2; mesos-actor logs $job
        mesos-actor show --definition $job | grep SEED=7
        rm -r ~/cache; mesos-actor submit --again $job"""
    ended = typed(shared, tmp_path, Situation(line), "home")

    assert set(ended.stdout.replace("\n", " ").split()) >= {"seed", "7"}
    assert "8" not in ended.stdout.split() and "SEED=7" not in ended.stdout
    assert "only the host on which that job was typed has kept its variables" in ended.stderr


def test_a_job_file_gets_nothing_of_the_shell(shared, tmp_path):
    setup = """printf 'name = "own"\\n[[task]]\\nname = "t"\\nshell = "echo ${SEED-none} $LANG $(umask)"' >own.toml"""
    line = (
        "umask 077; job=$(SEED=7 LANG=C mesos-actor submit own.toml); mesos-actor wait $job >&2; mesos-actor logs $job"
    )

    assert typed(shared, tmp_path, Situation(line, setup), "home").stdout.endswith("none C.UTF-8 0022\n")
