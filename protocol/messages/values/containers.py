"""The value types of a command's container and its limits: image, volumes, network, and resource limits."""

from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text


class Volume(Value, frozen=True):
    """A directory or file of the agent's host, seen inside a container. (Mesos: Volume, SourceType HOST_PATH)"""

    host_path: str
    """An absolute path, which the agent must allow. With an image, `./PATH` is a path in the sandbox."""
    container_path: str
    """Absolute, in the container's own root."""
    read_only: bool = False
    """Whether the container cannot write it."""
    name: Text = ""
    """An existing volume of Docker Engine, in place of `host_path`, which is then empty. (Mesos: DOCKER_VOLUME)"""
    driver: Text = ""
    """The driver that the named volume must have; empty: any."""


class VolumeMount(Value, frozen=True):
    """The mount of a persistent volume for a command: one among its resources, or a shared volume of its offer."""

    role: Id[str]
    """The role for which the volume is reserved."""
    volume_id: Id[str]
    """The volume's name within that role."""
    path: Id[str]
    """A file name in the sandbox or, with an image, any path."""
    read_only: bool = False
    """Whether the command cannot write the volume. Needs an image."""
    borrowed: bool = False
    """The volume is another of the task's own role on that agent, and stays available to whoever holds it."""


class GroupVolume(Value, frozen=True):
    """A directory, empty at first, that tasks of one group share. (Mesos: Volume, SourceType SANDBOX_PATH of PARENT)"""

    name: Id[str]
    """Tasks that use the same name get the same directory."""
    path: Id[str]
    """Where the task sees it: a file name in its sandbox or, with an image, any path."""
    read_only: bool = False
    """Whether the task cannot write the directory. Needs an image."""


class PortMapping(Value, frozen=True):
    """A host port that is forwarded to a container. (Mesos: NetworkInfo.PortMapping)"""

    host_port: int
    """Must be among the `ports` resources of the task or its executor, or among `Command.ports`."""
    container_port: int
    """Where the container listens, on its own address."""
    protocol: str = "tcp"
    """`tcp` or `udp`."""
    host_ip: Id[str] = ""
    """The only IPv4 address of the host at which the port answers; `0.0.0.0`: all. Empty: all for one of
    `Command.fixed_ports`, and otherwise the host's advertised address and loopback."""


class ContainerSpec(Value, frozen=True):
    """A command's container: root file system, volumes and network. (Mesos: ContainerInfo)"""

    image: str = ""
    """The root file system, in the syntax of validation/image_reference.py; empty: the agent host's own."""
    type: str = ""
    """`linux` (namespaces and cgroups of our own), `docker` (Docker Engine, or `linux` on an agent without it), or
    empty: whichever the agent prefers."""
    volumes: Many[Volume] = ()
    """Directories and files of the host that the container sees."""
    network: str = "host"
    """`host`: the host's network. `bridge`: its own address on the agent's bridge, with full outbound access and
    inbound access through `ports`. `own`: a namespace with only loopback or, for type `docker`, the network that the
    Engine provides. `none`: always a namespace with only loopback."""
    pull: str = "missing"
    """When to pull the image: `missing` (if not yet on the agent), `always`, `never`."""
    read_only_root: bool = False
    """Whether its root file system cannot be written."""
    ports: Many[PortMapping] = ()
    """For network `bridge`: the ports published on the host's addresses."""
    entrypoint: Few[Text] | None = None
    """Replaces the image's entrypoint and is followed by the command's arguments; the image's Cmd is then ignored.
    Empty: run the command itself. None: use the image's entrypoint."""
    hostname: Id[str] = ""
    """The host name inside the container; empty: the agent's, or the one that Docker Engine chooses."""
    dropped_capabilities: Few[Id[str]] = ()
    """Capabilities to remove from Docker's default set, named as in capabilities(7); `ALL` removes all."""
    pull_secret: Id[str] = ""
    """The secret of the task's role that holds the login for the image's registry: `USER:PASSWORD`, or Docker's
    `config.json`. The task does not get it. Empty: the agent's login, if it has one."""
    user: Id[str] = ""
    """`USER[:GROUP]` in the image, by name or number, in place of the image's own USER."""
    init: bool | None = None
    """Whether a small init is process 1, instead of the command. None: yes, except in Docker Engine."""
    healthcheck: bool = True
    """Whether the image's HEALTHCHECK is the readiness check of a service's instance that has no check of its own."""
    ephemeral: Few[Text] = ()
    """Paths that the image declares with VOLUME, and whose data may be lost."""
    requires_volumes: bool = False
    """Fail the start if the image declares a VOLUME that has no volume and is not `ephemeral`."""


UNLIMITED = -1
"""The value that explicitly means no limit, where omitting the limit would mean the request or a default. (Mesos:
infinity)
"""


class RLimit(Value, frozen=True):
    """A kernel limit on each process of a command. `soft` is enforced; the process may raise it up to `hard`. (Mesos:
    RLimitInfo.RLimit)"""

    kind: str
    """A getrlimit(2) name in lower case, without `RLIMIT_`; see validation/rlimits.py."""
    soft: int
    """In the kind's own unit; UNLIMITED: none."""
    hard: int
    """May exceed the agent's own hard limit only if the agent has the privilege to raise it."""


class OutputLimit(Value, frozen=True):
    """The rotation limits for a command's stdout and its stderr. 0: use the agent's setting."""

    file_bytes: int = 0
    """The size at which the file is rotated."""
    files: int = 0
    """The number of files kept, including the current one. The oldest is deleted first."""
    is_attached: bool = False
    """Set by `mesos-actor run`: nothing goes that the scheduler has not read, and the task waits for a slow reader."""


class HugePages(Value, frozen=True):
    """A limit on memory in huge pages of one size."""

    page_bytes: int
    """A power of two. The available sizes depend on the agent's host."""
    limit_bytes: int
    """A whole number of pages; 0: none."""


class TaskLimits(Value, frozen=True):
    """Upper limits of a task or executor. Its requested resources, in contrast, are its share under contention. Each
    field describes what None means. (Mesos: TaskInfo.limits, which has cpus and mem)

    An agent that cannot enforce a limit refuses the launch.
    """

    cpus_milli: int | None = None
    """The most CPU time, in thousandths of a core. None: may use all idle CPU time."""
    mem_bytes: int | None = None
    """The memory limit, above which the container is killed. None: equal to the request. UNLIMITED: no limit."""
    pids: int | None = None
    """The most processes and threads. None: the agent's `container_pids_limit`. UNLIMITED: none."""
    cpus_burst_us: int | None = None
    """CPU time that may be saved while idle and used in a burst above `cpus_milli`; at most the quota for 100 ms."""
    mem_high_bytes: int | None = None
    """Above this usage the kernel throttles the container and reclaims its memory."""
    io_weight: int | None = None
    """The share of a busy disk, 1 to 10000; default 100."""
    io_read_bytes: int | None = None
    """This field and the next three are rates per second on the sandbox's disk; I/O above them is throttled. None: no
    limit. A limit applies to the whole disk, not to one partition. Reads from the page cache do not count."""
    io_write_bytes: int | None = None
    """Bytes written per second."""
    io_reads: int | None = None
    """Read operations per second."""
    io_writes: int | None = None
    """Write operations per second."""
    mem_swap_bytes: int | None = None
    """Swap allowed in addition to `mem_bytes`. None: no swap. UNLIMITED: all available swap."""
    hugetlb: Many[HugePages] = ()
    """Limits on huge pages, at most one per page size. Other page sizes are not limited."""
    pinned_cpus: int = 0
    """The number of exclusive processors, chosen by the agent; at most the requested `cpus`. The container runs only on
    them, and no other container of that agent does. If too few are free, the launch fails with NO_FREE_PROCESSORS."""


NO_LIMITS = TaskLimits()
"""The limits of a task that sets none, so that every default applies."""


class UseSample(Value, frozen=True, kw_only=True):
    """A sample of a container's resource use at one time of the wall clock."""

    framework_id: FrameworkId
    container_id: ContainerId
    started_us: int
    time_us: int
    cpu_time_ms: int
    other_cpu_time_ms: int = 0
    """`Usage.orphans_cpu_time_ms`."""
    memory_bytes: int | None = None
    """The memory in use; None at the container's end."""
    memory_peak_bytes: int = 0
    gpu_percent: int | None = None
    pid: int = 0
    """A running command's main process."""
    is_shared: bool = False
    """The container is an executor's, so the figures cover all of its tasks."""


class SandboxPath(Value, frozen=True):
    """A file in one of a job's sandboxes."""

    container_id: Id[ContainerId]
    path: Id[str]


class DirectoryEntry(Value, frozen=True):
    """One entry of a directory, as lstat(2) describes it."""

    name: Id[str]
    mode: int
    links: int
    size_bytes: int
    modified_s: int
    user: Id[str]
    group: Id[str]
    version: Id[str] = ""
    """`INODE:MTIME`. The first part changes when the file is replaced, and the second when it is written. An empty
    file has none."""
