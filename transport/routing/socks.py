"""The requests with which a peer asks a master's port to relay its connection: SOCKS 5 (RFC 1928).

    05 01 00                              ▶   ◀  05 00
    05 COMMAND 00 03 LENGTH NAME PORT     ▶   ◀  05 00 00 01 00 00 00 00 00 00, or the connection is closed

NAME is `PASS.HOST`. The pass keeps unauthenticated clients out. Who may do what is decided at the far end, by the same
CURVE handshake as on a direct connection, so a relay can neither read nor change what it passes on. One master forwards
a request to another without the greeting. Pure, and imports little, for the sharing process.
"""

from typing import NamedTuple

VERSION = b"\x05"
"""The first byte of every SOCKS 5 message."""
GREETING = b"\x05\x01\x00"
"""A client's first message, which offers no authentication."""
GREETED = b"\x05\x00"
"""The relay's answer to the greeting."""
GRANTED = b"\x05\x00\x00\x01" + bytes(6)
"""The relay's answer to a request that it grants."""
CONNECT = 0x01
"""The command that asks for a relayed connection."""
PROBE = 0x02
"""The command that asks whether a relayed connection would work."""
ANSWER = 0x03
"""The command that opens an agent's end of a tunnel. The tunnel's token follows the pass."""
FORWARDED = 0x40
"""The flag that a master adds to the command when it passes a request on, so that it is passed on only once."""
PASS_CHARS = TOKEN_CHARS = 32
"""The length of the cluster's pass, and of a tunnel's token."""
MAX_HOST_CHARS = 255 - PASS_CHARS - TOKEN_CHARS - 1
"""The longest host name that fits into a request."""


class SocksRequest(NamedTuple):
    """A peer's SOCKS request to a master's relay. An empty `host` is the master that is asked."""

    command: int
    word: str
    """The pass, and for ANSWER the token."""
    host: str
    port: int

    def encode(self) -> bytes:
        name = f"{self.word}.{self.host}".encode()
        return bytes([5, self.command, 0, 3, len(name)]) + name + self.port.to_bytes(2, "big")


def decode(data: bytes) -> SocksRequest | None:
    """Return the request that is all of `data`, or None if more must come. Raises ValueError if it is none."""
    if len(data) < 5 or len(data) < 7 + data[4]:
        return None
    word, _, host = (name := data[5:-2].decode("latin-1")).partition(".")
    is_known = data[0] == 5 and data[1] & ~FORWARDED in (CONNECT, PROBE, ANSWER) and data[2:4] == b"\x00\x03"
    if not is_known or len(data) > 7 + data[4] or not (name.isascii() and name.isprintable()) or " " in name:
        raise ValueError("not a request of ours")
    return SocksRequest(data[1], word, host, int.from_bytes(data[-2:], "big"))
