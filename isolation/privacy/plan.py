"""Plans a launch's privacy: adds the mounts of its secrets and, for a private launch, hides the agent's directories.

A team's task without an image also gets a /tmp, /var/tmp and /proc that show no other task. `confine` has the fields of
confinement/entry.py, and `kept` the task's own directories.
"""

import functools
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

import mesos_actor
from mesos_actor.isolation.cgroups.tree import tree_of
from mesos_actor.isolation.confinement.user_namespace import mirror_mapping
from mesos_actor.isolation.host_paths.processes import helper_of
from mesos_actor.isolation.host_paths.rights import MEMORY_DIRECTORY, Hidden, Reader
from mesos_actor.isolation.inside import real_path
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY
from mesos_actor.isolation.pipeline import volumes
from mesos_actor.isolation.pipeline.command import directory_of
from mesos_actor.isolation.pipeline.isolator import Contribution
from mesos_actor.isolation.pipeline.paths import RESOLVER, directory_name
from mesos_actor.isolation.pipeline.submitters_shell import STUBS
from mesos_actor.isolation.privacy.probe import can_mirror_ids
from mesos_actor.isolation.privacy.secret_files import SecretFiles
from mesos_actor.protocol import environment, passed_variables
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.validation import capabilities

_EMPTY_MOUNT_POINTS = ("/proc/sys/fs/binfmt_misc", "/proc/fs/nfsd")
_DEVICE_DIRECTORIES = ("/dev", "/dev/mapper")
_SETTLED_NS = 2_000_000_000
"""The age from which on a directory's modification time can be trusted. File times are coarse, so a directory that
changed more recently may change again and keep its time.
"""


def _view_of_agents_user(confine: dict[str, Any], sandbox: str, kept: Sequence[str]) -> dict[str, Any]:
    """Return the confinement for a task of root or of the agent's user. It gets a pid namespace: `hidepid` cannot be
    mounted in a user namespace without one, and would hide the task from its own checks, which have other Landlock
    domains.
    """
    if "/sys" not in (read_only := confine.get("read_only_paths", ())):  # that user owns the files of all cgroups
        confine = confine | {"read_only_paths": [*read_only, "/sys"]}
    if not confine.get("proc") and _may_replace_proc():
        confine = confine | {"namespaces": [*confine["namespaces"], "pid"], "proc": True}
    return _with_own_files(confine, sandbox, kept)


def _with_own_processes(confine: dict[str, Any], user_id: int) -> dict[str, Any]:
    """Keep a task of an ordinary user out of that user's other processes, which may be a colleague's tasks.

    The kernel lets no process look into one of another user namespace (ptrace(2), "Ptrace access mode checking"). Such
    a namespace needs no process to keep it, as a pid namespace does. Sessions and checks can join it, and so still see
    their task, which they could not from a Landlock domain of their own.
    """
    if confine.get("proc"):  # a container has a pid namespace
        return confine

    confine = confine | {"no_new_privs": True}
    if can_mirror_ids():
        # Whoever joins a user namespace has all capabilities there, and the launcher's child goes on to open files.
        confine |= {"id_mapping": mirror_mapping(user_id), "effective": 0}
        return confine | ({"proc": True, "hidepid": True} if _may_replace_proc() else {})
    if _may_replace_proc():
        return confine | {"namespaces": [*confine["namespaces"], "pid"], "proc": True}
    return confine | {"landlock": "required"}


def _with_own_files(confine: dict[str, Any], sandbox: str, kept: Sequence[str]) -> dict[str, Any]:
    mounted = confine.get("volumes", ())
    targets = [os.path.normpath(volume["target"]) for volume in mounted]
    paths = {*kept, *map(_real_path_of_own, kept), *targets, *map(_real_target, mounted), *_program()}
    names = {directory: name for directory, name in _temporary().items() if directory not in targets}
    below = sorted(path for path in paths if path.startswith(tuple(f"{directory}/" for directory in names)))
    return confine | {"own_temporary": [sandbox, names, below]}


def _real_target(volume: dict[str, Any]) -> str:
    """The real path of a volume's mount point. Blocks if the job has named it, see `Preparation.is_slow`."""
    if volume["target"] == RESOLVER:
        return real_path(RESOLVER)

    reader = None
    if "opened_as" in volume:
        user_id, group_id, groups = volume["opened_as"]
        reader = Reader(user_id, groups, group_id)
    with helper_of(reader) as helper:
        return str(helper.call("real_path", volume["target"]))


def _real_path_of_own(path: str) -> str:
    """Like `real_path`, for a directory that the agent has made within one of its own."""
    above, _, name = path.rpartition("/")
    return f"{_hidden(above).path}/{name}"


def _hidden(path: str) -> Hidden:
    """Like `Hidden.of`, with one system call while `path` leads to the same directory."""
    found = os.stat(path)  # noqa: PTH116 - once for every task
    return _cached_hidden(path, found.st_dev, found.st_ino)


@functools.lru_cache(maxsize=256)
def _cached_hidden(path: str, device: int, inode: int) -> Hidden:
    return Hidden(os.path.realpath(path), device, inode)


@functools.cache
def _temporary() -> dict[str, str]:
    return {os.path.realpath(path): name for path, name in TEMPORARY.items() if Path(path).is_dir()}


@functools.cache
def _program() -> tuple[str, ...]:
    """The agent's installation, which workers and executors run. In a trial it may be below /tmp."""
    paths = (sys.prefix, sys.base_prefix, str(Path(mesos_actor.__file__).parents[1]))
    return (*paths, *map(real_path, paths))


@functools.cache
def _may_replace_proc() -> bool:
    """Whether a task can get a new /proc. False if a container around the agent covers parts of /proc. A new one would
    fail, or uncover them.
    """
    lines = Path("/proc/self/mountinfo").read_text(errors="replace").splitlines()
    points = (line.split(" ")[4] for line in lines)
    return not any(point.startswith("/proc/") and point not in _EMPTY_MOUNT_POINTS for point in points)


SECRETS_INSIDE = "/run/secrets"
"""The directory of the secrets in a container with an image, as in Docker."""
ROOT_CAPABILITIES = capabilities.mask_of("root", set(capabilities.DOCKER) - {"MKNOD"})
"""The capabilities that an otherwise unconfined private task of root keeps. None of them can remove a mount, trace a
process or read a disk.
"""


def with_privacy(
    added: Contribution, launch: LaunchContainer, sandbox: str, work_dir: Path, hidden: Sequence[Hidden], home: str = ""
) -> Contribution:
    """Write the launch's secrets, and return the isolators' contribution with what they and `launch.private` need.
    `home` is from disk/homes.py. Raises OSError, InvalidInput."""
    user_id = os.stat(sandbox).st_uid  # noqa: PTH116 - once for every task
    confine: dict[str, Any] = dict(added.confine)
    env = dict(added.env)
    kept = [sandbox, *filter(None, [env.get(STUBS)])]
    own = ""
    if len(launch.secrets) == 1 and _is_only_for_variables(launch.secrets[0].name, launch.command):
        SecretFiles(work_dir).write_for_agent(launch.container_id, launch.secrets[0])
    elif launch.secrets:
        own = str(_write_secrets(SecretFiles(work_dir), launch, confine, user_id))
        kept.append(own)
        env[environment.SECRETS] = SECRETS_INSIDE if launch.command.image else own
        if launch.command.image:
            mounts = secret_mounts(launch, own, added.sandbox)
            added_volumes = ({"source": source, "within": "", "target": at, "read_only": True} for source, at in mounts)
            confine["volumes"] = [*confine.get("volumes", ()), *added_volumes]
        else:
            _link_secrets(launch, own, sandbox)
    chdir = added.chdir
    if launch.private and not launch.command.image:
        if launch.command.group_volumes:  # they are in the first task's sandbox
            kept.append(str(Path(sandbox).with_name(directory_name("group_container", launch.group_container))))
        kept += (str(volumes.directory_of(work_dir, volume.directory)) for volume in launch.volumes)
        directory = directory_of(launch.command, sandbox) or sandbox
        if user_id in (0, os.geteuid()):
            confine = _namespace(confine) | _hiding(hidden, work_dir, sandbox, kept, home) | {"cwd": directory}
            if launch.is_of_a_team:
                confine = _view_of_agents_user(_with_own_memory(confine), sandbox, kept)
        elif launch.is_of_a_team and may_mount():
            if "cwd" not in confine:
                chdir = directory  # as the task's user: root may not enter a home directory on NFS
            confine = {"namespaces": ["mount"]} | confine | _hiding(hidden, work_dir, sandbox, kept, home)
            confine = _with_own_processes(_with_own_memory(confine), user_id)
            confine = _with_own_files(confine, sandbox, confine["kept"])
    if launch.is_of_a_team and added.cgroup and (launch.command.image or "namespaces" in confine):
        # The cgroups have their tasks' names, and the host may have mounted them anywhere.
        confine["masked"] = [*confine.get("masked", ()), tree_of(added.cgroup.rpartition("/")[0])]
    if launch.is_of_a_team and own and not launch.command.image and "hidden" in confine:
        # Their directory is on the host's /dev/shm, which the task could fill.
        confine["read_only_paths"] = [*confine.get("read_only_paths", ()), own]
    if launch.team_name and may_mount():
        confine["no_new_privs"] = True  # `crontab` and the like would start processes outside all limits
    return replace(added, env=env, chdir=chdir, confine=confine)


def _is_only_for_variables(secret: str, command: Command) -> bool:
    return secret.startswith(passed_variables.PREFIX) and not command.secret_uses


def _hiding(hidden: Sequence[Hidden], work_dir: Path, sandbox: str, kept: Sequence[str], home: str) -> dict[str, Any]:
    """The fields that cover all of the agent's directories but `kept` and `home`. File modes would not do: a task owns
    its sandbox and its volumes, and a plain `tar x` opens them to everybody."""
    # An operator may have replaced these directories with links that lead out of the work directory.
    parents = [sandbox.rsplit("/", 2)[0], SecretFiles(work_dir).directory()]
    if home:
        parents.append(home.rpartition("/")[0])
        kept = [*kept, home]
    everything = (*hidden, *map(_hidden, parents))
    return {"hidden": [list(directory) for directory in everything], "kept": list(dict.fromkeys(kept))}


def _write_secrets(files: SecretFiles, launch: LaunchContainer, confine: dict[str, Any], user_id: int) -> Path:
    if launch.command.image and os.geteuid() == 0:
        if confine["effective"]:  # it starts as root, and may become any user
            return files.write_for_all_users(launch.container_id, launch.secrets)
        user_id = confine["user"][0]
    return files.write(launch.container_id, launch.secrets, user_id)


def _with_own_memory(confine: dict[str, Any]) -> dict[str, Any]:
    """Return `confine` with shared memory that no other task sees, and that is freed when the task ends."""
    kinds = list(dict.fromkeys((*confine["namespaces"], "ipc")))
    return confine | {"namespaces": kinds} | ({} if confine.get("dev") else {"own_memory": MEMORY_DIRECTORY})


@functools.cache
def may_mount() -> bool:
    """Whether this process has CAP_SYS_ADMIN, which root lacks in an unprivileged container."""
    status = Path("/proc/self/status").read_text(encoding="ascii", errors="replace")
    return bool(int(status.partition("CapEff:")[2].split()[0], 16) & capabilities.mask_of("agent", ["SYS_ADMIN"]))


def secret_mounts(launch: LaunchContainer, directory: str, sandbox_inside: str) -> list[tuple[str, str]]:
    """The sources and targets of the mounts that show the secrets in `directory` to a container with an image."""
    files = (use for use in launch.command.secret_uses if use.path)
    return [
        (directory, SECRETS_INSIDE),
        *((f"{directory}/{use.name}", str(Path(sandbox_inside, use.path))) for use in files),
    ]


def _link_secrets(launch: LaunchContainer, directory: str, sandbox: str) -> None:
    for use in launch.command.secret_uses:
        if use.path:
            link = Path(sandbox, directory_name("path", use.path))
            link.unlink(missing_ok=True)  # left by an agent that died before the launch
            link.symlink_to(Path(directory, use.name))


def _namespace(confine: dict[str, Any]) -> dict[str, Any]:
    """Return `confine` with a mount namespace that the command cannot change or leave."""
    user_id = os.geteuid()
    group_id = os.getegid()
    is_plain = "namespaces" not in confine
    if is_plain and user_id:
        maps = {"uid_map": [[user_id, user_id, 1]], "gid_map": [[group_id, group_id, 1]]}
        confine = confine | {"namespaces": ["user", "mount"], **maps}
    elif is_plain:
        confine = confine | {"namespaces": ["mount"], "bounding": ROOT_CAPABILITIES, "effective": ROOT_CAPABILITIES}
        confine["read_only_paths"] = ["/proc/sys", "/proc/sysrq-trigger", "/sys"]
    if not user_id:  # root needs no capability to read a disk that it owns
        confine["masked"] = [*confine.get("masked", ()), *_block_devices()]
    is_apart = not {"user", "pid"}.isdisjoint(confine["namespaces"])
    return confine | {"no_new_privs": True, "landlock": "optional" if is_apart else "required"}


def _block_devices() -> list[str]:
    found: list[str] = []
    for directory in _DEVICE_DIRECTORIES:
        try:
            changed_ns = os.stat(directory).st_ctime_ns  # noqa: PTH116 - once for every task
        except FileNotFoundError:
            continue

        if time.time_ns() - changed_ns < _SETTLED_NS:
            found += _list_block_devices(directory)
        else:
            found += _cached_block_devices(directory, changed_ns)
    return found


@functools.lru_cache(maxsize=8)
def _cached_block_devices(directory: str, _changed_ns: int) -> tuple[str, ...]:
    return _list_block_devices(directory)


def _list_block_devices(directory: str) -> tuple[str, ...]:
    return tuple(str(node) for node in Path(directory).iterdir() if node.is_block_device() and not node.is_symlink())
