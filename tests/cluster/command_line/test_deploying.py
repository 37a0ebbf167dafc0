"""`apply FOLDER` deploys environments that leave each other alone, step by step."""

import re
import subprocess
from contextlib import nullcontext
from pathlib import Path

import pytest

from mesos_actor import Jobs
from mesos_actor.features.job_client.shell.submitting import applying, batch_step
from mesos_actor.features.job_client.shell.submitting.applying import Options, deploy, read_deployment
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.runtime.connection import Connection, new_id
from tests.cluster.members import invite
from tests.cluster.real_cluster import Cluster, until

pytestmark = pytest.mark.slow
SERVICE = "cpus = 0.1\nupdate.healthy_after = '0s'\n"
FILES = {
    "10-db": f"name = 'db'\n{SERVICE}shell = 'exec sleep 999'\n",
    "20-migrate": "name = 'migrate'\n[[task]]\nname = 't'\ncpus = 0.1\nshell = 'test {{ var.tag }} != bad'\n",
    "30-api": f"name = 'api'\n{SERVICE}env.TAG = '{{{{ var.tag }}}}'\ncommand = ['sh', 'api.sh']\nuris = ['api.sh']\n",
    "40-nightly": "name = 'nightly'\nschedule = '0 3 1 1 *'\n[[task]]\nname = 't'\nshell = 'true'\n",
}


def write_folder(cluster: Cluster, files: dict[str, str]) -> None:
    cluster.file("jobs").mkdir(exist_ok=True)
    for name, text in files.items():
        cluster.write_file(f"jobs/{name}.toml", text)


def live_jobs(cluster: Cluster) -> set[str]:
    return {f"{job['name']}.{job['roles'][0]}" for job in cluster.rows("frameworks") if job["state"] == "active"}


def running(cluster: Cluster) -> list[str]:
    return sorted(task["task_id"] for task in cluster.rows("tasks") if task["state"] in ("RUNNING", "KILLING"))


def test_two_environments_from_one_folder(cluster: Cluster) -> None:
    write_folder(cluster, FILES)
    cluster.write_file("api.sh", "exec sleep 999\n")
    for role in ("prod", "staging"):
        assert "created the service api" in cluster.ok("apply", "jobs", "--role", role, "--var", "tag=1", "--prune")
    everything = {f"{name}.{role}" for name in ("db", "api", "nightly") for role in ("prod", "staging")}
    assert live_jobs(cluster) == everything

    # A sub-role shares the names, so it must not take a job over.
    for name in ("10-db", "40-nightly"):
        refused = cluster.cli("apply", f"jobs/{name}.toml", "--role", "prod/test")
        assert refused.status == 2
        assert "a top-level role of its own" in refused.err

    cluster.write_file("api.sh", "exec sleep 998\n")
    write_folder(cluster, {"40-nightly": FILES["40-nightly"].replace("0 3", "0 5")})
    cluster.file("jobs/10-db.toml").unlink()
    apply = ("apply", "jobs", "--role", "staging", "--prune")
    plan = cluster.ok(*apply, "--var", "tag=2", "--dry-run").splitlines()
    assert plan[plan.index("api: would run version 1") :] == [
        "api: would run version 1",
        '  env.TAG: "1" -> "2"',
        "  uris[api.sh]: changed",
        "  would replace 1 instance: api.0.1",
        "nightly: its future runs would change",
        '  schedule: "0 3 1 1 *" -> "0 5 1 1 *"',
        "db: would be removed, because no file names it",
    ]

    failed = cluster.cli(*apply, "--var", "tag=bad")
    assert failed.status == 1
    assert "the batch migrate failed" in failed.err
    assert running(cluster) == ["api.0.1", "api.0.1", "db.0.1", "db.0.1"]

    done = cluster.json(*apply, "--var", "tag=2")
    assert [row["change"] for row in done] == ["created", "changed", "changed", "removed"]
    assert live_jobs(cluster) == everything - {"db.staging"}
    assert running(cluster) == ["api.0.1", "api.0.2", "db.0.1"]


def idle(name: str) -> str:
    return f"name = '{name}'\ninstances = 0\nshell = 'true # {{{{ var.tag }}}}'\n"


def write_clone(cluster: Cluster, place: str, remote: str, *names: str) -> str:
    """Make a repository whose folder `jobs` has these services, and return that folder."""
    cluster.file(f"{place}/jobs").mkdir(parents=True)
    for git in (["init", "-q"], ["remote", "add", "origin", remote]):
        subprocess.run(["git", "-C", cluster.file(place), *git], check=True)
    for name in names:
        cluster.write_file(f"{place}/jobs/{name}.toml", idle(name))
    return f"{place}/jobs"


def test_prune_removes_only_what_the_folder_or_a_clone_of_it_has_made(cluster: Cluster) -> None:
    options = ("--role", "prod", "--var", "tag=1", "--prune")
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)
    client.apply({"name": "by-hand", "shell": "true", "instances": 0}, role="prod")
    cluster.ok("apply", write_clone(cluster, "wiki", "git@example.org:lab/wiki.git", "wiki", "search"), *options)
    shop = write_clone(cluster, "shop", "git@example.org:lab/shop.git", "web", "old", "renamed", "moved")
    cluster.ok("apply", shop, *options)
    cluster.file("shop/jobs/moved.toml").rename(cluster.file("wiki/jobs/moved.toml"))
    cluster.ok("apply", "wiki/jobs/moved.toml", *options[:-1])

    clone = write_clone(cluster, "ci", "https://ci:token@example.org/lab/shop", "web")
    cluster.write_file("ci/jobs/renamed.toml.txt", idle("renamed"))
    pruned = cluster.cli("apply", clone, *options)

    assert pruned.status == 0, pruned.err
    assert "renamed is not pruned, because ci/jobs/renamed.toml.txt looks like its file" in pruned.err
    assert live_jobs(cluster) == {f"{name}.prod" for name in ("by-hand", "wiki", "search", "moved", "web", "renamed")}
    assert "token" not in str(cluster.rows("frameworks"))


def test_prune_refuses_a_repository_that_git_cannot_read(cluster: Cluster) -> None:
    folder = write_clone(cluster, "shop", "git@example.org:lab/shop.git", "web")
    cluster.write_file("shop/.git/config", "[broken")

    refused = cluster.cli("apply", folder, "--role", "prod", "--var", "tag=1", "--prune")

    assert refused.status == 2
    assert "git repository, which cannot be read" in refused.err
    assert live_jobs(cluster) == set()


def test_an_older_file_creates_no_later_service_after_a_newer_one_has_begun(cluster: Cluster) -> None:
    file = cluster.write_file("both.toml", f"[[service]]\n{idle('db')}[[service]]\n{idle('api')}after = ['db']\n")
    connection = Connection(cluster.masters, cluster.key_dir)
    older, newer = (deploy(connection, read_deployment(Path(file), {"tag": "same"}), Options()) for _ in range(2))
    next(older)
    next(newer)

    with pytest.raises(MesosActorError, match="Not applied: api"):
        list(older)
    assert [applied["change"] for applied in newer] == ["created"]


def test_prune_adopts_older_jobs_and_doubts_a_folder_that_names_none_of_its_own(cluster: Cluster) -> None:
    options = ("--role", "prod", "--var", "tag=1", "--prune")
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)
    for name in ("web", "api", "gone"):  # without a file, a job has no folder, like one of release 0.8
        client.apply({"name": name, "shell": "true # 1", "instances": 0}, role="prod")
    write_folder(cluster, {"web": idle("web"), "api": idle("api")})
    assert "gone is not pruned, because no folder is known" in cluster.cli("apply", "jobs", *options).err

    for name in ("web", "api"):
        cluster.file(f"jobs/{name}.toml").unlink()
    write_folder(cluster, {"other": idle("other")})
    refused = cluster.cli("apply", "jobs", *options)
    assert refused.status == 2
    assert "all would be removed: api, web." in refused.err

    cluster.ok("apply", "jobs", *options, "--force")
    assert live_jobs(cluster) == {"gone.prod", "other.prod"}


def test_prune_checks_its_rights_before_any_change(cluster: Cluster) -> None:
    cluster.ok("access", "set", "@data", "--members", "ann,bob", "--roles", "prod", "--users", ":agent")
    people = {name: invite(cluster, name) for name in ("ann", "bob")}
    apply = ("apply", "jobs", "--role", "prod")
    write_folder(cluster, {"web": idle("web"), "old": idle("old")})
    assert cluster.cli(*apply, "--var", "tag=1", env=people["ann"]).status == 0
    write_folder(cluster, {"bobs": idle("bobs")})
    assert cluster.cli("apply", "jobs/bobs.toml", *apply[2:], "--var", "tag=1", env=people["bob"]).status == 0

    for name in ("old", "bobs"):
        cluster.file(f"jobs/{name}.toml").unlink()
    refused = cluster.cli(*apply, "--var", "tag=2", "--prune", env=people["ann"])

    assert refused.status == 2
    assert "bobs cannot be removed, so nothing was changed" in refused.err
    assert live_jobs(cluster) == {"web.prod", "old.prod", "bobs.prod"}
    assert "# 1" in cluster.ok("show", "web", "--definition")


def test_a_plan_names_the_times_that_a_cron_job_would_lose(cluster: Cluster) -> None:
    held = FILES["40-nightly"].replace("shell = 'true'", "cpus = 0.1\nshell = 'exec sleep 999'")
    write_folder(cluster, {"web": idle("web"), "nightly": held})
    apply = ("apply", "jobs", "--role", "prod", "--var", "tag=1", "--prune")
    cluster.ok(*apply)
    cluster.ok("cron", "backfill", "nightly", "--since", "2020-01-01", "--until", "2022-12-31")
    cluster.file("jobs/nightly.toml").unlink()

    *_, line = cluster.ok(*apply, "--dry-run").splitlines()

    assert re.fullmatch(r"  would drop what it owes, 2 times: 2021-01-01T03\S+, 2022-01-01T03\S+", line)


@pytest.mark.parametrize(("first", "newer"), [("1", "3"), ("1", "1"), ("", "3")])
def test_of_two_overlapping_deployments_the_older_one_stops(cluster: Cluster, first: str, newer: str) -> None:
    """The newer one has another version, or goes back to the present one, or both are the first."""
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)
    migration = "name = 'migrate-{{ var.tag }}'\n[[task]]\nname = 't'\ncpus = 0.1\nshell = 'true'\n"
    cron = FILES["40-nightly"].replace("true", "true # {{ var.tag }}")
    write_folder(cluster, {"1": idle("db"), "2": migration, "3": idle("api"), "4": cron})
    if first:
        client.apply(cluster.file("jobs"), variables={"tag": first})

    connection = Connection(cluster.masters, cluster.key_dir)
    older = deploy(connection, read_deployment(cluster.file("jobs"), {"tag": "2"}), Options())
    assert [next(older)["name"] for _ in range(2)] == ["db", "migrate-2"]
    client.apply(cluster.file("jobs"), variables={"tag": newer})

    with pytest.raises(MesosActorError, match=r"has been changed since .* Not applied: api, nightly\."):
        list(older)
    for name in ("db", "api", "nightly"):
        assert f"# {newer}" in cluster.ok("show", name, "--definition")


def test_an_older_deployment_starts_no_migration_after_a_newer_one_has_begun(cluster: Cluster) -> None:
    write_folder(cluster, {"1": idle("db"), "2": FILES["20-migrate"]})
    connection = Connection(cluster.masters, cluster.key_dir)
    older = deploy(connection, read_deployment(cluster.file("jobs"), {"tag": "1"}), Options())
    next(older)
    cluster.ok("apply", "jobs/1.toml", "--var", "tag=1", "--dry-run")
    cluster.ok("apply", "jobs", "--var", "tag=1")

    with pytest.raises(MesosActorError, match="Not applied: migrate"):
        list(older)


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize("text", [idle("job"), FILES["40-nightly"].replace("true", "true # {{ var.tag }}")])
@pytest.mark.parametrize("rival", ["mine", "other"])
def test_one_file_stops_only_for_another_definition(cluster, monkeypatch, is_new, text, rival):
    file = cluster.write_file("job.toml", text)
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)
    if not is_new:
        client.apply(file, variables={"tag": "first"})

    def overtaken(*arguments, **options):
        monkeypatch.undo()
        client.apply(file, variables={"tag": rival})
        return applying._change(*arguments, **options)

    monkeypatch.setattr(applying, "_change", overtaken)
    with nullcontext() if rival == "mine" else pytest.raises(MesosActorError, match="since this deployment's plan"):
        client.apply(file, variables={"tag": "mine"})
    assert f"# {rival}" in cluster.ok("show", "0", "--definition")


def test_a_wait_for_a_batch_that_fits_no_host_ends(cluster: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(batch_step, "LOOKS_A_STATUS", 2)
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)

    with pytest.raises(MesosActorError, match="The batch stays in the queue"):
        client.apply({"name": "big", "task": [{"name": "t", "shell": "true", "cpus": 999}]}, wait=True)


def test_a_wait_for_instances_that_find_no_host_ends(cluster: Cluster) -> None:
    keys = "name = 'web'\ninstances = 0\ncpus = 999\nshell = 'true'\nupdate.start_within = '2s'\n"
    cluster.ok("apply", cluster.write_file("web.toml", keys), "--wait")

    scaled = cluster.cli("service", "scale", "web", "1", "--wait")

    assert scaled.status == 1
    assert "gave up" in scaled.err


def test_a_service_cannot_come_before_one_whose_address_it_needs(cluster: Cluster) -> None:
    write_folder(cluster, {"api": "name = 'api'\nshell = 'run {{ service.db.host }}'", "db": FILES["10-db"]})

    assert "jobs/db.toml comes later" in cluster.cli("apply", "jobs").err
    assert live_jobs(cluster) == set()


def test_a_folder_uses_another_roles_service_only_by_its_whole_name(cluster: Cluster) -> None:
    Jobs(cluster.masters, key_dir=cluster.key_dir).apply({"name": "db", "shell": "true", "instances": 0}, role="prod")
    migration = "name = 'migrate'\n[[task]]\nname = 't'\ncpus = 0.1\nshell = 'echo {{ service.NAME.host }}'\n"

    write_folder(cluster, {"migrate": migration.replace("NAME", "db")})
    assert "which only the role 'prod' has" in cluster.cli("apply", "jobs", "--role", "staging").err
    assert live_jobs(cluster) == {"db.prod"}

    write_folder(cluster, {"migrate": migration.replace("NAME", "db.prod")})
    cluster.ok("apply", "jobs", "--role", "staging", "--dry-run")


def test_a_canary_holds_back_what_follows(cluster: Cluster) -> None:
    keys = SERVICE + "env.TAG = '{{ var.tag }}'\nshell = 'exec sleep 999'\n"
    write_folder(cluster, {"1": f"name = 'api'\nupdate.canary = 1\n{keys}", "2": f"name = 'worker'\n{keys}"})
    cluster.ok("apply", "jobs", "--var", "tag=1")

    for _ in range(2):
        held = cluster.cli("apply", "jobs", "--var", "tag=2")
        assert held.status == 75
        assert "not applied yet: worker" in held.err
    assert running(cluster) == ["api.0.1", "api.0.2", "worker.0.1"]

    cluster.ok("service", "promote", "api")
    cluster.ok("apply", "jobs", "--var", "tag=2")
    assert running(cluster) == ["api.0.2", "worker.0.2"]


def test_a_rotation_replaces_the_stale_instances_and_every_change_can_be_awaited(cluster: Cluster) -> None:
    client = Jobs(cluster.masters, key_dir=cluster.key_dir)

    def set_password(value: str) -> None:
        secret = SecretValue("password", value.encode())
        Connection(cluster.masters, cluster.key_dir).request(PutSecret(new_id(), "data", secret))

    keys = {"name": "api", "role": "data/web", "cpus": 0.1, "shell": "exec sleep 999", "secret_env": {"PW": "password"}}
    keys["update"] = {"healthy_after": "0s"}
    set_password("first")
    client.apply(keys, wait=True)
    set_password("first")
    assert client.plan(keys)[0]["lines"][1:] == ["  no instance would restart"]

    set_password("second")
    cluster.ok("service", "scale", "api", "2", "--wait")
    assert client.plan(keys)[0]["lines"][1:] == ["  would replace 1 instance with an old value of password: api.0.1"]
    client.apply(keys, wait=True)
    assert running(cluster) == ["api.0.2", "api.1.1"]

    cluster.ok("service", "retire", "api.1", "--wait")
    assert running(cluster) == ["api.0.2"]
    cluster.ok("service", "remove", "api", "--wait")
    assert running(cluster) == []


def test_a_name_means_the_askers_own_service_also_for_its_endpoints(cluster: Cluster) -> None:
    cluster.ok("access", "set", "@data", "--members", "ci,dev", "--roles", "prod,staging", "--users", ":agent")
    file = cluster.write_file("db.toml", FILES["10-db"] + "ports = 1\n")
    people = {"prod": invite(cluster, "ci"), "staging": invite(cluster, "dev")}
    numbers = {role: cluster.cli("apply", file, "--role", role, "--wait", env=env).out for role, env in people.items()}

    for role, env in people.items():
        for name in ("db", "0.db"):
            assert cluster.cli("endpoints", name, env=env).out == cluster.ok("endpoints", numbers[role].strip())


def test_an_edit_signals_the_instance_and_a_failed_update_leaves_its_command(cluster: Cluster) -> None:
    line = "trap 'cat routes' HUP; while :; do sleep 0.05; done"
    keys = "name = 'proxy'\ncpus = 0.1\nupdate = { healthy_after = '0.5s', max_failures = 1 }\n"
    keys += "template = [{ path = 'routes', text = '{{ var.routes }}', on_change = 'HUP' }]\n"
    file = cluster.write_file("proxy.toml", f'{keys}shell = "{line}"')
    for routes in ("old", "new"):
        cluster.ok("apply", file, "--var", f"routes={routes}", "--wait")
    until(lambda: "new" in cluster.ok("logs", "proxy.0.1"), "the first task has read the new file")

    cluster.write_file("proxy.toml", f"{keys}command = ['/no/such/program']")
    assert "back to version 1" in cluster.cli("apply", file, "--var", "routes=new", "--wait").err
    assert cluster.json("show", "proxy")["report"]["command"] == line
