"""Reservations and volumes on a real cluster, by the commands that a person types and by the documented framework."""

import re
import shutil
import signal
import tomllib
from pathlib import Path
from typing import Any

import mesos_actor
from mesos_actor.features.jobs.specs.services import service_spec
from tests.cluster.real_cluster import Cluster, until

ROOT = Path(__file__).resolve().parents[3]


def test_data_outlives_tasks_frameworks_and_the_agent_until_it_is_destroyed(cluster: Cluster) -> None:
    names: dict[str, Any] = {}
    section = (ROOT / "docs/reference/scheduling.md").read_text().partition("## Volumes in your own scheduler")[2]
    (documented,) = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    exec(documented, names)  # noqa: S102 - our own page
    mesos_actor.run(names["Diary"](), masters=cluster.masters, key_dir=str(cluster.key_dir))
    assert cluster.agent.popen is not None
    cluster.agent.popen.send_signal(signal.SIGKILL)
    cluster.agent.popen.wait()
    cluster.start_agent()
    mesos_actor.run(names["Diary"](), masters=cluster.masters, key_dir=str(cluster.key_dir))

    (days,) = (cluster.directory / "h1").glob("**/volumes/roles/diary/pages.*/days")
    assert len(days.read_text().splitlines()) == 2
    assert "reserved disk(diary):5" in cluster.ok("reservation", "add", "h1", "disk:5", "--role", "diary")
    assert "pages has 15 MiB" in cluster.ok("volume", "resize", "pages", "--size", "15")
    assert "add --yes" in cluster.cli("volume", "destroy", "pages").err
    cluster.ok("volume", "destroy", "pages", "--yes")
    until(lambda: not days.parent.exists(), "the directory is deleted")
    assert "unreserved disk(diary):15" in cluster.ok("reservation", "remove", "h1", "--role", "diary")
    assert cluster.rows("resources", reserved="true") == []


def test_a_volume_moves_by_its_own_services_constraints_beside_one_of_a_similar_name(cluster: Cluster) -> None:
    for name, volume, constraints in (("db", "logs.x", []), ("db.logs", "data", ["hostname==h1"])):
        text = f'name = "{name}"\nrole = "shop"\nshell = "exec sleep 999"\nconstraints = {constraints}\ncpus = 0.1\n'
        file = cluster.write_file(f"{name}.toml", text + f'volume = {{ name = "{volume}", size = "10MiB" }}\n')
        cluster.ok("service", "apply", str(file), "--wait")
    cluster.start_agent("h2", resources="cpus:2;mem:512;disk:100")

    assert "its constraint hostname==h1" in cluster.cli("volume", "move", "db.logs.data.0", "--to", "h2").err
    assert "db.logs.x.0: on h2" in cluster.ok("volume", "move", "db.logs.x.0", "--to", "h2")


def test_a_service_moves_to_a_host_behind_nat_and_back_but_not_against_its_constraints(cluster: Cluster) -> None:
    file = cluster.directory / "db.toml"
    file.write_text(
        'name = "db"\nshell = "echo row >>data/rows; exec sleep 999"\nconstraints = ["hostname!=small"]\n'
        'volume = { name = "data", size = "10MiB" }\n'
    )
    cluster.ok("service", "apply", str(file), "--wait")
    resources = "cpus:2;mem:512;disk:100"
    cluster.start_agent("hidden", "--advertise", "hidden.invalid", resources=resources)
    cluster.start_agent("small", resources=resources)

    def await_rows(host: str, count: int) -> None:
        def is_there() -> bool:
            files = (cluster.directory / host).glob("**/volumes/roles/db/*/rows")
            return [path.read_text() for path in files] == ["row\n" * count]

        until(is_there, f"{host} has {count} rows")

    await_rows("h1", 1)
    assert "its constraint hostname!=small" in cluster.cli("volume", "move", "db.data.0", "--to", "small").err
    (volume,) = (cluster.directory / "h1").glob("**/volumes/roles/db/*")
    volume.joinpath(*"d" * 300).mkdir(parents=True)
    assert "stays on h1" in cluster.cli("volume", "move", "db.data.0", "--to", "hidden").err
    shutil.rmtree(volume / "d")
    until(lambda: len(cluster.rows("resources", reserved="true")) == 1, "the partial copy is deleted")

    assert "db.data.0: on hidden" in cluster.ok("volume", "move", "db.data.0", "--to", "hidden")
    await_rows("hidden", 2)

    assert "volume move db.data.0 --role db --to HOST" in cluster.cli("drain", "hidden").err
    cluster.ok("volume", "move", "db.data.0", "--to", "h1")
    await_rows("h1", 3)
    cluster.ok("drain", "hidden", "--mark-gone", "--watch")


def test_the_etcd_example_is_a_valid_service() -> None:
    written = tomllib.loads((ROOT / "examples/etcd/etcd.toml").read_text())

    spec = service_spec(written)

    assert spec.role == "etcd"
    assert spec.update.order == "stop-first"
    assert spec.own_mounts(2)[0].volume_id == "etcd.data.2"
