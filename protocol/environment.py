"""Environment variables of the processes that an agent launches.

The agent and its containerizer set them; executors, command tasks and `run_executor` read them. Variables that mean the
same as in Mesos keep their `MESOS_` names (Mesos: docs/executor-http-api.md).
"""

lazy from mesos_actor.protocol.messages.values import Command, TaskLimits

AGENT_ADDRESS = "MESOS_ACTOR_AGENT"
"""The variable with the mailbox of the agent that launched the process: `tcp://host:port/agent`. Executors only."""

FRAMEWORK_ID = "MESOS_FRAMEWORK_ID"
"""The variable with the id of the framework to which the task or executor belongs."""

EXECUTOR_ID = "MESOS_EXECUTOR_ID"
"""The variable with the executor's id. Executors only."""

CONTAINER_ID = "MESOS_CONTAINER_ID"
"""The variable with the id of the process's container. The agent identifies an executor by this id."""

AGENT_ID = "MESOS_AGENT_ID"
"""The variable with the id of the agent that launched the process."""

TASK_ID = "MESOS_TASK_ID"
"""The variable with the id of the task that the process runs. Command tasks only."""

INDEX = "MESOS_ACTOR_INDEX"
"""The variable with the index of an instance of a batch, a command or a service."""

LAUNCH = "MESOS_ACTOR_LAUNCH"
"""The variable with a service instance's launch number: a whole number from 1 that no other instance of the service
has, or has had.
"""

TIME_ZONE = "MESOS_ACTOR_TIME_ZONE"
"""The variable with the IANA zone of a cron job. The agent sets `TZ` from it, unless the task has its own."""

SANDBOX = "MESOS_SANDBOX"
"""The variable with the absolute path of the sandbox, which is also the working directory at start."""

HOME_QUOTA_BYTES = "MESOS_ACTOR_HOME_QUOTA_BYTES"
"""The variable with the disk limit of `HOME`. Only where the agent provides the home."""

CONTAINER_IP = "MESOS_CONTAINER_IP"
"""The variable with the container's address on network `bridge`. Not set with Docker Engine, where it is unknown before
the start.
"""

PORTS = "MESOS_ACTOR_PORTS"
"""The variable with the published ports of a container on network `bridge`, host port first:
`31000:8080/tcp,31001:53/udp`.
"""

EXECUTOR_PORT = "MESOS_ACTOR_EXECUTOR_PORT"
"""The variable with a TCP port that leads from the host to an executor which the access table keeps off the host's
network.
"""

RELAYS = "MESOS_ACTOR_RELAYS"
"""The variable with the pass for relays and the masters' mailboxes, separated by spaces, for `Routes`.
Executors only.
"""

PACKAGES = "MESOS_ACTOR_PACKAGES"
"""The variable with the Python requirements of a task with `packages`, one a line, until its command starts."""
PYTHON = "MESOS_ACTOR_PYTHON"
"""The variable with the absolute path of the interpreter that the agent itself runs on. For executors, and for `sh -c
LINE` if LINE names the variable.
"""

EXECUTOR_KEY = "MESOS_ACTOR_EXECUTOR_KEY"
"""The variable with the CURVE secret key (Z85, 40 characters) that authenticates this executor as `executor:<container
id>`. Absent when the cluster runs without encryption. `run_executor` removes it before user code runs.
"""

CLUSTER_PUBLIC_KEY = "MESOS_ACTOR_CLUSTER_KEY"
"""The variable with the public key (Z85, 40 characters) that authenticates the agent's socket. Absent without
encryption.
"""

AGENT_KEY_FILE = ".mesos-actor-agent.pub"
"""The name of the file in an executor's sandbox that replaces CLUSTER_PUBLIC_KEY after the agent's key changed."""

AGENT_ENDPOINT = "MESOS_AGENT_ENDPOINT"
"""The variable with `host:port` of the agent's HTTP API. Set only by an agent with `--http on`, as are DIRECTORY and
EXECUTOR_TOKEN.
"""

DIRECTORY = "MESOS_DIRECTORY"
"""Mesos' older variable for the sandbox's path. The containerizer sets it for a launch that has AGENT_ENDPOINT."""

EXECUTOR_TOKEN = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"
"""The variable with the bearer token that authenticates this executor at the agent's HTTP API. Absent in a cluster
without keys.
"""

SECRETS = "MESOS_ACTOR_SECRETS"
"""The variable that names the directory with one file for each of the command's secrets. Absent if it has none."""

HOST_IP = "MESOS_ACTOR_HOST_IP"
"""The variable with the address at which the cluster reaches this host."""

MASTERS = "MESOS_ACTOR_MASTERS"
"""The variable that lists the masters: `host:port` of each master that the agent knows, separated by commas."""

TEST_MASTERS = "MESOS_ACTOR_TEST_MASTERS"
"""The variable in which the pytest fixtures name the masters of the only cluster that a client may reach, or
NO_MASTERS.
"""
NO_MASTERS = "none"
"""The value of the variable TEST_MASTERS that lets a client reach no cluster."""

THREADS = "OMP_NUM_THREADS"
"""The variable with OpenMP's number of threads: the task's whole cpus, at least 1."""

LIBRARY_THREADS = (
    "NUMBA_NUM_THREADS",
    "JULIA_NUM_THREADS",
    "RAYON_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "GOMAXPROCS",
    "LOKY_MAX_CPU_COUNT",
    "LLAMA_ARG_THREADS",
)
"""The thread-count variables of libraries that do not read THREADS; they get the same value. OpenBLAS, MKL, BLIS and
numexpr do read THREADS, and must not be listed: their own variables would override a script's `OMP_NUM_THREADS=1 python
work.py`.
"""

OF_THREADS = "|".join((".*_NUM_THREADS", *LIBRARY_THREADS))
"""A regular expression for the variables that size a library's thread pool."""

PYTHON_UNBUFFERED = "PYTHONUNBUFFERED"
"""The variable that turns off Python's output buffering. It is 1, so that what a Python program prints reaches its log
at once, and outlives a kill. Slurm's jobs do not get it.
"""

GPU_ORDER = {"CUDA_DEVICE_ORDER": "PCI_BUS_ID"}
"""The variable that makes CUDA number the cards as the agent does. By itself it would count the fastest first."""
VISIBLE_GPUS = ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ZE_AFFINITY_MASK")
"""The variables that list the task's GPUs. ROCR_VISIBLE_DEVICES is left out: it renumbers the devices before HIP
applies these.
"""

GANG_RANK = "MESOS_ACTOR_GANG_RANK"
"""The variable with the task's rank in its gang, from 0. The master sets it, like the gang's other variables."""
GANG_SIZE = "MESOS_ACTOR_GANG_SIZE"
"""The variable with the number of tasks in the gang."""

GANG_LOCAL_RANK = "MESOS_ACTOR_GANG_LOCAL_RANK"
"""The variable with the task's rank among its gang's tasks on the same agent, from 0."""
GANG_LOCAL_SIZE = "MESOS_ACTOR_GANG_LOCAL_SIZE"
"""The variable with the number of the gang's tasks on this agent."""

GANG_HOSTS = "MESOS_ACTOR_GANG_HOSTS"
"""The variable with the IP address or name of each rank's agent, separated by commas."""
GANG_PORTS = "MESOS_ACTOR_GANG_PORTS"
"""The variable with the lowest port of each rank, separated by commas, if every rank has a port."""

GANG_KEY = "MESOS_ACTOR_GANG_KEY"
"""The variable with the two secrets of a gang's MPI world, as `NAME:KEY`. The rank's wrapper removes it before the
command runs.
"""

MPI = "MESOS_ACTOR_MPI"
"""The variable that a user sets to `none`, so that the ranks of a gang are offered no PMI."""

LIBPMIX = "MESOS_ACTOR_LIBPMIX"
"""The variable in which a user names the libpmix file that serves a step or a gang."""

NO_MPI_WORLD = dict.fromkeys(("PMI_PORT", "OMPI_MCA_allocator"), "this-gang-has-no-MPI-world_see_docs/work/mpi.md")
"""The variables that make MPI_Init fail in a rank that has no PMI server, where it would start a world of one rank.

MPICH and its relatives find no port in the first. Open MPI lacks the component that the second names, and prints that
name. PMI_RANK and PMI_SIZE are left out, because training libraries take them for a sign of MPI.
"""

OF_AN_MPI_RANK = r"PMI_(FD|PORT|RANK|SIZE)|PMIX_(NAMESPACE|RANK|HOSTNAME|SERVER_URI\d*)|OMPI_MCA_allocator"
"""A regular expression for the variables that lead a rank to its PMI server. Jobs that the rank submits must not get
them.
"""

NO_MPI_BINDING = {
    "OMPI_MCA_hwloc_base_binding_policy": "none",
    "PRTE_MCA_hwloc_default_binding_policy": "none",
    "I_MPI_PIN": "off",
}
"""The variables that turn off CPU binding in Open MPI 4, Open MPI 5 and Intel MPI. A task sees all cores, so each
task's `mpirun` would bind to the first.
"""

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
"""The variables that a command's own environment cannot override."""

_LEAST_LIMITS_FOR_PMI = {"pids": 8, "nproc": 8, "nofile": 16, "as": 64 << 20, "data": 32 << 20}
"""The lowest limits with which a rank is offered PMI. Its PMI server shares its limits, and below these might fail a
program that needs no MPI.
"""


def is_offered_pmi(command: Command, limits: TaskLimits) -> bool:
    """Whether this is a rank of a gang, and the Python that serves PMI can run beside it."""
    if GANG_RANK not in command.env or command.env.get(MPI) == "none" or command.image:
        return False

    given = {limit.kind: limit.soft for limit in command.rlimits}
    if limits.pids is not None:
        given["pids"] = limits.pids

    # UNLIMITED is negative.
    return not any(0 <= given.get(kind, least) < least for kind, least in _LEAST_LIMITS_FOR_PMI.items())
