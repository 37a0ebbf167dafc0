"""Daily backups, and their restore with the history and the right key."""

import json
import subprocess
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from mesos_actor.apps.backups import daily
from mesos_actor.apps.backups.port import BackupPlan
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime.connection import Connection
from mesos_actor.transport import key_files
from mesos_actor.transport.security import create_cluster_key, load_keys
from tests.cluster.real_cluster import MESOS_ACTOR, Cluster, until


def start_master(cluster: Cluster, settings: str) -> None:
    config = cluster.directory / "master.toml"
    config.write_text(settings)
    cluster.start_master(env={"MESOS_ACTOR_CONFIG": str(config)})


def test_the_daily_backup_replaces_the_oldest_and_restores_the_accounts(bare: Cluster) -> None:
    backups = bare.directory / "mount" / "backups"
    settings = f'backup_dir = "{backups}"\n[master]\nmax_backups = 2'
    start_master(bare, settings)
    agent = bare.start_agent("h1")
    bare.ok("run", "--name", "paid", "--", "true")
    tasks = until(lambda: bare.json("history", "--state", "finished"), "the task is in the history")
    until(lambda: "daily backup" in bare.ok("status"), "status warns of the missing directory")

    cluster_id = bare.rows("status")[0]["cluster_id"]
    agent.stop()
    usage = bare.json("history", "usage")
    bare.master.stop()
    backups.mkdir(parents=True)
    kept = {backups / f"{cluster_id}-2020-01-02.json", backups / "another-2020-01-01.json"}
    oldest = backups / f"{cluster_id}-2020-01-01.json"
    for path in (*kept, oldest, backups / f".{oldest.name}.draft"):
        path.touch()
    start_master(bare, settings)
    until(lambda: not oldest.exists(), "the oldest backup is deleted")
    bare.master.stop()
    (backup,) = set(backups.iterdir()) - kept
    assert all(path.exists() for path in kept)

    work = bare.directory / "master"
    assert json.loads(bare.ok("registry", "export", "--work-dir", str(work)))["history"]
    work.rename(bare.directory / "master.old")
    options = ("--work-dir", str(work), "--port", bare.masters.rpartition(":")[2])
    cut = bare.directory / "cut.json"
    cut.write_bytes(backup.read_bytes()[:-20])
    assert "cut short" in bare.cli("registry", "import", str(cut), *options).err
    bare.ok("registry", "import", str(backup), *options)
    bare.start_master()

    assert bare.json("history", "--state", "finished") == tasks
    assert usage and bare.json("history", "usage") == usage


def test_a_restore_with_another_key_is_refused_by_name(bare: Cluster, tmp_path: Path) -> None:
    bare.key_dir = tmp_path / "own"
    other = tmp_path / "other"
    for directory in (bare.key_dir, other):
        create_cluster_key(directory)
    start_master(bare, "[master]\nhistory_max_age_ms = 0")
    subprocess.run([*MESOS_ACTOR, "secret", "set", "db"], input=b"x", env=bare.environment(), check=True)
    bare.ok("registry", "export", "saved.json")
    bare.master.stop()
    work = tmp_path / "new"
    restore = ("registry", "import", "saved.json", "--work-dir", str(work), "--port", bare.masters.rpartition(":")[2])

    refused = bare.cli(*restore, "--key-dir", str(other))
    assert refused.status == 2
    assert load_keys(other).fingerprint in refused.err and load_keys(bare.key_dir).fingerprint in refused.err
    assert "has no key" in bare.cli(*restore, "--key-dir", str(tmp_path / "none")).err
    key_files.rotate(bare.key_dir)
    key_files.retire(bare.key_dir)
    assert "the key was rotated" in bare.cli(*restore).err
    assert not work.exists()

    bare.ok(*restore, "--key-dir", str(other), "--new-key")


def test_a_damaged_history_costs_neither_the_registry_nor_the_last_whole_backup(
    bare: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    bare.start_master()
    backups = bare.directory / "backups"
    backups.mkdir()
    cluster_id = bare.rows("status")[0]["cluster_id"]
    whole = backups / f"{cluster_id}-2020-01-01.json"
    older_partial = backups / f"{cluster_id}-2020-01-02-no-history.json"
    whole.touch()
    older_partial.touch()
    plan = BackupPlan(master=bare.masters, key_dir=str(bare.key_dir), directory=str(backups), count=1, low_bytes=0)

    def back_up() -> Path:
        return Connection(plan.master, plan.key_dir).call(lambda client: daily.back_up(client, plan))

    with monkeypatch.context() as patch:
        patch.setattr(daily, "fetch_history", AsyncMock(side_effect=Unavailable("malformed")))
        with pytest.raises(Unavailable, match=r"the history is missing.*only the registry: malformed"):
            back_up()
    (partial,) = set(backups.iterdir()) - {whole}
    assert whole.exists()
    assert json.loads(partial.read_text())["records"]

    older_partial.touch()
    assert [back_up()] == list(backups.iterdir())


def test_a_restore_repeats_nothing_and_holds_the_rest_until_one_release(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    log = bare.directory / "starts"
    for name in ("ran", "waits"):
        bare.submit("--name", name, "--hold", "--shell", "--", f"echo {name} >>{log}")
    backup = str(bare.directory / "backup.json")
    bare.ok("registry", "export", backup)
    bare.ok("release", "ran")
    bare.ok("wait", "ran")

    bare.master.stop()
    work = bare.directory / "master"
    work.rename(bare.directory / "master.old")
    port = bare.masters.rpartition(":")[2]
    bare.ok("registry", "import", backup, "--work-dir", str(work), "--masters", bare.masters, "--port", port)
    bare.start_master()

    bare.ok("wait", "ran")
    until(lambda: "held after a restore" in bare.cli("why", "waits").out, "the scheduler's report")
    assert "1 job is held after a restore" in bare.cli("status").out
    assert "is still held" in bare.cli("release", "waits").err
    assert bare.cli("release").status == bare.cli("release", "waits", "--restored").status == 2
    assert log.read_text() == "ran\n"

    assert "waits" in bare.ok("release", "--restored")
    bare.ok("wait", "waits")
    assert log.read_text() == "ran\nwaits\n"
    assert "restore" not in bare.cli("status").out
