"""Each `--wait` of a job outlasts a restart of the master that is longer than a request's timeout."""

import pytest

from tests.cluster.real_cluster import gate, until

pytestmark = pytest.mark.slow


def test_the_waits_outlast_a_restart_of_the_master(cluster):
    waits = gate(cluster.file("go"))
    task = f"[[task]]\nname = 't'\ncpus = 0.1\nmem = 32\nshell = '''{waits}'''\n"
    service = "cpus = 0.1\nmem = 32\nshell = 'exec sleep 999'\nupdate.healthy_after = '0s'\n"
    unready = f"{service}readiness_check = {{ shell = 'test -e {cluster.file('go')}', interval = '0.2s' }}\n"
    cluster.file("jobs").mkdir()
    cluster.write_file("jobs/1.toml", f"name = 'migrate'\n{task}")
    cluster.write_file("jobs/2.toml", f"name = 'api'\n{service}")
    cluster.ok("apply", cluster.write_file("cron.toml", f"name = 'yearly'\nschedule = '@yearly'\n{task}"))
    commands = [
        ("cron", "backfill", "yearly", "2020-01-01", "--wait"),
        ("apply", cluster.write_file("web.toml", f"name = 'web'\n{unready}"), "--wait"),
        ("apply", "jobs"),
    ]
    clients = [cluster.spawn_cli(*command, "--timeout", "2") for command in commands]
    until(lambda: sum(row["state"] == "RUNNING" for row in cluster.rows("tasks")) == 3, "all three tasks run")

    cluster.master.kill()
    errors = [cluster.file(f"{client.name}.err") for client in clients]
    until(lambda: all("no contact" in file.read_text() for file in errors), "each command has met the outage")
    cluster.master.start()
    cluster.file("go").touch()

    for client in clients:
        ended = client.ended()
        assert ended.status == 0, ended.err
    assert cluster.json("show", "api")["job"]["tasks"] == 1
