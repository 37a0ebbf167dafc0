"""The zygote from which tests fork `mesos-actor start`. `simulation/pytest_plugin/forking.py` is its client."""

import os
import socket
import sys
import time

import msgspec

from mesos_actor.apps import cli
from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.daemon import agent_assembly, master_assembly, schedulers, startup  # noqa: F401
from mesos_actor.features.gateway.shell.port_sharing import shared_port  # noqa: F401
from mesos_actor.isolation import linux  # noqa: F401
from mesos_actor.runtime.system import zygote
from mesos_actor.simulation.pytest_plugin.forking import ForkRequest
from mesos_actor.transport.codec import build_frame_decoder


def _adopt(request: ForkRequest) -> None:
    """Become what a new process of this command would be. Raises OSError."""
    os.setsid()
    os.chdir(request.directory)
    for number, path in enumerate((os.devnull.encode(), request.output, request.log)):
        with open(path, "ab" if number else "rb") as file:
            os.dup2(file.fileno(), number)

    os.environb.clear()
    os.environb.update(request.environment)
    time.tzset()
    command = [os.fsdecode(word) for word in request.command]
    sys.argv[:] = command[2:]
    zygote.show_as(command)


def main() -> None:
    """Serve the socket on standard input. Each child answers with its pid, and runs its command."""
    build_frame_decoder()
    command_tree().commands.get("start")

    with zygote.serve(socket.socket(fileno=os.dup(0))) as connection:
        zygote.fork_watched(connection)
        with connection.makefile("rb") as lines:
            _adopt(msgspec.json.decode(lines.readline(), type=ForkRequest))
        connection.sendall(b"%d\n" % os.getpid())
    cli.run_here()


if __name__ == "__main__":
    main()
