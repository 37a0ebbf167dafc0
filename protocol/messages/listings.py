"""Directory listings of sandboxes, between a client, an agent and the agent's `sandbox` port."""

from __future__ import annotations

from ..ids import ContainerId, FrameworkId, OperationId
from .base import Message, Value
from .bounds import Few, Id, Text

MAX_LISTINGS = 100
"""Limit on the listings that an agent works on at once."""


class DirectoryEntry(Value, frozen=True):
    """One entry of a directory, as lstat(2) describes it."""

    name: Id[str]
    mode: int
    links: int
    size_bytes: int
    modified_s: int
    user: Id[str]
    group: Id[str]


class ListFiles(Message, frozen=True):
    """Lists a directory in a sandbox, or describes one file. Authorized like ReadFile. Answer: FileList."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    container_id: Id[ContainerId]
    path: Text = ""
    """Relative to the sandbox; empty: the sandbox itself."""
    after: Id[str] = ""
    """The `next` of the previous page."""


class FileList(Message, frozen=True):
    """One page of a directory, ordered by name, or the entry of one file. `error` explains a failure."""

    operation_id: Id[OperationId]
    entries: Few[DirectoryEntry] = ()
    is_directory: bool = True
    next: Id[str] = ""
    """The cursor of the next page; empty on the last."""
    error: Text = ""
