"""The form in which an actor's code is stored, and the Pythons on which that code starts.

Byte code is a program for one minor version of Python, and a stored actor outlives that version. So:

- Code without byte code, such as a class that only names its module, starts on any later Python.
- Code with byte code has a second, **portable** form if all its functions have a source. A later Python loads that.
- Any other worker **refuses** the actor before the actor begins, and so does a later Python that fails to load the
  code. That is no failure: the actor keeps its state, and waits for a host with its Python, or for a new `spawn`.

The masters store a `Code` as the bytes that they were given, and never unpickle it.
"""

import zlib

import msgspec
from msgspec import Struct

type Python = tuple[int, int]

REFUSAL = "it needs Python "
"""The beginning of the reason with which a worker refuses an actor. The supervisor knows a refusal by it."""
BYTE_CODE = b"\x8c\x08CodeType"
"""The opcode that names the class of code objects. Every pickle with byte code has it."""


class Code(Struct, frozen=True):
    """An actor's code, as `packing.pack` makes it."""

    python: Python
    archive: bytes
    """Unused and empty. The previous release requires the field."""
    pickles: bytes
    """A prelude with the program's state, the class, and then lists of (function or class, the names in its
    annotations), ending with an empty list."""
    cwd: bytes = b""
    """The working directory of the program. Only code that was stored before 0.8 names one."""
    portable: bytes = b""
    """An encoded `Portable`; empty if the pickles have no byte code, or if a function has no source."""


class FunctionSource(Struct, frozen=True):
    """The text of one function or lambda, with what the compiler needs to know of the function's surroundings."""

    text: str
    """From `def` or `lambda` on, in its original columns, without comments."""
    file: str
    line: int
    first_line: int
    """The line of its first decorator, or else `line`."""
    qualified_name: str
    free_names: tuple[str, ...]
    """The variables of its closure."""
    imported_names: tuple[str, ...]
    """The globals that its module imports, whose methods the compiler calls in another way."""
    future_flags: int


class Portable(Struct, frozen=True):
    """An actor's code for later Pythons. Its pickles have the digest of a source wherever they would have byte code."""

    program: bytes
    """The program's state, as the argument of `program.enter`; empty if there is none."""
    pickles: bytes
    """As in `Code`, without the prelude."""
    sources: dict[str, FunctionSource]

    def encode(self) -> bytes:
        return zlib.compress(msgspec.msgpack.encode(self))


def decode_code(data: bytes) -> Code:
    """Raises msgspec.DecodeError."""
    return msgspec.msgpack.decode(data, type=Code)


def decode_portable(code: Code) -> Portable | None:
    """Return the code's portable form, if it has one."""
    return msgspec.msgpack.decode(zlib.decompress(code.portable), type=Portable) if code.portable else None


def is_refusal(reason: str) -> bool:
    """Whether the reason of an actor's end, or of its wait, is a worker's refusal (shell/refusals.py)."""
    return reason.startswith(REFUSAL)
