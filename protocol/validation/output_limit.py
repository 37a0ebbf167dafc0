"""Rotation limits for a task's stdout and stderr. Pure; used by both master and agent.

Source: Kubernetes' containerLogMaxSize and containerLogMaxFiles (10 MiB, 5); Mesos' logrotate container logger.
"""

from collections.abc import Iterable

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import OutputLimit
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.limit_text import parse_size

FILES = 5
"""The default number of files per stream, including the current one."""
MAX_FILES = 100
"""The most output files that may be kept per stream."""
LEAST_FILE_BYTES = 64 * 1024
"""The smallest rotation size that may be set for an output file."""
MAX_FILE_BYTES = 1 << 50
"""The largest rotation size that may be set for an output file."""

HEAD_BYTES = 64 << 10
"""The size of a log's beginning that outlasts rotation, because programs print their settings there."""

SHARE_OF_DISK = 200
"""The divisor of the file system's size that gives the default rotation size. The 5 files of a stream take 1/40."""
DEFAULT_LEAST_BYTES = 1 << 20
"""The lower bound of the default rotation size."""
DEFAULT_MOST_BYTES = 256 << 20
"""The upper bound of the default rotation size: 512 MiB is too large for an editor, and a file is copied in
one step.
"""
SHARE_OF_REQUEST = 4
"""The divisor of a task's requested disk space that bounds each output stream: at most a quarter."""


def output_error(limit: OutputLimit) -> str | None:
    """Validate an output limit. Returns an error naming the field, the value and the fix, or None."""
    if limit.file_bytes and not LEAST_FILE_BYTES <= limit.file_bytes <= MAX_FILE_BYTES:
        return f"'file_bytes' is {limit.file_bytes}; give 0 for the agent's own, or from {LEAST_FILE_BYTES} on"
    if not 0 <= limit.files <= MAX_FILES:
        return f"'files' is {limit.files}; give 0 for the agent's own, or 1 to {MAX_FILES}"
    return None


def parse_output(text: str, field: str = "output") -> OutputLimit:
    """`100MiB` or `100MiB:3`: the size of a file, and how many are kept of each stream; empty: the agent's own.

    Raises InvalidInput naming the field, the value and the fix.
    """
    if not text.strip():
        return OutputLimit()
    size, colon, files = (part.strip() for part in text.partition(":"))
    if colon and not (files.isascii() and files.isdecimal() and len(files) < 10):
        raise InvalidInput(f"{field}: {shown(text)} is no limit of output; write SIZE or SIZE:FILES, like 100MiB:3")
    limit = OutputLimit(parse_size(field, size), int(files) if colon else 0)
    if problem := output_error(limit):
        raise InvalidInput(f"{field}: {problem}")
    return limit


def output_limit(task: OutputLimit, agent: OutputLimit, volume_bytes: int, disk_bytes: int) -> OutputLimit:
    """A task's effective limit: its own, else the agent's, else derived from the size of the sandbox file system
    (`volume_bytes`) and the task's disk request (`disk_bytes`, 0: none)."""
    files = task.files or agent.files or FILES
    if task.file_bytes:
        return OutputLimit(task.file_bytes, files)
    size = agent.file_bytes or min(DEFAULT_MOST_BYTES, max(DEFAULT_LEAST_BYTES, volume_bytes // SHARE_OF_DISK))
    if disk_bytes:
        size = min(size, max(LEAST_FILE_BYTES, disk_bytes // (SHARE_OF_REQUEST * files)))
    return OutputLimit(size, files)


def whole_streams(results: Iterable[str]) -> tuple[str, ...]:
    """Return the streams that are among a command's declared `results`, and so are never rotated."""
    paths = {tuple(part for part in path.split("/") if part not in ("", ".")) for path in results}
    has_whole_sandbox = () in paths
    return tuple(stream for stream in ("stdout", "stderr") if has_whole_sandbox or (stream,) in paths)


def head_of(beginning: bytes) -> bytes:
    """Return what to keep of a log's first bytes if a gap follows: whole lines, unless there is no line's end."""
    head = beginning[:HEAD_BYTES]
    lines, newline, _ = head.rpartition(b"\n")
    return lines + newline or head


def gap_line(size_bytes: int) -> bytes:
    """Return the line that stands for a gap in the middle of a log's copy, where nothing else would show the gap."""
    return f"[mesos-actor: {size_bytes} bytes of output are missing here]\n".encode()
