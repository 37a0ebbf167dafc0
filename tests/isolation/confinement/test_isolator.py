"""The /etc/hosts and /etc/resolv.conf that a container with an image gets."""

from __future__ import annotations

import socket
from pathlib import Path

from mesos_actor.isolation.confinement.isolator import HOSTS, LOCALHOST, name_volumes
from mesos_actor.isolation.confinement.plan import Confinement, Volume


def test_files_follow_the_network_and_yield_to_volumes(tmp_path: Path) -> None:
    def files(plan: Confinement) -> dict[str, bytes]:
        return {one.target: Path(one.source).read_bytes() for one in name_volumes(plan, tmp_path, tmp_path)}

    assert files(Confinement()) == {HOSTS: LOCALHOST}
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/hosts").write_text("names")
    (tmp_path / "etc/resolv.conf").write_text("servers")

    assert files(Confinement()) == {HOSTS: b"names", "/etc/resolv.conf": b"servers"}
    assert files(Confinement(network="join")) == {HOSTS: LOCALHOST}
    assert files(Confinement(network="loopback"))[HOSTS].decode().split()[-1] == socket.gethostname()
    assert list(files(Confinement(volumes=(Volume(source="/x", target=HOSTS),)))) == ["/etc/resolv.conf"]
    assert files(Confinement(volumes=(Volume(source="/x", target="/etc/"),))) == {}
