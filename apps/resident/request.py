"""The protocol between a command's front process and its worker, once each has been authenticated.

| from | message | if it does not come |
|---|---|---|
| the front | a `CommandRequest`, with descriptors | the worker ends |
| the worker | READY | the front runs the command itself |
| the front | GO | the worker ends, and has done nothing |
| the worker | the exit status, in decimal | the resident sends it, or minus the signal that has ended the worker |

A front that has decided to send GO never runs the command itself, so no request is sent twice.
"""

import _socket
import marshal
import sys

READY = b"ready"
"""The worker's message that it is ready to run the command."""
GO = b"go"
"""The front's message that lets the worker run the command."""
MAX_DESCRIPTORS = 253
"""The most file descriptors in one message, by unix(7)."""
MAX_REQUEST_BYTES = 1 << 18
"""The largest encoded `CommandRequest`."""
_DESCRIPTOR_BYTES = 4
_CREDENTIALS_SPACE_BYTES = 64


class CommandRequest:
    """The request with which a front process hands its command, and the state to take over, to a worker.

    Its descriptors are the front's directory, the reading end of the front's lifeline, and then those of `inherited`.
    """

    program: str
    """`mesos-actor` or `slurm`."""
    argv: list[str]
    environment: dict[bytes, bytes]
    umask: int
    inherited: list[int]
    """The numbers that the front's descriptors have there."""
    ignored_signals: list[int]
    encoding: str
    encoding_errors: str
    is_unbuffered: bool
    may_write_bytecode: bool
    has_default_hooks: bool
    """Whether Ctrl-C would print a traceback in the front; see `mesos_actor/__init__.py`."""


def send_request(link: _socket.socket, request: CommandRequest, descriptors: list[int]) -> None:
    """Send a request to the worker. Raises OSError, also if the request or the number of descriptors is too large."""
    numbers = b"".join(number.to_bytes(_DESCRIPTOR_BYTES, sys.byteorder) for number in descriptors)
    link.sendmsg([marshal.dumps(vars(request))], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, numbers)])


def receive_request(link: _socket.socket) -> tuple[CommandRequest, list[int]]:
    """Return the request and its descriptors. Raises OSError if it does not arrive whole."""
    space_bytes = _CREDENTIALS_SPACE_BYTES + _socket.CMSG_SPACE(MAX_DESCRIPTORS * _DESCRIPTOR_BYTES)
    data, ancillary, flags, _ = link.recvmsg(MAX_REQUEST_BYTES, space_bytes)
    if not data or flags & (_socket.MSG_TRUNC | _socket.MSG_CTRUNC):
        raise ConnectionError("the request is incomplete")

    request = CommandRequest()
    # The front has no time to import a codec. marshal calls nothing while it loads, and the peer has our own rights.
    vars(request).update(marshal.loads(data))
    numbers = b"".join(content for _, kind, content in ancillary if kind == _socket.SCM_RIGHTS)
    return request, memoryview(numbers).cast("i").tolist()
