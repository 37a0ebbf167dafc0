"""Value types that describe a command. values.py exports them too."""

from __future__ import annotations

from typing import Literal

from .base import Value
from .bounds import Few, Id, Many, Strings, Text, Variables
from .container_values import ContainerSpec, SecretUse, VolumeMount


class Uri(Value, frozen=True):
    """A file to put into the sandbox before the task starts. It is on the agent, on a web server, or in `data`."""

    path: str
    """An absolute path or `file://` URL on the agent, or an `http(s)://` URL; with `data` the file's name."""
    output_file: str = ""
    """Its name in the sandbox, a relative path; empty: the last part of `path`."""
    executable: bool = False
    extract: bool = False
    """Unpack a .tar, .tar.gz, .tgz, .tar.bz2, .tar.xz or .zip in the sandbox."""
    data: bytes | None = None
    """The file's content; None: the file is on the agent."""
    sha256: str = ""
    """The expected digest of the content, in hexadecimal; a mismatch fails the task. Empty: not checked."""
    cache: bool = False
    """Keep a download in the agent's cache. The server is not asked again while the entry lasts."""
    auto_extract: bool = False
    """Store the file and, if its name in the sandbox is that of an archive, also unpack it there. (Mesos: extract)"""

    @property
    def is_download(self) -> bool:
        return self.data is None and self.path.startswith(("http://", "https://"))


class GroupVolume(Value, frozen=True):
    """A directory, empty at first, that tasks of one group share. (Mesos: Volume, SourceType SANDBOX_PATH of PARENT)"""

    name: Id[str]
    """Tasks that use the same name get the same directory."""
    path: Id[str]
    """Where the task sees it: a file name in its sandbox or, with an image, any path."""
    read_only: bool = False
    """Needs an image."""


class RLimit(Value, frozen=True):
    """A kernel limit on each process of a command. `soft` is enforced; the process may raise it up to `hard`. (Mesos:
    RLimitInfo.RLimit)"""

    kind: str
    """A getrlimit(2) name in lower case, without RLIMIT_; see validation/rlimits.py."""
    soft: int
    """In the kind's own unit; UNLIMITED: none."""
    hard: int
    """May exceed the agent's own hard limit only if the agent has the privilege to raise it."""


class OutputLimit(Value, frozen=True):
    """How much of a command's stdout and of its stderr is kept. 0: use the agent's setting."""

    file_bytes: int = 0
    """The size at which the file is rotated."""
    files: int = 0
    """The number of files kept, including the current one. The oldest is deleted first."""


class OutputFile(Value, frozen=True):
    """A file outside the sandbox for a command's output. The command's own process creates it before the exec, but only
    if it sees `marker`. Otherwise, and in Docker Engine, the output stays in the sandbox."""

    streams: Few[Literal["stdout", "stderr"]]
    directory: Text
    """An absolute path."""
    name: Text
    """The file's path below `directory`. Missing folders are created, and an earlier file is replaced."""
    marker: Id[str]
    """The name of a subdirectory of `directory`, which proves that this is the directory that the submitter means."""
    receipt: Text
    """The name of an empty file that is created in the marker if the output is redirected."""


class Command(Value, frozen=True):
    """What to execute: an argument vector, or one string for `/bin/sh -c` when `shell` was asked for."""

    argv: Strings
    """Appended to the image's entrypoint, if any. May be empty if the image defines what to run."""
    shell: bool = False
    """True: `argv` has exactly one item, given to /bin/sh -c. Costs one more exec."""
    env: Variables = {}
    uris: Many[Uri] = ()
    user: str = ""
    """Unix user to run as; empty: the framework's, else the agent's own. Another user needs an agent run by root."""
    container: ContainerSpec | None = None
    """None: run on the agent's host, with the agent's default isolation."""
    rlimits: Many[RLimit] = ()
    """At most one per kind. Other kinds are inherited from the agent."""
    output: OutputLimit = OutputLimit()
    input: bool = False
    """Its standard input is a pipe that its framework writes to (see WriteFile); else it is empty. (Mesos: none)"""
    cwd: str = ""
    """The working directory. An absolute path is on the agent's host or in the container's root; a relative path is in
    the sandbox. Empty: the sandbox, or the image's setting. The task fails if the directory does not exist."""
    terminal: bool = False
    """The standard streams are a pseudo-terminal, to which clients can attach. All output goes to the file `stdout`.
    Excludes `input`. (Mesos: ContainerInfo.tty_info)"""
    group_volumes: Few[GroupVolume] = ()
    mounts: Few[VolumeMount] = ()
    """The shared volumes that it uses, and those of its own that it sees elsewhere than at their `path`."""
    secrets: Few[Id[str]] = ()
    """Names of secrets of the task's role. Each is a file in the directory that MESOS_ACTOR_SECRETS names."""
    secret_uses: Few[SecretUse] = ()
    output_files: Few[OutputFile] = ()
    """Has no effect with `terminal`."""

    @property
    def image(self) -> str:
        """The container's image; empty if there is none."""
        return "" if self.container is None else self.container.image

    @property
    def is_on_host_network(self) -> bool:
        """Whether it asks for the host's network. The access table may give it another."""
        return self.container is None or self.container.network == "host"
