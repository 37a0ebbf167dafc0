"""The environment of a Slurm job's script, and its CANCELLED line, whether `node` starts the script or the launcher
(`plain`).
"""

import json
import re
import time
from collections.abc import Mapping
lazy import socket

from mesos_actor.features.slurm.allocation import NODES, PACKED, TIME_LIMIT, Allocation
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.protocol.environment import OF_THREADS, PYTHON_UNBUFFERED, SANDBOX

BASH_ENV = f'PATH="${SANDBOX}/{sandbox.FOLDER}/bin:$PATH"; unset BASH_ENV\n'.encode()
"""The shell code that puts our commands back on the PATH of a login shell, which /etc/profile replaces."""
DUE_TO_LIMIT = " DUE TO TIME LIMIT"
LIMIT_TOLERANCE_S = 2
"""How close to the time limit a kill must come to count as due to that limit. A kill carries no cause."""
UNLIMITED_S = 365 * 86_400
"""The duration that Slurm assumes for a job without a time limit: a year."""
_IS_OUR_DEFAULT = re.compile(
    rf"{OF_THREADS}|NODE_RANK|(LOCAL_)?(RANK|WORLD_SIZE)|MASTER_(ADDR|PORT)|PORTS?\d*|GLOO_SOCKET_IFNAME"
    rf"|{PACKED}|{PYTHON_UNBUFFERED}"
).fullmatch
_USER_VARIABLES = ("HOME", "USER", "LOGNAME", "XDG_RUNTIME_DIR")


def without_our_defaults(task_env: Mapping[str, str]) -> dict[str, str]:
    """Leave out the variables that our tasks get, and Slurm's jobs do not."""
    return {name: value for name, value in task_env.items() if not _IS_OUR_DEFAULT(name)}


def build_environment(
    job: Allocation, task_env: dict[str, str], submitted_env: dict[str, str], directory: str, ids: tuple[int, int]
) -> dict[str, str]:
    """Return the variables of a script that starts now. `ids` are those of its Unix user and group."""
    if task_env.get("USER") != job.request.user:  # the job runs as another user than its submitter
        submitted_env = {name: value for name, value in submitted_env.items() if name not in _USER_VARIABLES}

    env = task_env | submitted_env | job.variables()
    env[NODES] = json.dumps(job.nodes)
    env["PWD"] = directory
    env["SLURM_JOB_UID"], env["SLURM_JOB_GID"] = map(str, ids)

    start_s = int(time.time())
    limit_s = int(task_env.get(TIME_LIMIT, job.request.limit_s))
    env["SLURM_JOB_START_TIME"] = str(start_s)
    env["SLURM_JOB_END_TIME"] = str(start_s + (limit_s or UNLIMITED_S))

    if job.request.gpus:
        env["SLURM_JOB_GPUS"] = task_env.get("CUDA_VISIBLE_DEVICES", "")
    env["PATH"] = sandbox.with_commands(env["PATH"], task_env[SANDBOX])
    return env


def uses_login_shell(content: bytes) -> bool:
    """Whether the first line of a script names one."""
    first_line, _, _ = content[:200].partition(b"\n")
    return re.search(rb"bash\s+(-\w*l|--login)", first_line) is not None


def begin_cancelled_line(job: Allocation) -> str:
    """Return Slurm's line for a job that is killed, up to the time."""
    return f"slurmstepd: error: *** JOB {job.job_id} ON {job.nodes[job.node].name} CANCELLED AT"


def resolves(name: str) -> bool:
    """Whether this host finds an address for a node's name. Blocks."""
    try:
        return bool(socket.getaddrinfo(name, None))
    except OSError, UnicodeError:
        return False
