"""The /etc/hosts, /etc/resolv.conf and variables that a container with an image gets."""

import socket
from pathlib import Path

import pytest

from mesos_actor.isolation.confinement.isolator import HOSTS, LOCALHOST, name_volumes
from mesos_actor.isolation.confinement.plan import Confinement, Volume
from mesos_actor.isolation.pipeline.command import INHERITED, environment_of
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from tests.isolation.benches import launch


def test_files_follow_the_network_and_yield_to_volumes(tmp_path: Path) -> None:
    def files(plan: Confinement) -> dict[str, bytes]:
        return {one.target: Path(one.source).read_bytes() for one in name_volumes(plan, tmp_path, tmp_path, "10.0.0.9")}

    own = f"10.0.0.9\t{socket.gethostname()}\n".encode()
    assert files(Confinement()) == {HOSTS: LOCALHOST + own}
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/hosts").write_bytes(names := f"10.0.0.1 {socket.gethostname()}".encode())
    (tmp_path / "etc/resolv.conf").write_text("servers")

    assert files(Confinement()) == {HOSTS: names, "/etc/resolv.conf": b"servers"}
    assert files(Confinement(network="join", hostname="web")) == {HOSTS: LOCALHOST + b"10.0.0.9\tweb\n"}
    assert files(Confinement(network="loopback"))[HOSTS].decode().split()[-1] == socket.gethostname()
    assert list(files(Confinement(volumes=(Volume(source="/x", target=HOSTS),)))) == ["/etc/resolv.conf"]
    assert files(Confinement(volumes=(Volume(source="/x", target="/etc/"),))) == {}


def test_an_image_inherits_no_variable_of_the_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in INHERITED:
        monkeypatch.setenv(name, "the agent's")
    command = Command(("true",), user="of this test", container=ContainerSpec("nginx"))

    assert "the agent's" not in environment_of(launch("c", command), "/sandbox", {}).values()


def test_a_rank_in_an_image_cannot_start_mpi_and_shows_training_libraries_no_sign_of_it() -> None:
    command = Command(("true",), env={"MESOS_ACTOR_GANG_SIZE": "2"}, container=ContainerSpec("pytorch"))

    env = environment_of(launch("c", command), "/sandbox", {})

    assert env["PMI_PORT"] == env["OMPI_MCA_allocator"] == "this-gang-has-no-MPI-world_see_docs/work/mpi.md"
    assert env.keys().isdisjoint({"PMI_RANK", "PMI_SIZE", "OMPI_COMM_WORLD_SIZE"})
