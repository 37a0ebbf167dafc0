"""The containerizer interface: the port that launches, limits, measures, terminates and recovers containers.

It handles the agent's requests defined in protocol/messages/containers.py. tests/isolation/conformance.py checks every
implementation against this contract:

launch    LaunchContainer: create the sandbox, fetch the URIs, apply the limits, start the command. The reply is
          ContainerStarted and later ContainerExited, or only ContainerFailed. A repeated request returns the known
          state; an id never runs twice. An unenforceable limit, an unknown container kind, or a published port that
          is not held gives ContainerFailed with the field and the fix
lease     RenewLease, without a reply. A launch with a lease that is over when the command is about to start gives
          ContainerFailed with the reason `host`, and leaves the task's output files alone (pipeline/leases.py)
update    UpdateContainer: apply new resources and limits immediately, without a reply. Shrinking never kills a
          container, but one whose limits can no longer be enforced is killed. Ignored for exited or unknown containers
kill      KillContainer: send TERM to all processes, then KILL after the grace period. A repeated request can only
          shorten the period. Always answered, if necessary by repeating the known exit
wait      ContainerExited is sent when the main process *and* all other processes have exited; if the command exits by
          itself, the others are killed. It gives the exit status or why that is unknown, the limit that caused the
          exit, and the usage if measured. Resent until ForgetContainer
usage     MeasureContainers: report the usage of running containers and omit the others. Always answered
recover   RecoverContainers, the first request after the agent starts: report the state of each listed container. All
          others are orphans, which are killed and forgotten without a report
cleanup   ForgetContainer: the agent has persisted the exit. Remove everything of the container except its sandbox

Containers outlive the agent. Requests are accepted only from the agent in the same process (`principal` is `local`).
Nothing blocks the loop. Third parties add a containerizer with an entry point in the group
`mesos_actor.containerizers`: a callable that takes `ContainerizerConfig` and returns a `Containerizer`.
`--containerizers NAME` enables it alongside the agent's own (see composing.py).

Mesos: src/slave/containerizer/containerizer.hpp.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from mesos_actor.isolation.devices.discovery import Gpu, discover
from mesos_actor.isolation.launcher.program import Shortcut
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES, Sources
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.ports import Batching, Port
from mesos_actor.protocol.validation.network import DEFAULT_SUBNET

FindShortcut = Callable[[Command, Mapping[str, str]], Shortcut | None]


class Containerizer(Port, Batching, Protocol):
    """The interface of a containerizer: a port that runs an agent's containers, plus `is_live`, which is called
    directly.
    """

    def is_live(self, container_id: ContainerId) -> bool:
        """Whether the sandbox may be in use: its container has not exited, or the state is not known yet. Thread-safe.
        Also accepts the name of the sandbox directory."""
        ...


class ContainerizerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration passed to a containerizer factory."""

    work_dir: Path
    """The agent's work directory, which contains the sandboxes (pipeline/paths.py)."""
    executor_environment: Callable[[ContainerId], dict[str, str]]
    """Returns the variables that a custom executor needs to connect and authenticate to its agent."""
    cgroup_root: str = ""
    """The cgroup that was delegated to this agent; empty: the one it was started in."""
    volume_roots: tuple[str, ...] = ()
    """Host directories whose contents containers may mount as volumes."""
    confine_all: bool = False
    """Whether commands that name no container are confined too."""
    container_subnet: str = DEFAULT_SUBNET
    """The subnet for containers on the `bridge` network."""
    settings: ContainerSettings = ContainerSettings()
    """The operator's settings from `[agent]`."""
    sources: Sources = DEFAULT_SOURCES
    """For `fetch`. The containerizers of an agent share one download cache."""
    registry_auth: Path | None = None
    """Docker's `config.json` with the logins for tasks that have no `pull_secret`."""
    registry_ca: Path | None = None
    """Certificates that are trusted for registries, in addition to the host's."""
    registry_mirrors: dict[str, str] = {}
    insecure_registries: tuple[str, ...] = ()
    """HOST or HOST:PORT of registries that may answer without TLS."""
    allowed_devices: tuple[str, ...] = ()
    """Devices, or directories of them, that every task may use."""
    find_gpus: Callable[[], Sequence[Gpu]] = discover
    """Returns the GPUs that tasks may be given, and that are there now. Blocks."""
    find_shortcut: FindShortcut | None = None
    """Returns a cheaper way to run a command with these variables. A containerizer is free to ignore it."""
    rank_wrapper: tuple[str, ...] = ()
    """Starts the ranks of a gang that are offered PMI; see `Program.wrapper`."""
    launches: bool = True
    """False if the containerizer only ends the containers of a stopped agent, whose settings are unknown."""
    find_address: Callable[[], str] = lambda: ""
    """Returns the host's address at which containers' private ports answer (network/host_address.py). May block."""
