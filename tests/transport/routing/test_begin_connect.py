"""The probe of a silent master asks only its kernel."""

import socket

from mesos_actor.transport.routing.routes import begin_connect
from tests.cluster.real_cluster import until


def test_a_port_counts_as_open_although_its_process_accepts_nothing() -> None:
    with socket.socket() as frozen:
        frozen.bind(("127.0.0.1", 0))
        master = f"127.0.0.1:{frozen.getsockname()[1]}"
        assert not begin_connect(master)()

        frozen.listen()
        until(lambda: begin_connect(master)(), "the kernel has accepted")
