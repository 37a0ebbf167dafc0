"""A shortcut with which an agent starts the script of a simple (plain) Slurm job as its task's main process, in place
of `node`.

    what `node` does                  who does it for a plain job
    variables, directory, streams     the launcher, by the `Shortcut` from here
    the CANCELLED line                the shortcut's stop hook. Then the launcher sends SIGTERM to all processes
    signals                           a `StandIn` for the command that `scancel` runs in the task

This runs in the agent, on what a user has written. So it touches no file, and leaves whatever is large or malformed
to `node`, which runs within the task's limits.
"""

import binascii
import functools
import json
import os
import posixpath
import threading
import time
import zlib
from collections.abc import Mapping

import msgspec

from mesos_actor.features.slurm.allocation import NODES, PACKED, REQUEST, Allocation, Node
from mesos_actor.features.slurm.request import PLAIN_COMMAND, Request
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.commands import COMMANDS, shared_wrapper_script
from mesos_actor.features.slurm.shell.nodes import script
from mesos_actor.isolation.exec_sessions.stand_in import ASKS_FOR_SIGNAL, StandIn
from mesos_actor.isolation.launcher.program import Shortcut
from mesos_actor.isolation.pipeline.command import owner_of
from mesos_actor.protocol.environment import SANDBOX
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.values import Command
from mesos_actor.runtime.own_process import LIMITS

MAX_REQUEST_BYTES = 16 << 10
"""The largest `Request` that the agent reads itself."""
MAX_UNPACKED_BYTES = 256 << 10
"""The most bytes of the submitter's variables and arguments that the agent unpacks itself."""
MAX_NAME_BYTES = 1 << 10
"""The longest name or list of nodes that the agent reads itself."""

_STOP_SCRIPT = f"""[ -p "${SANDBOX}/{sandbox.FOLDER}/control" ] && exit
true 2>/dev/null >"${SANDBOX}/{sandbox.FOLDER}/{sandbox.STOP_MARK}"
{sandbox.REQUEST_STEPS}
now=$(date '+%s %Y-%m-%dT%H:%M:%S')
late_s=$((${{now% *}} - $3))
[ "${{late_s#-}}" -le {script.LIMIT_TOLERANCE_S} ] && cause='{script.DUE_TO_LIMIT}'
[ ! -f "$1" ] || printf '%s %s%s ***\\n' "$2" "${{now#* }}" "$cause" >>"$1"
"""
"""The shell script of the stop hook. Takes the request for the steps, the file of errors, the start of the line, and
the Unix time of the limit. If there is a FIFO, `node` runs after all.
"""
_REQUEST_SCRIPT = f"""folder="${SANDBOX}/{sandbox.FOLDER}"
for _ in $(seq 100); do
    [ -p "$folder/control" ] && exec printf "$0" >"$folder/control"
    if [ -e "$folder/{sandbox.PLAIN_WRAPPER}" ]; then
        [ $(($1 & {sandbox.STEPS})) = 0 ] || {sandbox.REQUEST_STEPS}
        [ $(($1 & {sandbox.SHELL})) = 0 ] || exit {ASKS_FOR_SIGNAL}
        exit 0
    fi
    sleep 0.1
done
exit 1"""
"""The shell script that carries out a request of `scancel`. It takes the request as a byte and as a number."""
_REQUESTS = {sandbox.request_command(request): request for request in range(sandbox.STEPS, 256)}


class _Passed(msgspec.Struct):
    """What a job inherits from its submitter; see `inherited.passed`."""

    env: dict[str, str]
    arguments: list[str]
    umask: int
    directory: str
    least_limits: dict[str, int] = {}
    exact_limits: dict[str, int] = {}


def plan_stand_in(command: Command) -> StandIn | None:
    """Return what carries out a request of `scancel`, with or without `node`; None for any other command."""
    request = _REQUESTS.get(command.argv)
    if request is None:
        return None

    argv = ("/bin/sh", "-c", _REQUEST_SCRIPT, sandbox.escape_request(request), str(request))
    return StandIn(argv, request % sandbox.STEPS, to_session=bool(request & sandbox.STEPS))


def plan_shortcut(command: Command, env: Mapping[str, str], hostname: str) -> Shortcut | None:
    """Return how to start the script of a task with these variables; None if its own command must run."""
    if command.argv != PLAIN_COMMAND:
        return None

    try:
        (carried,) = command.uris
        job = _read_job(env)
        if sum(job.request.layout) > 1 and not _look_up(hostname).is_set():
            return None  # `node.enter_job` may have to give the tasks an address by which they find each other
        return _plan(job, _read_passed(env[PACKED]), env, carried.data or b"", _ids_of(command.user))
    except (
        ValueError,
        TypeError,
        LookupError,
        AttributeError,
        ArithmeticError,
        RecursionError,
        MesosActorError,
        msgspec.DecodeError,
    ):
        return None


def _ids_of(user: str) -> tuple[int, int]:
    owner = owner_of(user)  # the launch has looked the account up already
    return (os.getuid(), os.getgid()) if owner is None else (owner.user_id, owner.group_id)


@functools.lru_cache(maxsize=1)
def _look_up(hostname: str) -> threading.Event:
    """Return an event that is set once the agent's name has proved to resolve, which can take any time."""
    has_resolved = threading.Event()

    def resolve() -> None:
        if script.resolves(hostname):
            has_resolved.set()

    threading.Thread(target=resolve, name="own-name", daemon=True).start()
    return has_resolved


def _read_job(env: Mapping[str, str]) -> Allocation:
    if len(env[REQUEST]) > MAX_REQUEST_BYTES or len(env[NODES]) > MAX_NAME_BYTES:
        raise ValueError("the request is large")

    job = Allocation.of(env)
    request = msgspec.convert(list(job.request), Request)
    msgspec.convert(job.nodes, tuple[Node])
    names = (request.name, request.user, request.owner, *request.files)
    if not request.is_plain or request.components or max(map(len, names)) > MAX_NAME_BYTES:
        raise ValueError("the job is not plain")
    return job


def _read_passed(packed: str) -> _Passed:
    try:
        text = zlib.decompressobj().decompress(binascii.a2b_base64(packed), MAX_UNPACKED_BYTES)
    except zlib.error as error:
        raise ValueError(error) from None
    passed = msgspec.convert(json.loads(text), _Passed)  # a text that was cut short is no JSON

    if passed.exact_limits:
        raise ValueError("a lower limit could stop the process that starts the script")
    if not all(name in LIMITS and -1 <= limit < 1 << 63 for name, limit in passed.least_limits.items()):
        raise ValueError("a limit is malformed")
    return passed


def _plan(
    job: Allocation, passed: _Passed, task_env: Mapping[str, str], content: bytes, ids: tuple[int, int]
) -> Shortcut:
    directory_env = {}
    if "TMPDIR" in passed.env:  # it may not exist on this host
        directory_env["TMPDIR"] = passed.env.pop("TMPDIR")
    env = script.build_environment(job, script.without_our_defaults(task_env), passed.env, passed.directory, ids)

    # The commands are links to one file, because creating a file is among the largest costs of a short task.
    folder = f"{task_env[SANDBOX]}/{sandbox.FOLDER}"
    wrapper = f"{folder}/{sandbox.PLAIN_WRAPPER}"
    scripts = {wrapper: shared_wrapper_script()}
    if script.uses_login_shell(content):
        scripts[f"{folder}/bash_env"] = script.BASH_ENV
        env.setdefault("BASH_ENV", f"{folder}/bash_env")

    input_path, output_path, error_path = (
        posixpath.join(passed.directory, job.file_name(pattern)) for pattern in job.request.files
    )
    return Shortcut(
        argv=[f"{task_env[SANDBOX]}/{sandbox.SCRIPT}", *passed.arguments],
        env=env,
        directory_env=directory_env,
        directory=passed.directory,
        umask=passed.umask & 0o777,
        streams=[input_path, output_path, error_path],
        appends=job.request.variables.get("SLURM_OPEN_MODE") == "append",
        folders=[folder, f"{folder}/bin"],
        scripts=scripts,
        links={f"{folder}/bin/{name}": wrapper for name in COMMANDS},
        stop_hook=_build_stop_hook(job, error_path),
        least_limits=passed.least_limits,
    )


def _build_stop_hook(job: Allocation, error_path: str) -> list[str]:
    limit_at_s = 0
    if job.request.limit_s:
        limit_at_s = round(time.time()) + job.request.limit_s

    request = sandbox.escape_request(sandbox.STOPPING)
    return ["/bin/sh", "-c", _STOP_SCRIPT, request, error_path, script.begin_cancelled_line(job), str(limit_at_s)]
