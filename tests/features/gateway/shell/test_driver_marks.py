"""The connection back to a native driver has the segment's mark that the driver's connection had, on real sockets."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from mesos_actor.features.gateway.shell.credentials import Credentials
from mesos_actor.features.gateway.shell.driver_marks import UNKNOWN, DriverMarks, first_mark, save_first_packets
from mesos_actor.features.gateway.shell.port_sharing.shared_port import _listening
from mesos_actor.features.mesos_api.shell.libprocess_port import LibprocessPort
from mesos_actor.features.mesos_api.shell.sasl import PREFIX, SaslServer
from mesos_actor.protocol.ids import Principal, local
from mesos_actor.protocol.messages.http import PeerMessage
from mesos_actor.protocol.validation.network import MARKS
from mesos_actor.transport.settings import TransportSettings
from tests.patience import PATIENCE_S


@pytest.mark.parametrize("name", ["scheduler-1", "crammd5-authenticatee(1)"])
@pytest.mark.parametrize(("sent", "returned"), [(0, 0), (46, 0), (MARKS[0], MARKS[0]), (MARKS[7], MARKS[7])])
def test_the_gateway_connects_with_the_mark_of_the_caller(name: str, sent: int, returned: int) -> None:
    async def call_back(driver: str, listening: socket.socket, marks: DriverMarks) -> int:
        port = LibprocessPort(mark_of=marks.of)
        port.start(Mock())
        port.on_message(local("gateway"), "", Principal("local"), PeerMessage(driver, "master@m:1", "Some", b""))
        listening.setblocking(False)
        with (await asyncio.get_running_loop().sock_accept(listening))[0] as accepted:
            port.close()
            return first_mark(accepted)

    server = SaslServer(Credentials(None))
    server.start(Mock())
    with _listening("tcp://127.0.0.1:0", TransportSettings()) as listening, socket.socket() as client:
        client.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, sent << 2)
        client.connect(listening.getsockname())
        driver = f"{name}@127.0.0.1:{listening.getsockname()[1]}"
        target = "/master/mesos.scheduler.Call" if name == "scheduler-1" else PREFIX + "eMessage"
        request = Mock(path=target, headers={"libprocess-from": driver}, body=b"")
        request.principal = "anonymous"
        with listening.accept()[0] as accepted:
            request.connection = Mock(peer=("127.0.0.1", 1), here="m:1", socket=accepted)
            for _ in range(2):  # the kernel tells the mark only once
                server.dispatch(request)

        assert asyncio.run(asyncio.wait_for(call_back(driver, listening, server.marks), PATIENCE_S)) == returned


def test_a_driver_whose_mark_is_not_known_reaches_no_segment() -> None:
    marks = DriverMarks()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        for driver, is_saved in (("unsaved@127.0.0.1:1", False), ("elsewhere@10.0.0.1:1", True)):
            if is_saved:
                save_first_packets(listening)
            with socket.create_connection(listening.getsockname()), listening.accept()[0] as accepted:
                marks.note(Mock(peer=("127.0.0.1", 1), socket=accepted), driver)
            assert marks.of(driver) == UNKNOWN
