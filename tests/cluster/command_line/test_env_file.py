"""The values of an `env_file` reach the tasks of every kind of job, and nobody else."""

import hashlib
import json
import os
from pathlib import Path

import pytest

import mesos_actor
from mesos_actor.features.job_client.shell.admitting import hidden_variables
from tests.cluster.members import invite
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

pytestmark = pytest.mark.slow
PASSWORD = "1174rekram"[::-1].upper()  # this module travels with its actor, and must not have the value
SHOW = 'echo "got $(printf %s "$PW" | md5sum)"'
KEYS = f"cpus = 0.1\nenv_file = 'app.env'\nshell = '''{SHOW}; REST'''\n"


def shown(password: str) -> str:
    return f"got {hashlib.md5(password.encode()).hexdigest()}"


def check_hidden(cluster: Cluster, *jobs: str) -> None:
    for job in jobs:
        definition = cluster.ok("show", "--definition", job)
        assert "app.env" in definition
        assert "hidden_env" not in definition
        assert PASSWORD not in definition + cluster.ok("show", "--json", job)
    files = (path for folder in ("master", "h1") for path in cluster.file(folder).rglob("*") if path.is_file())
    assert [path for path in files if "secrets" not in path.parts and PASSWORD.encode() in path.read_bytes()] == []


def file_secrets(cluster: Cluster) -> list[str]:
    return [row["name"] for row in cluster.rows("secrets") if ".file-" in row["name"]]


@pytest.fixture(autouse=True)
def env_file(cluster: Cluster) -> None:
    cluster.write_file("app.env", f"PW={PASSWORD}\n")


def test_a_batch_its_sidecar_and_its_rerun_get_the_values(cluster: Cluster) -> None:
    cluster.write_file("other.env", "PW=another\n")
    sidecar = KEYS.replace("app.env", "other.env").replace("REST", "sleep 99")
    task = KEYS.replace("REST", "sleep 1; test $PW = corrected")
    file = cluster.write_file(
        "load.toml", f"name = 'load'\n[[task]]\nname = 't'\n{task}[[task.sidecar]]\nname = 's'\n{sidecar}"
    )
    cluster.ok("apply", file)
    assert cluster.cli("wait", "load").status != 0
    outputs = "".join(path.read_text() for path in cluster.file("h1").rglob("stdout"))
    assert shown(PASSWORD) in outputs
    assert shown("another") in outputs
    check_hidden(cluster, "load")
    until(lambda: not file_secrets(cluster), "the values end with the batch")

    elsewhere = {"XDG_CACHE_HOME": str(cluster.file("another-cache"))}
    assert "not on this machine" in cluster.cli("submit", "--again", "0", env=elsewhere).err
    cluster.write_file("app.env", "PW=corrected\n")
    cluster.ok("submit", "--again", "0")
    cluster.ok("wait", "1")


def test_the_file_overrides_the_shell_of_a_typed_command(cluster: Cluster) -> None:
    words = ("run", "--env", "PW", "--key", "env_file=app.env", "--shell", "--", SHOW)
    assert shown(PASSWORD) in cluster.cli(*words, env={"PW": "of the shell"}).out


def test_only_a_changed_value_restarts_a_service_whoever_applies_it(cluster: Cluster) -> None:
    cluster.ok("access", "set", "@ads", "--members", "ann,bob", "--roles", "ads", "--users", ":agent")
    ann = invite(cluster, "ann")
    bob = invite(cluster, "bob")
    file = cluster.write_file("web.toml", "name = 'web'\nrole = 'ads'\n" + KEYS.replace("REST", "exec sleep 999"))

    def await_password(password: str) -> None:
        def has_it() -> bool:
            running = cluster.rows("tasks", state="RUNNING")
            return len(running) == 1 and shown(password) in cluster.cli("logs", running[0]["task_id"]).out

        until(has_it, f"the instance has {password}")

    assert cluster.cli("apply", file, "--wait", env=ann).status == 0
    await_password(PASSWORD)
    assert "unchanged" in cluster.cli("apply", file, "--json", env=ann).out
    assert "unchanged" in cluster.ok("apply", file, "--json")
    assert "no instance would restart" in cluster.ok("apply", file, "--dry-run")
    assert "the right 'exec'" in cluster.cli("apply", file, env=bob).err
    (secret,) = file_secrets(cluster)
    assert "of another user" in cluster.cli("run", "--no-env", "--secret", secret, "--", "true", env=bob).err

    cluster.write_file("app.env", "PW=changed\n")
    assert "would replace 1 instance" in cluster.ok("apply", file, "--dry-run")
    assert file_secrets(cluster) == [secret]
    cluster.ok("apply", file, "--wait")
    await_password("changed")
    cluster.ok("service", "rollback", "web")
    await_password(PASSWORD)
    check_hidden(cluster, "web")


def test_the_runs_of_a_cron_job_get_the_values(cluster: Cluster) -> None:
    task = KEYS.replace("REST", "true")
    file = cluster.write_file("cron.toml", f"name = 'night'\nschedule = '0 0 1 1 *'\n[[task]]\nname = 't'\n{task}")
    cluster.ok("apply", file)
    assert "unchanged" in cluster.ok("apply", file, "--json")
    cluster.ok("cron", "trigger", "night")
    until(lambda: shown(PASSWORD) in cluster.cli("logs", "1").out, "the run has the password")
    check_hidden(cluster, "0", "1")


def test_calls_commands_and_actors_get_the_values(cluster: Cluster) -> None:
    class Reader(mesos_actor.Actor):
        def read(self) -> int:
            return len(os.environ["PW"])

    own = Path(cluster.write_file("own.env", "PW=own\n"))
    options = {"masters": cluster.masters, "key_dir": cluster.key_dir, "env_file": cluster.file("app.env")}
    with mesos_actor.ClusterExecutor(**options) as executor:
        assert executor.submit(lambda: len(os.environ["PW"])).result(LIMIT_S) == len(PASSWORD)
    with mesos_actor.Cluster(**options) as actors:
        assert actors.spawn(Reader).ask(Reader.read).result(LIMIT_S) == len(PASSWORD)
        assert actors.spawn(Reader, env_file=own).ask(Reader.read).result(LIMIT_S) == len("own")
    with mesos_actor.Commands(**options) as commands:
        assert commands.start(["sh", "-c", "test ${#PW} = 10"]).done.result(LIMIT_S).returncode == 0

    assert len(file_secrets(cluster)) == 2
    assert PASSWORD not in json.dumps(cluster.rows("tasks"))
    check_hidden(cluster)


def test_credentials_in_env_are_hidden_too(cluster: Cluster) -> None:
    assert shown(PASSWORD) in cluster.ok("run", "--env", f"PW={PASSWORD}", "--shell", "--", SHOW)
    cluster.ok("submit", "--env", f"PW={PASSWORD}", "--env", "SEED=7", "--shell", "--", "test $PW$SEED = corrected7")
    assert cluster.cli("wait", "1").status != 0
    definition = cluster.ok("show", "--definition", "1")
    assert "must be in `env` or `env_file`: PW" in definition
    assert PASSWORD not in definition
    check_hidden(cluster)

    assert "add --env PW" in cluster.cli("submit", "--again", "1").err
    assert cluster.cli("submit", "--again", "1", "--env", "PW", env={"PW": "corrected"}).status == 0
    cluster.ok("wait", "2")


def test_credentials_that_the_cluster_reads_or_completes_still_work(cluster: Cluster) -> None:
    file = cluster.write_file(
        "read.toml",
        f"""name = 'read'
        [[task]]
        name = 't'
        each = ['x']
        env = {{ A_PASS = 'a-{{}}', B_PASS = 'b-{{{{ copy }}}}', C_PASS = 'c', PW = '{PASSWORD}' }}
        shell = '''echo $A_PASS $B_PASS $(cat conf) ${{#PW}}'''
        template = [{{ path = 'conf', text = '{{{{ env.C_PASS }}}}' }}]""",
    )
    cluster.ok("apply", file)
    cluster.ok("wait", "read")

    assert "a-x b-0 c 10" in cluster.ok("logs", "read")
    check_hidden(cluster)


def test_a_stored_service_keeps_its_version_until_its_credential_changes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = f"name = 'web'\ncpus = 0.1\nenv = {{ PW = 'VALUE' }}\nshell = '''{SHOW}; exec sleep 999'''\n"
    file = cluster.write_file("web.toml", text.replace("VALUE", "earlier"))
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(hidden_variables, "looks_like_credential", lambda _name, _value: False)
        cluster.ok("apply", file, "--wait")
    assert "earlier" in cluster.ok("show", "--definition", "web")
    assert "unchanged" in cluster.ok("apply", file, "--json")

    cluster.write_file("web.toml", text.replace("VALUE", PASSWORD))
    cluster.ok("apply", file, "--wait")
    until(lambda: shown(PASSWORD) in cluster.cli("logs", "web").out, "the instance has the password")
    assert "unchanged" in cluster.ok("apply", file, "--json")
    check_hidden(cluster)


def test_a_typed_password_with_braces_is_hidden_and_arrives_as_typed(cluster: Cluster) -> None:
    typed = PASSWORD + "{{ copy }}$HOST"
    job = cluster.ok(
        "submit", "--cpus", "0.1", "--env", f"DB_PASSWORD={typed}", "--", "printenv", "DB_PASSWORD"
    ).strip()
    cluster.ok("wait", job)

    assert cluster.ok("logs", job) == f"{typed}\n"
    assert PASSWORD not in cluster.ok("show", "--definition", job)
