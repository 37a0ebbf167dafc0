"""A link with a delay. Threads of this process carry the packets, because not every kernel has netem."""

import fcntl
import os
import queue
import struct
import threading
import time
from dataclasses import dataclass

MAX_PACKET_BYTES = 1 << 16
TUNSETIFF = 0x400454CA
TUN = 0x1001
"""A device for IP packets, without a header of its own."""
TAP = 0x1002
"""A device for Ethernet frames, which can be a port of a bridge."""


@dataclass
class Link:
    round_trip_s: float
    """May be changed at any time."""


def open_device(name: str, kind: int) -> int:
    """Make a device of the kind TUN or TAP in this thread's network, and return its descriptor. Raises OSError."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), kind))
    return descriptor


def connect_devices(near: int, far: int, round_trip_s: float) -> Link:
    """Carry the packets of each device to the other, until this process ends. Both devices must be up."""
    link = Link(round_trip_s)
    _carry_packets(near, far, link)
    _carry_packets(far, near, link)
    return link


def _carry_packets(source: int, target: int, link: Link) -> None:
    packets: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        while packet := os.read(source, MAX_PACKET_BYTES):
            packets.put((time.monotonic() + link.round_trip_s / 2, packet))

    def deliver() -> None:
        while True:
            due_s, packet = packets.get()
            if (wait_s := due_s - time.monotonic()) > 0:
                time.sleep(wait_s)
            os.write(target, packet)

    for work in (receive, deliver):
        threading.Thread(target=work, daemon=True).start()
