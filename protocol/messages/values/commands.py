"""The value types of a task's command, with the files, secrets and output that belong to it."""

from typing import Literal
lazy import hashlib

import msgspec

from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Strings, Text, Variables
from mesos_actor.protocol.messages.values.containers import ContainerSpec, GroupVolume, OutputLimit, RLimit, VolumeMount

WORKDIR_SCHEME = "workdir:"
"""The prefix of a `Uri` path that names a workdir's archive on the masters."""


class SecretUse(Value, frozen=True):
    """A variable or a file in which a command also finds one of its secrets. (Mesos: Secret.Reference)"""

    name: Id[str]
    """The secret's name."""
    variable: Id[str] = ""
    """The name of an environment variable."""
    path: Id[str] = ""
    """A file name in the sandbox or, with an image, any path."""


class Uri(Value, frozen=True):
    """A file to put into the sandbox before the task starts. It is on the agent, on a web server, or in `data`."""

    path: str
    """An absolute path or `file://` URL on the agent, or an `http(s)://` URL; with `data` the file's name."""
    output_file: str = ""
    """Its name in the sandbox, a relative path; empty: the last part of `path`."""
    executable: bool = False
    """Whether the file is made executable."""
    extract: bool = False
    """Unpack it in the sandbox: a zip, or a tar that is plain or has gzip, bzip2, xz or zstd."""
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
        """Whether the agent fetches it from a web server."""
        return self.data is None and self.path.startswith(("http://", "https://"))

    @property
    def is_workdir(self) -> bool:
        """Whether the agent fetches it from the masters."""
        return self.data is None and self.path.startswith(WORKDIR_SCHEME)


SIGNALS = {"HUP": 1, "INT": 2, "QUIT": 3, "USR1": 10, "USR2": 12, "TERM": 15, "WINCH": 28}
"""The signals that a job can ask for, by their names without `SIG`, with their numbers on Linux."""


class OutputFile(Value, frozen=True):
    """A file outside the sandbox for a command's output. The command's own process creates it before the exec, but only
    if it sees `marker`. Otherwise, and in Docker Engine, the output stays in the sandbox."""

    streams: Few[Literal["stdout", "stderr"]]
    """The streams that go to the file. With both, stderr joins stdout in the sandbox too, which keeps their order. For
    only that, give no marker.
    """
    directory: Text
    """An absolute path."""
    name: Text
    """The file's path below `directory`. Missing folders are created, and an earlier file is replaced."""
    marker: Id[str]
    """The name of a subdirectory of `directory`, which proves that this is the directory that the submitter means.
    A new file gets the mode of the file `batch` in it."""
    receipt: Text
    """The name of a file that is created in the marker if the output is redirected. It identifies the output's file."""
    series: Text = ""
    """Unused. It keeps its place, because 0.6 has stored it."""
    array_patterns: tuple[Text, Text, Text] | None = None
    """`name`, `receipt` and `series` for the copies in an array, with `%a` or `%4a` for the index and `%%` for `%`."""
    earlier_name: Text = ""
    """An earlier file that is not empty is kept under this name, in the same folder. Without a name, it is deleted."""


class DirectOutput(Value, frozen=True):
    """The file outside its sandbox to which a task's stream goes. A reader may know only the path."""

    path: Text
    """The absolute path, as the task sees it."""
    inode: Id[str] = ""
    """The file's inode number, which tells it from a later file of the same name."""
    folder_inode: Id[str] = ""
    """That of its folder, which shows whether another machine sees the same numbers."""
    opened_us: int = 0
    """The file's time of change when the task opened it, by the file system's clock."""
    user_id: int = -1
    """The sandbox's owner, which is the only field that the task cannot forge; -1: not known."""
    startup_us: int = 0
    """At least so long after its launch, the task opened the file. That relates `opened_us` to the cluster's clock."""


class Template(Value, frozen=True):
    """A file in the sandbox that is rendered before the task starts, and again when the services that it names change.
    (Nomad: template)"""

    path: Id[str]
    """The file's name."""
    text: Text
    """In Jinja's syntax; see docs/work/configuration.md."""
    signal: int = 0
    """What the command gets after the file has changed; 0: nothing."""
    restarts: bool = False
    """True: the file stays as it is, and the agent reports `Status.outdated`."""
    sha256: Id[str] = ""
    """Set by the agent: the digest of the file."""

    def with_digest_of(self, rendered: str) -> Template:
        """Return the template whose file has the text `rendered`."""
        return msgspec.structs.replace(self, sha256=hashlib.sha256(rendered.encode()).hexdigest())


class ExpectedPart(Value, frozen=True, array_like=True):
    """A host on which an earlier attempt may have left a checkpoint."""

    number: int
    agent_id: Id[AgentId]
    has_run: bool = False
    """Whether the attempt is known to have started there."""


class Checkpoint(Value, frozen=True):
    """A folder of the sandbox that a task inherits from earlier attempts, on whichever hosts those ran."""

    path: Id[str]
    """The folder's name."""
    line: Id[str]
    """The name shared by all attempts that inherit from one another. It begins with the id of the first job and a
    slash.
    """
    number: int
    """The attempt's number: higher than that of each earlier attempt, and the same for all ranks of a gang."""
    expected: Few[ExpectedPart] = ()
    host_count: int = 1
    """On how many hosts the attempt runs."""
    is_of_gang: bool = False
    is_handed_on: bool = False
    """Whether other tasks get the folder once the attempt has finished."""
    is_resumable: bool = True
    """If not, the attempt is the only one of its line, and begins with an empty folder."""


HANDED = "from"
"""The folder of the sandbox in which a task finds what other tasks have handed on."""


class HandedFolder(Value, frozen=True, array_like=True):
    """The folder that a finished attempt has left on the agent `origin`, for the tasks that wait for it."""

    path: Id[str]
    """`GROUP/INDEX`, which is its place below HANDED."""
    line: Id[str]
    number: int
    origin: Id[AgentId]


OOM_KILLS_TASK = "task"
"""The `oom_kill` policy that kills the whole task when its memory runs out."""
OOM_KILLS_PROCESS = "process"
"""The `oom_kill` policy that kills only one process when a task's memory runs out."""
OOM_KILLS_PROCESS_AND_FAILS = "process-and-fail"
"""The `oom_kill` policy that kills one process, and lets the task fail even if it exits with 0."""
OOM_KILLS = (OOM_KILLS_TASK, OOM_KILLS_PROCESS, OOM_KILLS_PROCESS_AND_FAILS)
"""All policies that `Command.oom_kill` can name."""
OOM_NOTE = "so the kernel killed"
"""A phrase that is in the last message of every task that has lost single processes for lack of memory."""


class Command(Value, frozen=True):
    """The command that a task executes: an argument vector, or with `shell` one string for `/bin/sh -c`."""

    argv: Strings
    """Appended to the image's entrypoint, if any. May be empty if the image defines what to run."""
    shell: bool = False
    """True: `argv` has exactly one item, given to /bin/sh -c. Costs one more exec."""
    env: Variables = {}
    """Environment variables, beside those that the agent sets."""
    uris: Many[Uri] = ()
    """Files to put into the sandbox before it starts."""
    user: str = ""
    """Unix user to run as; empty: the framework's, else the agent's own. Another user needs an agent run by root."""
    container: ContainerSpec | None = None
    """The container in which it runs. None: on the agent's host, with the agent's default isolation."""
    rlimits: Many[RLimit] = ()
    """Kernel limits for each process, at most one per kind. Other kinds are inherited from the agent."""
    output: OutputLimit = OutputLimit()
    """How much of its stdout and stderr is kept."""
    input: bool = False
    """Its standard input is a pipe that its framework writes to (see WriteFile); else it is empty. (Mesos: none)"""
    cwd: str = ""
    """The working directory. An absolute path is on the agent's host or in the container's root; a relative path is in
    the sandbox. Empty: the sandbox, or the image's setting. The task fails if the directory does not exist."""
    terminal: bool = False
    """The standard streams are a pseudo-terminal, to which clients can attach. All output goes to the file `stdout`.
    Excludes `input`. (Mesos: ContainerInfo.tty_info)"""
    group_volumes: Few[GroupVolume] = ()
    """Directories that it shares with the other tasks of its group."""
    mounts: Few[VolumeMount] = ()
    """The shared volumes that it uses, and those of its own that it sees elsewhere than at their `path`."""
    secrets: Few[Id[str]] = ()
    """Names of secrets of the task's role. Each is a file in the directory that MESOS_ACTOR_SECRETS names."""
    secret_uses: Few[SecretUse] = ()
    """Secrets that it gets as variables, or as files at paths of its choice."""
    output_files: Few[OutputFile] = ()
    """Files outside the sandbox that take its output. They have no effect with `terminal`."""
    ports: Few[int] = ()
    """The host's ports that a task's command needs. The task is dropped if one is in use. Each is among the task's
    resources, or among `Offer.unlisted_ports`."""
    stop_signal: Id[str] | None = None
    """The signal, such as `QUIT`, that a kill sends to the main process and to the commands of a shell. Empty: the
    image's, or TERM. None: TERM to all processes, as in Mesos, unless the image has a stop signal."""
    expands: bool = False
    """The agent replaces variables such as `{{ host.ip }}` in `argv`, `env` and the commands of the task's checks. Like
    `templates`, only for a command task."""
    templates: Few[Template] = ()
    """Files that the agent renders for it; see docs/work/configuration.md."""
    given_endpoints: Few[tuple[Id[str], Text]] = ()
    """Set by the agent: each service that the variables have named, with the host and ports that they got."""
    credential: bool = False
    """Its secrets include a key with which it can run and follow work as its framework's owner, until the framework
    ends. Clients find it by themselves. (Mesos: none)"""
    fresh_container: bool = False
    """Never run it in a container that another task of its framework uses before or after it. (Mesos: always so)"""
    results: Many[Text] = ()
    """Paths in the sandbox that are saved before its host leaves. `%a` is MESOS_ACTOR_INDEX, `%t` the task's id."""
    umask: int | None = None
    """The file mode creation mask of its processes, such as 0o027. None: 0o022, or what Docker Engine sets."""
    binds_cpus: bool = False
    """Its processes and sessions run on only as many processors as it has cpus. Unlike with `pinned_cpus`, other tasks
    may use those processors too, and no cgroups are needed. Not in Docker Engine. (Slurm: task/affinity)"""
    rendered_endpoints: Many[Text] = ()
    """Set by the agent: the host and ports of each endpoint that the files of its templates may name."""
    fixed_ports: Few[int] = ()
    """The host's ports that the user has named by number. Only these lead into a container from every address."""
    oom_kill: Id[str] = ""
    """What is killed when memory runs out: the whole `task`, or one `process`. With `process-and-fail`, the task then
    fails even if it exits with 0. Empty: `process` with a terminal, else `task` until a person's session enters."""
    checkpoint: Checkpoint | None = None
    """The folder that it inherits from earlier attempts. Set by the scheduler of a batch. Only for a command task."""
    handed: Many[HandedFolder] | None = None
    """What it finds in HANDED; None: it has no such folder. Like `checkpoint`, this is set by a batch's scheduler."""

    @property
    def has_folders(self) -> bool:
        """Whether its launch must wait for a checkpoint folder, or for handed-on ones."""
        return self.checkpoint is not None or self.handed is not None

    @property
    def oom_kill_at_start(self) -> str:
        """`oom_kill`, or its default before any session."""
        return self.oom_kill or (OOM_KILLS_PROCESS if self.terminal else OOM_KILLS_TASK)

    @property
    def image(self) -> str:
        """The container's image; empty if there is none."""
        if self.container is None:
            return ""
        return self.container.image

    @property
    def pull_secret(self) -> str:
        """The name of the secret with the login for the image; empty if there is none."""
        if self.container is None:
            return ""
        return self.container.pull_secret

    @property
    def needed_secrets(self) -> tuple[str, ...]:
        """The names of all secrets that its launch needs."""
        if self.pull_secret:
            return (*self.secrets, self.pull_secret)
        return self.secrets

    @property
    def is_on_host_network(self) -> bool:
        """Whether it asks for the host's network. The access table may give it another."""
        return self.container is None or self.container.network == "host"
