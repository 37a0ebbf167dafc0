"""A client that floods masters with hand-built frames, using a valid key, and reads no replies.

    python -m tests.rig.programs.flood MASTERS KEY_DIR [KIND]

It writes the wire format through a bare ZeroMQ socket, so that no limit in our transport slows it down. Each connection
sends one kind of frame (`KINDS`) for `CONNECTION_S`, as fast as the master reads; then the next connection opens.
"""

import os
import random
import sys
import time
from pathlib import Path

import zmq

from mesos_actor.protocol.ids import FrameworkId, Node, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.transport.codec import FRAME_TARGET_MESSAGES, MAX_FRAME_BYTES, MAX_FRAME_MESSAGES, Batch, encode_header
from mesos_actor.transport.security import Keys, create_client_key, load_keys

CONNECTION_S = 1.0
SEND_LIMIT_MS = 200
"""Send timeout. After it, assume that the master has stopped reading, and open the next connection."""


TINY: Message = Teardown(FrameworkId(""))
QUESTION: Message = Query(OperationId("flood"), "status")

KINDS: dict[str, tuple[int, Message]] = {
    "past-the-bound": (1_000_000, TINY),
    "at-the-bound": (MAX_FRAME_MESSAGES, TINY),
    "full": (FRAME_TARGET_MESSAGES, TINY),
    "single": (1, TINY),
    "questions": (100, QUESTION),
}
"""Frame kind -> (messages per frame, message). The count is capped by the maximum frame size."""


def envelopes_of(kind: str) -> tuple[int, bytes]:
    """Return the number of messages in a frame of this kind, and their encoding."""
    count, message = KINDS[kind]
    batch = Batch()
    batch.add("master", "flood", "", message)
    most = min(count, (MAX_FRAME_BYTES - 1_000) // len(batch))
    return most, bytes(batch._envelopes) * most


def flood_once(where: str, keys: Keys | None, kind: str, duration_s: float) -> int:
    """Flood the master at `host:port` over one connection for `duration_s`. Returns the number of frames sent."""
    count, envelopes = envelopes_of(kind)
    node = Node(f"peer:{os.urandom(8).hex()}")
    epoch = time.time_ns() // 1_000
    sent = 0
    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.linger = 0
        socket.sndtimeo = SEND_LIMIT_MS
        socket.sndhwm = 4
        if keys is not None:
            socket.curve_serverkey = keys.server_public
            socket.curve_publickey = keys.public
            socket.curve_secretkey = keys.secret
        socket.connect(f"tcp://{where}")
        deadline = time.monotonic() + duration_s
        while time.monotonic() < deadline:
            try:
                socket.send(encode_header(node, epoch, sent + 1, count) + envelopes)
            except zmq.Again:
                break
            sent += 1
    return sent


def make_key(cluster_keys: Path, directory: Path, name: str) -> None:
    """Create a client key in `directory` and authorize it as `name` in the masters' key directory."""
    public = create_client_key(directory)
    (directory / "cluster.pub").write_bytes((cluster_keys / "cluster.pub").read_bytes())
    (cluster_keys / "authorized" / f"{name}.pub").write_text(public)


def main(masters: str, key_dir: str, kind: str = "") -> None:
    """Flood one master after the other until this process is killed."""
    keys = load_keys(Path(key_dir))
    places = masters.split(",")
    while True:
        flood_once(random.choice(places), keys, kind or random.choice(list(KINDS)), CONNECTION_S)


if __name__ == "__main__":
    main(*sys.argv[1:4])
