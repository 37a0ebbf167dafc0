"""Finds and verifies the process of a container's command, and plans a session with the same confinement."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.isolation.cgroups.host import cgroup_of
from mesos_actor.isolation.cgroups.session_scores import SESSION_SCORES
from mesos_actor.isolation.cgroups.tree import is_cgroup_of
from mesos_actor.isolation.confinement.namespaces import KINDS
from mesos_actor.isolation.docker import spec
from mesos_actor.isolation.host_paths.accounts import refresh_account
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.process_tree import children_of, marker_of, stat_of
from mesos_actor.isolation.pipeline.command import (
    CommandError,
    argv_of,
    directory_of,
    environment_of,
    limits_of,
    owner_of,
    path_of_host,
    shell_of,
    umask_of,
)
from mesos_actor.isolation.pipeline.paths import directory_name, sandbox_of
from mesos_actor.isolation.pipeline.records import ExecContext, ExecContexts
from mesos_actor.isolation.pipeline.stubs import STUBS_DIRECTORY, Stubs
from mesos_actor.isolation.pipeline.submitters_shell import STUBS
from mesos_actor.isolation.privacy.secret_files import SecretFiles
from mesos_actor.isolation.reuse.terms import forbid_reuse
from mesos_actor.protocol import environment
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import SpawnExec
from mesos_actor.protocol.passed_variables import PREFIX
from mesos_actor.protocol.validation.container import DOCKER
from mesos_actor.runtime.system.portable_calls import pidfd_open
from mesos_actor.transport.descriptors import inherited

PROC_NAMES = {"mount": "mnt", "pid": "pid_for_children"}
"""Kinds of namespaces that have another name in /proc."""
PRIVILEGES = ("user", "bounding", "effective", "no_new_privs", "seccomp", "landlock")
"""The fields of a confinement (confinement/entry.py) that joining its namespaces does not apply."""
ENDED = "the task's command has ended"


class Target(NamedTuple):
    """The process of a container's command, which an exec session joins."""

    pid: int
    pidfd: int
    cgroup: str
    """The directory of the container's cgroup; empty if it has none."""
    context: ExecContext


class Ids(NamedTuple):
    """The real ids of a process, as the host sees them."""

    user_id: int
    group_id: int


class Targets:
    """Finds the processes, users and networks of one agent's containers, for exec sessions and probes. `has_cgroups`:
    every container has a cgroup, so a process outside it is refused.
    """

    def __init__(self, work_dir: Path, has_cgroups: bool) -> None:
        self._work_dir = work_dir.absolute()
        self._has_cgroups = has_cgroups

    def sandbox(self, launch: LaunchContainer) -> str:
        """Return the path of the container's sandbox on the host."""
        return sandbox_of(self._work_dir, launch.framework_id, launch.container_id)

    def engine_name(self, launch: LaunchContainer) -> str:
        """Return the container's name in Docker Engine; empty if it does not run there."""
        container = launch.command.container
        if container is None:
            return ""

        # Without cgroups, an agent prefers the engine if it has one. Only the agent's own containers have a context.
        may_prefer_engine = bool(container.image) and not container.type and not self._has_cgroups
        may_use_engine = container.type == DOCKER or may_prefer_engine
        if not may_use_engine or ExecContexts(self._work_dir).has(launch.container_id):
            return ""
        return spec.engine_name(spec.agent_key(str(self._work_dir)), launch.container_id)

    def engine_plan(self, spawn: SpawnExec) -> dict[str, Any]:
        """Return the plan of engine_supervisor.py. Raises CommandError."""
        if spawn.nested_id:
            raise CommandError("the task runs in Docker Engine, which has no nested containers; use a session")
        if spawn.cwd not in ("", ".") and not spawn.cwd.startswith("/"):
            raise CommandError("cwd: the task runs in Docker Engine; give an absolute path")
        command = spawn.launch.command
        env = {name: value for name, value in command.env.items() if name not in environment.RESERVED}
        env |= {environment.EXECUTOR_KEY: "", environment.EXECUTOR_TOKEN: ""}  # the engine would pass them on
        return {
            "asked_cwd": spawn.cwd,
            "name": self.engine_name(spawn.launch),
            "argv": argv_of(command),
            "env": [f"{name}={value}" for name, value in env.items()],
            "terminal": spawn.terminal is not None,
            "keeps_detached": spawn.keeps_detached,
        }

    @contextlib.contextmanager
    def open(self, launch: LaunchContainer, pid: int) -> Iterator[Target]:
        """Yield the command of the container whose main process is `pid`. Raises MesosActorError or OSError."""
        context = ExecContexts(self._work_dir).read(launch.container_id)
        if launch.command.container is not None and not context.confine:
            raise CommandError("the task's container was made by a plug-in")
        # Above the command are a terminal's relay, and the waiter and init of a pid namespace.
        helpers = int(launch.command.terminal)
        if "pid" in context.confine.get("namespaces", ()):
            helpers += 1 if context.confine.get("no_init") else 2
        for _ in range(helpers):
            if not (children := children_of(pid)):
                raise CommandError(ENDED)
            pid = children[0]
        with closed_after(
            pidfd_open(pid)
        ) as pidfd:  # before the checks, so that a pid that is reused after them is not followed
            if (stat := stat_of(pid)) is not None and not stat.has_executed:
                raise CommandError("the task's command has not started yet")  # its confinement may be incomplete
            if stat is not None and context.confine:
                forbid_reuse(stat.parent)
            yield Target(pid, pidfd, self._verified_cgroup(launch, pid), context)

    def ids_of(self, launch: LaunchContainer, pid: int) -> Ids:
        """Return the ids of the container's command. Raises MesosActorError or OSError."""
        if self.engine_name(launch):
            return _read_ids(pid)
        with self.open(launch, pid) as target:
            return _read_ids(target.pid)

    def has_joined_network(self, launch: LaunchContainer) -> bool:
        """Whether the container runs on the agent's bridge network. Raises MesosActorError or OSError."""
        return "net" in ExecContexts(self._work_dir).read(launch.container_id).confine.get("joined", ())

    def container_address(self, launch: LaunchContainer) -> str:
        """Return the container's address on the agent's bridge, if it has one. Raises MesosActorError or OSError."""
        return ExecContexts(self._work_dir).read(launch.container_id).env.get(environment.CONTAINER_IP, "")

    def network_pid(self, launch: LaunchContainer, pid: int) -> int:
        """Return a process that is in the container's network namespace. Raises MesosActorError or OSError."""
        if not ExecContexts(self._work_dir).read(launch.container_id).confine:
            return pid
        with self.open(launch, pid) as target:
            return target.pid

    def open_network(self, launch: LaunchContainer, pid: int) -> int:
        """Return a descriptor of the container's own network namespace. Raises MesosActorError or OSError."""
        pid = self.network_pid(launch, pid)
        descriptor = os.open(f"/proc/{pid}/ns/net", os.O_RDONLY)
        if os.path.samestat(os.fstat(descriptor), Path("/proc/self/ns/net").stat()):
            os.close(descriptor)
            raise CommandError(f"process {pid} is in the agent's network namespace, not in the container's")
        return descriptor

    def _verified_cgroup(self, launch: LaunchContainer, pid: int) -> str:
        cgroup = cgroup_of(pid)
        if is_cgroup_of(cgroup, launch.container_id):
            return cgroup
        if self._has_cgroups:
            raise CommandError(f"the task's process is not in its container's cgroup, but in {cgroup!r}")
        if os.getsid(pid) != pid or marker_of(pid) not in (None, launch.container_id):
            raise CommandError(ENDED)
        return ""

    def _stubs_of(self, launch: LaunchContainer) -> dict[str, str]:
        """Return the variable that names the stubs of a typed command, which its context leaves out."""
        shell = shell_of(launch)
        stubs = shell and Stubs(self._work_dir / STUBS_DIRECTORY).provide(launch.principal, shell, path_of_host(launch))
        return {STUBS: stubs} if stubs else {}

    def plan(self, spawn: SpawnExec, target: Target) -> dict[str, Any]:
        """Return the supervisor's plan. May block on the user database. Raises CommandError if the session would be
        less confined than its task, OSError if the task has ended."""
        command = spawn.launch.command
        context = target.context
        sandbox = context.sandbox or self.sandbox(spawn.launch)
        if spawn.nested_id:
            sandbox = f"{sandbox}/containers/{directory_name('container_id', spawn.nested_id)}"
        refresh_account(command.user)
        owner = None if "user" in context.confine else owner_of(command.user)
        names = {use.name for use in command.secret_uses if use.variable}
        names |= {name for name in command.secrets if name.startswith(PREFIX)}
        secrets = SecretFiles(self._work_dir).read(spawn.launch.container_id, names) if names else ()
        launch = replace(spawn.launch, secrets=secrets)
        env = context.env or self._stubs_of(launch)
        return {
            "argv": argv_of(command),
            "env": environment_of(launch, sandbox, env, context.defaults),
            "cwd": context.confine.get("cwd") or directory_of(command, sandbox) or sandbox,
            "asked_cwd": spawn.cwd,
            "nested_sandbox": sandbox if spawn.nested_id else "",
            "cgroup": target.cgroup and f"{target.cgroup}/cgroup.procs",
            "namespaces": _namespaces(target),
            "has_id_mapping": "id_mapping" in context.confine,
            "pid": spawn.pid,
            "command_pid": target.pid,
            "rlimits": {
                "nofile": inherited(),
                **context.limits,
                **context.confine.get("rlimits", {}),
                **limits_of(command.rlimits),
            },
            "oom_score_adj": SESSION_SCORES[0] if spawn.is_of_a_person and target.cgroup else 0,
            "umask": umask_of(command),
            "processors": sorted(os.sched_getaffinity(target.pid)) if command.binds_cpus else [],
            "user": owner and [owner.user_id, owner.group_id, list(owner.groups)],
            "terminal": spawn.terminal is not None,
            "keeps_detached": spawn.keeps_detached,
            **{name: context.confine[name] for name in PRIVILEGES if name in context.confine},
        }


def _read_ids(pid: int) -> Ids:
    # Only a line feed ends a line: the process chooses its name, in which the kernel escapes no other line break.
    lines = Path(f"/proc/{pid}/status").read_bytes().split(b"\n")
    return Ids(*(int(line.split()[1]) for line in lines if line.startswith((b"Uid:", b"Gid:"))))


def _namespaces(target: Target) -> int:
    """Return the CLONE_NEW flags of the namespaces to join. Raises CommandError unless the kernel confirms the stored
    context, without which the task's privileges are unknown."""
    stored = {*target.context.confine.get("namespaces", ()), *target.context.confine.get("joined", ())}
    if "id_mapping" in target.context.confine:
        stored.add("user")
    for kind in KINDS:
        name = PROC_NAMES.get(kind, kind)
        if Path(f"/proc/{target.pid}/ns/{name}").samefile(f"/proc/self/ns/{name}") == (kind in stored):
            raise CommandError(f"the task's {kind} namespace is not the one that this agent recorded at its launch")
    return sum(KINDS[kind] for kind in stored)
