"""Environment variables of the processes that an agent launches.

The agent and its containerizer set them; executors, command tasks and `run_executor` read them. Variables that mean the
same as in Mesos keep their `MESOS_` names (Mesos: docs/executor-http-api.md).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mesos_actor.protocol.messages.values import Command, TaskLimits

AGENT_ADDRESS = "MESOS_ACTOR_AGENT"
"""The mailbox of the agent that launched this process: `tcp://host:port/agent`. Executors only."""

FRAMEWORK_ID = "MESOS_FRAMEWORK_ID"
"""The framework whose task or executor this is."""

EXECUTOR_ID = "MESOS_EXECUTOR_ID"
"""The name of this executor. Executors only."""

CONTAINER_ID = "MESOS_CONTAINER_ID"
"""The container this process runs in. The agent identifies an executor by this id."""

AGENT_ID = "MESOS_AGENT_ID"
"""The agent that launched this process."""

TASK_ID = "MESOS_TASK_ID"
"""The task this process runs. Command tasks only."""

INDEX = "MESOS_ACTOR_INDEX"
"""The index of an instance of a batch, a command or a service."""

LAUNCH = "MESOS_ACTOR_LAUNCH"
"""A whole number from 1 that no other instance of the service has, or has had."""

SANDBOX = "MESOS_SANDBOX"
"""The absolute path of the sandbox, which is also the working directory at start."""

HOME_QUOTA_BYTES = "MESOS_ACTOR_HOME_QUOTA_BYTES"
"""The disk limit of `HOME`. Only where the agent provides the home."""

CONTAINER_IP = "MESOS_CONTAINER_IP"
"""The container's address on network `bridge`. Not set with Docker Engine, where it is unknown before the start."""

PORTS = "MESOS_ACTOR_PORTS"
"""The published ports of a container on network `bridge`, host port first: `31000:8080/tcp,31001:53/udp`."""

EXECUTOR_PORT = "MESOS_ACTOR_EXECUTOR_PORT"
"""A TCP port that leads from the host to an executor which the access table keeps off the host's network."""

RELAYS = "MESOS_ACTOR_RELAYS"
"""The pass for relays and the masters' mailboxes, separated by spaces, for `Routes`. Executors only."""

PACKAGES = "MESOS_ACTOR_PACKAGES"
"""The Python requirements of a task with `packages`, one a line, until its command starts."""
PYTHON = "MESOS_ACTOR_PYTHON"
"""The absolute path of the interpreter that the agent itself runs on. For executors, and for `sh -c LINE` if LINE
names the variable."""

EXECUTOR_KEY = "MESOS_ACTOR_EXECUTOR_KEY"
"""The CURVE secret key (Z85, 40 characters) that authenticates this executor as `executor:<container id>`.
Absent when the cluster runs without encryption. `run_executor` removes it before user code runs."""

CLUSTER_PUBLIC_KEY = "MESOS_ACTOR_CLUSTER_KEY"
"""The public key (Z85, 40 characters) that authenticates the agent's socket. Absent without encryption."""

AGENT_KEY_FILE = ".mesos-actor-agent.pub"
"""Not a variable: the file in an executor's sandbox that replaces CLUSTER_PUBLIC_KEY after the agent's key changed."""

AGENT_ENDPOINT = "MESOS_AGENT_ENDPOINT"
"""`host:port` of the agent's HTTP API. Set only by an agent with `--http on`, as are the next two."""

DIRECTORY = "MESOS_DIRECTORY"
"""Mesos' older name for SANDBOX. The containerizer sets it for a launch that has AGENT_ENDPOINT."""

EXECUTOR_TOKEN = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"
"""The bearer token that authenticates this executor at the agent's HTTP API. Absent in a cluster without keys."""

SECRETS = "MESOS_ACTOR_SECRETS"
"""The directory with one file for each of the command's secrets. Absent if it has none."""

HOST_IP = "MESOS_ACTOR_HOST_IP"
"""The address at which the cluster reaches this host."""

MASTERS = "MESOS_ACTOR_MASTERS"
"""`host:port` of each master that the agent knows, separated by commas."""

TEST_MASTERS = "MESOS_ACTOR_TEST_MASTERS"
"""Set by the pytest fixtures: the masters of the only cluster that a client may reach, or NO_MASTERS."""
NO_MASTERS = "none"

THREADS = "OMP_NUM_THREADS"
"""The task's whole cpus, at least 1."""

LIBRARY_THREADS = (
    "NUMBA_NUM_THREADS",
    "JULIA_NUM_THREADS",
    "RAYON_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "GOMAXPROCS",
    "LOKY_MAX_CPU_COUNT",
    "LLAMA_ARG_THREADS",
)
"""These get the value of THREADS, which their libraries do not read. OpenBLAS, MKL, BLIS and numexpr do read THREADS,
and must not be listed: their own variables would override a script's `OMP_NUM_THREADS=1 python work.py`."""

OF_THREADS = "|".join((".*_NUM_THREADS", *LIBRARY_THREADS))
"""Not a variable: the pattern of those that size a library's pool of threads."""

PYTHON_UNBUFFERED = "PYTHONUNBUFFERED"
"""1, so that what a Python program prints reaches its log at once, and outlives a kill. Slurm's jobs do not get it."""

VISIBLE_GPUS = ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ZE_AFFINITY_MASK")
"""The task's GPUs. ROCR_VISIBLE_DEVICES is left out: it renumbers the devices before HIP applies these."""

GANG_RANK = "MESOS_ACTOR_GANG_RANK"
GANG_SIZE = "MESOS_ACTOR_GANG_SIZE"
"""This task's number in its gang, from 0, and the number of the gang's tasks. The master sets these and the next."""

GANG_LOCAL_RANK = "MESOS_ACTOR_GANG_LOCAL_RANK"
GANG_LOCAL_SIZE = "MESOS_ACTOR_GANG_LOCAL_SIZE"
"""The same among the gang's tasks on this agent."""

GANG_HOSTS = "MESOS_ACTOR_GANG_HOSTS"
GANG_PORTS = "MESOS_ACTOR_GANG_PORTS"
"""For each rank, separated by commas: its agent's IP address or name, and its lowest port if every rank has one."""

GANG_KEY = "MESOS_ACTOR_GANG_KEY"
"""`NAME:KEY`, the two secrets of a gang's MPI world. The rank's wrapper removes it before the command runs."""

MPI = "MESOS_ACTOR_MPI"
"""Set by the user: with `none`, the ranks of a gang are offered no PMI."""

LIBPMIX = "MESOS_ACTOR_LIBPMIX"
"""Set by the user: the file of the libpmix that serves a step or a gang."""

OF_AN_MPI_RANK = r"PMI_(FD|RANK|SIZE)|PMIX_(NAMESPACE|RANK|HOSTNAME|SERVER_URI\d*)"
"""Not a variable: the pattern of those that lead a rank to its PMI server. What the rank submits must not get them."""

NO_MPI_BINDING = {
    "OMPI_MCA_hwloc_base_binding_policy": "none",
    "PRTE_MCA_hwloc_default_binding_policy": "none",
    "I_MPI_PIN": "off",
}
"""For Open MPI 4, Open MPI 5 and Intel MPI. A task sees all cores, so each task's `mpirun` would bind to the first."""

RESERVED = frozenset(
    {
        AGENT_ADDRESS,
        AGENT_ID,
        FRAMEWORK_ID,
        EXECUTOR_ID,
        CONTAINER_ID,
        TASK_ID,
        SANDBOX,
        CONTAINER_IP,
        PORTS,
        EXECUTOR_PORT,
        PYTHON,
        EXECUTOR_KEY,
        CLUSTER_PUBLIC_KEY,
    }
)
"""A command's own environment cannot override these."""

_LEAST_LIMITS_FOR_PMI = {"pids": 8, "nproc": 8, "nofile": 16, "as": 64 << 20, "data": 32 << 20}
"""A rank's PMI server shares its limits. Below these it might fail a program that needs no MPI."""


def find_pmi_obstacle(command: Command, limits: TaskLimits) -> str:
    """Return why the Python that serves PMI cannot run beside a rank; or an empty text."""
    if command.image:
        return "it runs in an image"

    given = {limit.kind: limit.soft for limit in command.rlimits}
    if limits.pids is not None:
        given["pids"] = limits.pids

    for kind, least in _LEAST_LIMITS_FOR_PMI.items():
        if 0 <= given.get(kind, least) < least:  # UNLIMITED is negative
            return f"its limit {kind!r} is below {least}"
    return ""


def is_offered_pmi(command: Command, limits: TaskLimits) -> bool:
    """Whether this is a rank of a gang that can form an MPI world."""
    return GANG_RANK in command.env and command.env.get(MPI) != "none" and not find_pmi_obstacle(command, limits)
