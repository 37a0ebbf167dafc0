"""Stands in for ssh: passes one daemon's command to `mesos-actor-mpirun`, and exits with that daemon's status.

It runs once for each node, so it imports only the standard library. Usage: remote_shell.py SOCKET NODE COMMAND...
"""

import json
import socket
import sys

NO_ANSWER = 255
"""The status if `mesos-actor-mpirun` has gone, as that of ssh after a lost connection."""


def main(path: str, node: str, command: list[str]) -> int:
    """Like ssh, joins the words of `command` into a line for a shell."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        connection.sendall(json.dumps([node, " ".join(command)]).encode() + b"\n")
        return (connection.recv(1) or [NO_ANSWER])[0]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2], sys.argv[3:]))
