"""Computes a command's arguments, environment, user and resource limits.

Command.rlimits are validated here. Raising a hard limit requires CAP_SYS_RESOURCE. Without it the launch is rejected
here, with a clear reason. The launcher inherits the limits of the agent that started it, so the agent checks its own.
Kernel document: getrlimit(2). Mesos: src/slave/containerizer/mesos/isolators/posix/rlimits.cpp.
"""

import functools
import os
import posixpath
import resource
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace
lazy import psutil

from mesos_actor.isolation.host_paths.accounts import AccountError, Owner, last_account, own_name
from mesos_actor.isolation.host_paths.home_states import FIRST_PERSON_ID
from mesos_actor.isolation.host_paths.rights import Reader
from mesos_actor.isolation.launcher.program import UMASK
from mesos_actor.isolation.pipeline.submitters_shell import DEFAULT_LOCALE, as_at_home
from mesos_actor.isolation.pipeline.time_zones import zone_variables
from mesos_actor.protocol import environment, passed_variables
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import UNLIMITED, Command, RLimit
from mesos_actor.protocol.passed_variables import SHELL, Shell
from mesos_actor.protocol.validation.rlimits import rlimits_error
from mesos_actor.runtime.own_python import LIBRARY_PATH, add_library_path
from mesos_actor.runtime.user_text import decode_text
lazy from mesos_actor.isolation.launcher.spawn import DEFAULT_PATH

INHERITED = ("PATH", "HOME")
"""The environment variables that a task without an image inherits from the agent, besides its library path. Others may
contain secrets.
"""
HIGH_SYSTEM_IDS = (range(61_184, 65_536), range(4_294_967_294, 1 << 32))
"""The ids of systemd's dynamic users, of Debian's `slurm`, `ceph` and the like, and of `nobody` and `nfsnobody`."""

_NONE: Mapping[str, str] = {}


class CommandError(MesosActorError):
    """The error raised when a task's command cannot be executed as it is. The text names the field, the value and the
    fix.
    """


def owner_of(user: str) -> Owner | None:
    """The account of `user`, as `accounts.last_account` gives it; None for the agent's own. Raises CommandError."""
    try:
        return last_account(user)
    except AccountError as error:
        raise CommandError(str(error)) from None


def check_personal_account(launch: LaunchContainer) -> None:
    """Raise CommandError if the launch needs a person's account, and its user is none."""
    if not launch.needs_personal_account:
        return

    user = launch.command.user
    owner = owner_of(user)
    if owner is None or owner.user_id < FIRST_PERSON_ID or any(owner.user_id in ids for ids in HIGH_SYSTEM_IDS):
        raise CommandError(
            f"user: by its id, {user!r} is a system account or the agent's on this host; if it is a person's account, "
            "ask an operator to list it by name in that person's `users`"
        )


def argv_of(command: Command) -> list[str]:
    """The argument vector. Raises CommandError."""
    if not command.argv:
        raise CommandError("command.argv: is empty; name a program")
    if any("\0" in argument for argument in command.argv):
        raise CommandError("command.argv: no argument may contain a NUL character")
    if not command.shell:
        return list(command.argv)
    if len(command.argv) != 1:
        raise CommandError(f"command.argv: a shell command is one string, got {len(command.argv)}")
    return ["/bin/sh", "-c", command.argv[0]]


def directory_of(command: Command, sandbox: str) -> str:
    """The command's absolute working directory; empty if unset. Both it and `sandbox` are paths in the container."""
    if command.cwd == ".":
        return sandbox
    return posixpath.join(sandbox, command.cwd) if command.cwd else ""


def umask_of(command: Command) -> int:
    """The file mode creation mask of the command's processes."""
    return UMASK if command.umask is None else command.umask


@functools.lru_cache(maxsize=1_000)
def _inherited(owner: Owner | None, has_image: bool) -> dict[str, str]:
    # The sandbox's path is too long for the Unix sockets that programs create below TMPDIR.
    kept = {"PATH": DEFAULT_PATH, "TMPDIR": "/tmp", **environment.NO_MPI_BINDING}
    if has_image:  # it has its own programs, locales and users
        return kept

    kept["LANG"] = DEFAULT_LOCALE  # no result may depend on how the agent was started
    kept |= {name: os.environ[name] for name in INHERITED if name in os.environ}
    if owner is not None:
        kept["HOME"] = owner.home
    if name := owner.name if owner else own_name():
        kept["USER"] = kept["LOGNAME"] = name
    return kept


def environment_of(
    launch: LaunchContainer, sandbox: str, extra: Mapping[str, str], defaults: Mapping[str, str] = _NONE
) -> dict[str, str]:
    """Build the environment. In rising priority: inherited, the agent's `default_env`, `defaults`, the command's, the
    launch's, `extra`, ours.

    The command cannot set reserved variables. Raises CommandError naming a variable that cannot be set.
    """
    has_image = bool(launch.command.image)
    inherited = _inherited(None if has_image else owner_of(launch.command.user), has_image)
    env = launch_environment(launch, sandbox, extra, {**inherited, **launch.default_env, **defaults})
    if not has_image:  # the agent's Python also runs inside tasks, for example as the worker of calls
        add_library_path(env)
    if shell := shell_of(launch):
        if hosts := launch.default_env.get(LIBRARY_PATH):  # such as the libraries of its GPUs
            env[LIBRARY_PATH] = ":".join(dict.fromkeys(f"{env.get(LIBRARY_PATH) or hosts}:{hosts}".split(":")))
        return as_at_home(env, shell, sandbox)
    return env


def shell_of(launch: LaunchContainer) -> Shell | None:
    """The submitter's shell, if the launch is that of a typed command. Raises CommandError."""
    text = passed_on(launch).get(SHELL) if launch.secrets else launch.command.env.get(SHELL)
    try:
        return _decode_shell(text) if text and not launch.command.image else None
    except msgspec.DecodeError as error:
        raise CommandError(f"env: {SHELL} is the cluster's own variable, and has no usable value: {error}") from None


@functools.lru_cache(maxsize=32)
def _decode_shell(text: str) -> Shell:
    return msgspec.json.decode(text, type=Shell)


def path_of_host(launch: LaunchContainer) -> str:
    """The directories in which a task without an image finds the host's programs."""
    return launch.default_env.get("PATH") or os.environ.get("PATH", DEFAULT_PATH)


def launch_environment(
    launch: LaunchContainer, sandbox: str, extra: Mapping[str, str], defaults: Mapping[str, str] = _NONE
) -> dict[str, str]:
    """As `environment_of`, but inherit nothing from the agent."""
    result = {**launch.default_env, **defaults, **zone_variables(launch.command)}
    if launch.secrets:
        result.update(passed_on(launch))
    result.update((name, value) for name, value in launch.command.env.items() if name not in environment.RESERVED)
    if launch.command.secret_uses:
        result.update(secret_variables(launch))
    result.update(launch.env)
    result.update(extra)
    result.pop(SHELL, None)
    if threads := result.get(environment.THREADS):
        result = dict.fromkeys(environment.LIBRARY_THREADS, threads.partition(",")[0]) | result
    if environment.GANG_RANK in result and launch.command.is_on_host_network:
        result = _gloo_interface(result.get(environment.HOST_IP, "")) | result
    if _lacks_mpi_world(launch):
        result = environment.NO_MPI_WORLD | result
    if any(environment.PYTHON in word for word in launch.command.argv[:3]):
        result[environment.PYTHON] = sys.executable
    result[environment.SANDBOX] = sandbox
    if environment.AGENT_ENDPOINT in launch.env:
        result[environment.DIRECTORY] = sandbox
    result[environment.CONTAINER_ID] = launch.container_id
    if not _can_be_set(result):
        name = next(name for name, value in result.items() if not _can_be_set({name: value}))
        raise CommandError(f"env: {name!r} cannot be set: names are not empty and have no '=', nothing has a NUL")
    return result


def _lacks_mpi_world(launch: LaunchContainer) -> bool:
    """Whether this is one of several ranks, and gets no PMI server although its owner has not turned MPI off."""
    env = launch.command.env
    has_peers = env.get(environment.GANG_SIZE, "1") != "1"
    return has_peers and env.get(environment.MPI) != "none" and environment.GANG_KEY not in launch.env


def _gloo_interface(ip: str) -> dict[str, str]:
    """Return the variable that names the network interface for PyTorch's gloo. Left to itself, gloo gives its peers the
    address of the host's name, which on Debian is 127.0.1.1.
    """
    names = (
        name for name, addresses in psutil.net_if_addrs().items() if any(entry.address == ip for entry in addresses)
    )
    return next(({"GLOO_SOCKET_IFNAME": name} for name in names), {})


def _can_be_set(variables: Mapping[str, str]) -> bool:
    names = "".join(variables)
    return not ("" in variables or "=" in names or "\0" in names or "\0" in "".join(variables.values()))


def passed_on(launch: LaunchContainer) -> Mapping[str, str]:
    """The submitter's variables. Raises CommandError if they are not text."""
    values = {secret.name: secret.data for secret in launch.secrets if secret.name.startswith(passed_variables.PREFIX)}
    # A later secret overrides an earlier one, as an `env_file` does the submitter's shell.
    data = b"".join(values.pop(name, b"") for name in launch.command.secrets) + b"".join(values.values())
    try:
        return _decode_passed(data)
    except UnicodeDecodeError:
        raise CommandError("env: a variable can only hold UTF-8 text; use a file") from None


@functools.lru_cache(maxsize=32)
def _decode_passed(data: bytes) -> Mapping[str, str]:
    """Each task of a sweep has the same."""
    return {name: text for name, text in passed_variables.decode(data).items() if name not in environment.RESERVED}


def secret_variables(launch: LaunchContainer) -> dict[str, str]:
    """The variables that hold secrets, without the byte order mark and the newline that `echo` and editors add. Raises
    CommandError for a secret that is not text."""
    values = {secret.name: secret.data for secret in launch.secrets}
    uses = [use for use in launch.command.secret_uses if use.variable]
    try:
        return {use.variable: _without_line_end(decode_text(values[use.name], use.name)) for use in uses}
    except KeyError as error:
        raise CommandError(f"secrets: the launch has no value for {error}") from None
    except InvalidInput:
        raise CommandError("secrets: a variable can only hold UTF-8 text; use a file") from None


def _without_line_end(text: str) -> str:
    """A password also loses the empty lines below it. A longer text, such as a PEM key, may need one at its end."""
    line = text.rstrip("\n")
    return text.removesuffix("\n") if "\n" in line else line


def host_identity(launch: LaunchContainer) -> Reader | None:
    """The ids on the host of the user of a team's launch with an image; None for any other launch or user. The image
    must not resolve the name, because it could map it to root. Raises CommandError."""
    user, _, group = launch.command.user.partition(":")
    if not (launch.is_of_a_team and launch.command.image and user and os.geteuid() == 0):
        return None
    if user.isdecimal() and group.isdecimal():
        return Reader(int(user), [int(group)])
    owner = owner_of(user)
    return Reader(0, [0]) if owner is None else owner.reader()


def as_host_user(launch: LaunchContainer) -> LaunchContainer:
    """Return the launch with the user of `host_identity` as numbers. Raises CommandError."""
    check_personal_account(launch)
    identity = host_identity(launch)
    if identity is None:
        return launch
    return replace(launch, command=replace(launch.command, user=f"{identity.user_id}:{identity.group_id}"))


CAP_SYS_RESOURCE = 24
"""The number of the capability that allows raising hard limits (linux/capability.h)."""

type Own = Callable[[int], tuple[int, int]]


@functools.cache
def may_raise(status: str = "/proc/self/status") -> bool:
    """Whether this process may raise hard limits. Cached, because its privileges never change."""
    try:
        for line in Path(status).read_text().splitlines():
            if line.startswith("CapEff:"):
                return bool(int(line.split()[1], 16) >> CAP_SYS_RESOURCE & 1)
    except OSError, ValueError, IndexError:
        return False  # assume that the capability is missing
    return False


def limits_of(
    rlimits: Sequence[RLimit], own: Own = resource.getrlimit, *, privileged: bool | None = None
) -> dict[str, tuple[int, int]]:
    """Kind -> (soft, hard), for Program.limits and Confinement.rlimits. `privileged` defaults to `may_raise()`.

    Raises CommandError naming the kind, the value and the fix.
    """
    if problem := rlimits_error(rlimits):
        raise CommandError(f"rlimits: {problem}")
    if not rlimits:
        return {}
    if not (may_raise() if privileged is None else privileged):
        for limit in rlimits:
            _check_not_raised(limit, own)
    return {limit.kind: (limit.soft, limit.hard) for limit in rlimits}


def _check_not_raised(limit: RLimit, own: Own) -> None:
    most = own(getattr(resource, f"RLIMIT_{limit.kind.upper()}"))[1]
    if most != resource.RLIM_INFINITY and (limit.hard == UNLIMITED or limit.hard > most):
        asked = "unlimited" if limit.hard == UNLIMITED else str(limit.hard)
        raise CommandError(
            f"rlimits: '{limit.kind}' has a hard limit of {asked}, above this agent's own of {most}, and it is not "
            "privileged to raise that; ask for less, or start the agent with the higher limit"
        )
