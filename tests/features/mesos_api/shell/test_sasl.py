"""The limit on SASL attempts. tests/cluster/interfaces/test_native_protocol.py has the exchange itself."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

from mesos_actor.features.gateway.shell.credentials import Credentials, store_sasl_secret
from mesos_actor.features.mesos_api.shell.sasl import MAX_ATTEMPTS, PREFIX, SaslServer
from mesos_actor.protocol.messages.http import ClosePeer


def test_above_the_limit_of_its_address_a_connection_has_one_attempt_until_the_next_review(tmp_path: Path) -> None:
    store_sasl_secret(tmp_path, "marathon", "marathon.x")
    server, outlet = SaslServer(Credentials(tmp_path)), Mock()
    server.start(outlet)
    flooding, honest, elsewhere = (Mock(peer=(f"10.0.0.{host}", 1), here="m:1") for host in (1, 1, 2))
    server.marks = Mock()

    def attempt(connection: Mock) -> Any:
        address = connection.peer[0]
        headers, target = {"libprocess-from": f"crammd5-authenticatee(1)@{address}:1"}, PREFIX + "eMessage"
        request = Mock(connection=connection, path=target, headers=headers, principal="")
        server.dispatch(request)
        return outlet.send.call_args.args[1].status

    def resets() -> list[bool]:
        return [call.args[1].reset for call in outlet.send.call_args_list if isinstance(call.args[1], ClosePeer)]

    assert [attempt(flooding) for _ in range(MAX_ATTEMPTS + 1)] == [202] * MAX_ATTEMPTS + [403]
    assert resets() == [False] * MAX_ATTEMPTS
    assert attempt(honest) == 202
    assert attempt(honest) == 403
    assert resets()[MAX_ATTEMPTS:] == [True]
    assert attempt(elsewhere) == 202
    assert attempt(elsewhere) == 202
    server._review()
    assert attempt(flooding) == 202
