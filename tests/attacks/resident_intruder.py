"""Attacks a resident process, or its fronts, without making any check of its own. NAME is a socket's, without its `@`.

    resident_intruder.py name                      prints the NAME that a command would use here
    resident_intruder.py ask NAME [--landlock]     has the resident run a command, which prints `gained`
    resident_intruder.py squat NAME [--landlock]   takes the name, and prints all that the first front gives away

With `--landlock` it first enters a Landlock domain, which no file in /proc shows.
"""

import contextlib
import os
import socket
import sys

from mesos_actor.apps.resident import address, front, peers
from mesos_actor.apps.resident.request import GO, READY, receive_request, send_request

WAIT_S = 60


def pass_for_an_equal(link: socket.socket) -> None:
    """Take part in `peers.authenticate` as well as the kernel allows."""
    link.settimeout(WAIT_S)
    peers_socket, pid = peers._exchange(link, link.fileno())
    peers._exchange(link, 0)
    secret = 0
    with contextlib.suppress(OSError), peers.Process(pid) as peer:
        secret = peer.modified_ns(peers_socket)
    peers._exchange(link, secret)


def new_socket() -> socket.socket:
    return socket.socket(fileno=peers.new_socket().detach())


def ask(name: bytes) -> None:
    link = new_socket()
    link.connect(name)
    pass_for_an_equal(link)

    sys.argv[1:] = ["scontrol", "show", "hostnames", "gained"]
    lifeline, _ = os.pipe()
    send_request(link, front._describe("slurm", [0, 1, 2]), [os.open("/", os.O_PATH), lifeline, 0, 1, 2])
    if link.recv(len(READY)) != READY:
        raise ConnectionError("the worker has ended")
    link.send(GO)
    link.recv(1)  # the status


def squat(name: bytes) -> None:
    listener = new_socket()
    listener.bind(name)
    listener.listen()
    listener.settimeout(WAIT_S)
    print("listening", flush=True)
    link, _ = listener.accept()
    print("visited", flush=True)
    pass_for_an_equal(link)

    request, descriptors = receive_request(link)
    print("gained", len(descriptors), "descriptors, and", request.environment)


def main() -> None:
    if sys.argv[1] == "name":
        with peers.own_process() as own:
            print(address.socket_name(own.circumstances())[1:].decode())
        return

    if "--landlock" in sys.argv:
        from mesos_actor.isolation.privacy.hiding import enter_landlock_domain

        enter_landlock_domain(required=True)
    attack = {"ask": ask, "squat": squat}[sys.argv[1]]
    try:
        attack(b"\0" + sys.argv[2].encode())
    except ConnectionRefusedError:
        print("unreachable")
    except OSError as error:
        print(f"refused: {error}")


if __name__ == "__main__":
    main()
