"""An authenticated, encrypted connection between a node of an MPI world and its hub.

Each side sends a random challenge. The key of each direction is a keyed hash of both challenges, and the frames are
secret boxes whose nonce is their number. So no frame can be replayed, reflected or reordered. The first frame names the
node and the hub repeats it, which proves to each that the other has the world's key.

There are no heartbeats: only the master decides that a host is lost.
"""

import asyncio
import hashlib
import itertools
import os

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from mesos_actor.features.pmi.coordinator import Message

CHALLENGE_BYTES = 32
"""The length of each side's random challenge."""
MAX_GREETING_BYTES = 64
"""Limit on the first frame, which names the node."""
MAX_FRAME_BYTES = 1 << 30
"""Limit on a frame after the handshake."""
HANDSHAKE_S = 60
"""The timeout of the handshake."""
_DECODER: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class Link:
    """One end of the encrypted connection between a node of an MPI world and its hub. Begin with `greet` or `admit`.
    Each method that reads raises OSError if the peer is gone or has another key.
    """

    _sending: SecretBox
    _receiving: SecretBox

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self.writer = writer
        self._sent = itertools.count()
        self._received = itertools.count()

    async def greet(self, key: str, node: int) -> None:
        """Introduce this node to the hub."""
        async with asyncio.timeout(HANDSHAKE_S):
            await self._agree_on_keys(key, own_role=b"node", peer_role=b"hub")
            self._write_frame(node.to_bytes(4))
            await self._read_frame(MAX_GREETING_BYTES)

    async def admit(self, key: str) -> int:
        """At the hub: return which node has connected."""
        async with asyncio.timeout(HANDSHAKE_S):
            await self._agree_on_keys(key, own_role=b"hub", peer_role=b"node")
            greeting = await self._read_frame(MAX_GREETING_BYTES)

        self._write_frame(greeting)
        return int.from_bytes(greeting)

    def send(self, message: Message) -> None:
        """Send without waiting. The buffer stays small, because a fence must complete before the next begins."""
        self._write_frame(msgspec.msgpack.encode(message))

    async def receive(self) -> Message:
        """Return the next message."""
        return _DECODER.decode(await self._read_frame(MAX_FRAME_BYTES))

    async def _agree_on_keys(self, key: str, own_role: bytes, peer_role: bytes) -> None:
        own_challenge = os.urandom(CHALLENGE_BYTES)
        self.writer.write(own_challenge)
        peer_challenge = await self._read(CHALLENGE_BYTES)

        self._sending = _make_box(key, own_role, own_challenge + peer_challenge)
        self._receiving = _make_box(key, peer_role, peer_challenge + own_challenge)

    def _write_frame(self, data: bytes) -> None:
        nonce = next(self._sent).to_bytes(SecretBox.NONCE_SIZE)
        sealed = self._sending.encrypt(data, nonce).ciphertext
        if not self.writer.is_closing():  # the reading side reports that
            self.writer.write(len(sealed).to_bytes(4) + sealed)

    async def _read_frame(self, limit_bytes: int) -> bytes:
        size_bytes = int.from_bytes(await self._read(4))
        if size_bytes > limit_bytes:
            raise ConnectionError(f"a message exceeds {limit_bytes} bytes")

        nonce = next(self._received).to_bytes(SecretBox.NONCE_SIZE)
        try:
            return self._receiving.decrypt(await self._read(size_bytes), nonce)
        except CryptoError:
            raise ConnectionError("the peer has another key") from None

    async def _read(self, size_bytes: int) -> bytes:
        try:
            return await self._reader.readexactly(size_bytes)
        except asyncio.IncompleteReadError:
            raise ConnectionError("the peer has closed the connection") from None


def _make_box(key: str, sender: bytes, challenges: bytes) -> SecretBox:
    derived = hashlib.blake2b(challenges, digest_size=SecretBox.KEY_SIZE, key=key.encode(), person=sender)
    return SecretBox(derived.digest())
