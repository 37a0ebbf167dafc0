"""Turns the options of `sbatch` or `srun` into a Slurm job's `Request`, and the batch that runs it."""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.features.jobs.specs.fields import parse_indexes
from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.allocation import ARRAY_INDEX, REQUEST
from mesos_actor.features.slurm.hosts import MAIN, Host, count_hosts, partitions_of
from mesos_actor.features.slurm.mail import parse_mail_types
from mesos_actor.features.slurm.options import (
    INVALID_GRES,
    BadOption,
    Options,
    check_distribution,
    parse_count,
    parse_time_limit,
    read_choice,
    read_count,
    read_gpu_binding,
    read_gpus,
    read_gpus_per_node,
    read_gres,
    read_mem_mib,
    read_nice,
    read_node_range,
)
from mesos_actor.features.slurm.request import (
    MAX_ARRAY_TASKS,
    NODE_COMMAND,
    PLAIN_COMMAND,
    Request,
    array_text,
    runs_of,
)
from mesos_actor.features.slurm.steps import spread
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import plain_name
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS

KILL_WAIT_S = 30
"""A job's grace period from SIGTERM to SIGKILL: Slurm's KillWait."""
WARNING_SIGNAL = "WINCH"
"""The signal with which the agent warns the node's process of the time limit. That process then sends the job's own
signal.
"""
EARLIEST_WARNING_S = 30
"""A warning that would be due before the start comes after this time, as it does with Slurm's period of checks."""
MEM_PER_CPU_MIB = 1_024
"""The default memory for each CPU in a cluster without hosts."""
MAX_GANG_ARRAY = 1_000
"""The most tasks of an array whose jobs each have several nodes."""
_OPTION_VARIABLES = {
    "cpus-per-task": "SLURM_CPUS_PER_TASK",
    "ntasks-per-node": "SLURM_NTASKS_PER_NODE",
    "ntasks-per-gpu": "SLURM_NTASKS_PER_GPU",
    "open-mode": "SLURM_OPEN_MODE",
    "gpu-bind": "SLURM_GPU_BIND",
    "gpus": "SLURM_GPUS",
    "gpus-per-node": "SLURM_GPUS_PER_NODE",
    "gpus-per-task": "SLURM_GPUS_PER_TASK",
    "cpus-per-gpu": "SLURM_CPUS_PER_GPU",
    "account": "SLURM_JOB_ACCOUNT",
    "qos": "SLURM_JOB_QOS",
    "dependency": "SLURM_JOB_DEPENDENCY",
}
"""Option -> the variable in which the job gets its value."""
_MEMORY_VARIABLES = {
    "mem": "SLURM_MEM_PER_NODE",
    "mem-per-cpu": "SLURM_MEM_PER_CPU",
    "mem-per-gpu": "SLURM_MEM_PER_GPU",
}
"""Option for a size -> the variable in which the job gets its value, in MiB."""
_NOTED_OPTIONS = ("constraint", "exclude", "exclusive", "gres", "nodelist", "wckey")


class Origin(NamedTuple):
    """The circumstances of a Slurm job's submission: its user, command, place and time."""

    user: str
    submit_host: str
    submit_dir: str
    submitted_s: int
    command: str
    owner: str = ""


class NodeLayout(NamedTuple):
    """The layout of a Slurm job: the number of tasks on each node, and the resources that each node gives."""

    layout: list[int]
    cpus: int
    mem_mib: int
    gpus: int

    def fits(self, hosts: Sequence[Host]) -> bool:
        """Whether enough of the hosts are large enough."""
        large = (
            host for host in hosts if host.cpus >= self.cpus and host.mem_mib >= self.mem_mib and host.gpus >= self.gpus
        )
        return count_hosts(large) >= len(self.layout)


class JobPlan(NamedTuple):
    """The plan for a Slurm job: its `Request`, and the keys that its batch's groups share. `fits` is False if the
    present hosts can never run it.
    """

    request: Request
    group: dict[str, Any]
    fits: bool


def plan(options: Options, origin: Origin, hosts: Sequence[Host], signal: int = 0, default_limit_s: int = 0) -> JobPlan:
    """Return the plan for a job, without its dependencies and its start time. `signal` is the number of the one in
    `--signal`. Raises BadOption, and InvalidInput for what this cluster does not have."""
    # These are read only to refuse invalid values now, and not when the job runs.
    read_gpu_binding(options)
    read_choice(options, "exclusive", "")
    read_choice(options, "open-mode", "truncate", "append")

    partition = options.get("partition", partitions_of(hosts)[0])
    constraints = [
        *_partition_constraints(partition, hosts),
        *_feature_constraints(options, hosts),
        *_type_constraints(options),
        *_hostname_constraints(options, hosts),
    ]
    gres = _generic_resources(options, hosts)
    tmp_mib = _temporary_disk_mib(options, hosts)
    suitable_hosts = [host for host in hosts if _meets(host, constraints) and _provides(host, gres, tmp_mib)]
    if hosts and not suitable_hosts:
        raise InvalidInput("Requested node configuration is not available; compare with: sinfo -N -o '%N %P %f %G %d'")

    shape = _choose_shape(options, suitable_hosts)
    check_distribution(options, shape.layout)
    time_limit_s = parse_time_limit(options.get("time", "0")) or default_limit_s
    array, max_running = _parse_array(options.get("array"), len(shape.layout))
    default_output = "slurm-%A_%a.out" if array else "slurm-%j.out"
    output = options.get("output") or default_output

    group: dict[str, Any] = {
        "cpus": shape.cpus,
        "mem": shape.mem_mib,
        "gpus": shape.gpus,
        "disk": tmp_mib,
        "custom_resources": gres,
        "constraints": constraints,
        "time_limit": time_limit_s,
        "kill_grace": KILL_WAIT_S,
        "credential": True,
    }

    # The warning is counted back from the time limit, so a job without one gets none.
    warning = None
    if signal and time_limit_s:
        group["warn_before"] = _warn_before_s(options["signal"], time_limit_s)
        group["warn_signal"] = WARNING_SIGNAL
        is_for_shell = options["signal"].upper().startswith("B:")
        warning = (signal, is_for_shell)

    wants_all_memory = "mem" in options and read_mem_mib(options, "mem") == 0
    if "exclusive" in options or wants_all_memory:
        group["exclusive"] = True

    request = Request(
        **origin._asdict(),
        **shape._asdict(),
        name=options.get("job-name") or origin.command.rpartition("/")[2],
        directory=options.get("chdir", origin.submit_dir),
        partition=partition,
        limit_s=time_limit_s,
        variables=_variables(options, shape),
        files=[options.get("input", "/dev/null"), output, options.get("error") or output],
        array=array,
        max_running=max_running,
        ends_if_never=read_choice(options, "kill-on-invalid-dep", "no", "yes") == "yes",
        warning=warning,
        may_requeue="no-requeue" not in options,
        is_held="hold" in options,
        account=options.get("account", ""),
        comment=options.get("comment", ""),
        noted={name: options[name] for name in _NOTED_OPTIONS if name in options},
        tmp_mib=tmp_mib,
        gres=gres,
        nice=read_nice(options),
        mail_types=parse_mail_types(options.get("mail-type", "")),
        mail_user=options.get("mail-user", ""),
    )
    return JobPlan(request, group, shape.fits(suitable_hosts))


def _meets(host: Host, constraints: Sequence[str]) -> bool:
    return all(parse_constraint(text).holds_at({**host.attributes, "hostname": host.name}) for text in constraints)


def _contains_any(attribute: str, words: Sequence[str]) -> str:
    """Return the constraint that an attribute, a list with commas, has one of the words."""
    alternatives = "|".join(map(re.escape, words))
    return f"{attribute}=~(.*,)?({alternatives})(,.*)?"


def _partition_constraints(partition: str, hosts: Sequence[Host]) -> list[str]:
    known = partitions_of(hosts)
    wanted = partition.split(",")
    for name in wanted:
        if name not in known:
            raise InvalidInput(f"invalid partition specified: {name}; the partitions are {', '.join(known)}")

    partitions_by_value = {host.attributes.get("partition"): host.partitions for host in hosts}
    all_have_attribute = bool(hosts) and None not in partitions_by_value
    if MAIN not in wanted or all_have_attribute:
        return [_contains_any("partition", wanted)]

    # Hosts without the attribute are wanted, and no one constraint says "absent, or one of these".
    # So unless only those are wanted, the other values are excluded one by one.
    unwanted = [value for value, names in partitions_by_value.items() if set(wanted).isdisjoint(names)]
    if len(partitions_by_value) - len(unwanted) <= 1:
        return ["!exists(partition)"]
    return [f"partition!={value}" for value in unwanted]


def _feature_constraints(options: Options, hosts: Sequence[Host]) -> list[str]:
    constraints = []
    for feature in filter(None, re.split("[&,]", options.get("constraint", ""))):
        constraint = _contains_any("features", feature.strip("()[]").split("|"))
        if not any(_meets(host, [constraint]) for host in hosts):
            raise InvalidInput(f"Invalid feature specification: no host has {feature!r} in its attribute `features`")
        constraints.append(constraint)
    return constraints


def _type_constraints(options: Options) -> list[str]:
    """The type of a generic resource is the host's attribute of the same name."""
    kinds = {(name, gres.kind) for name, gres in read_gres(options).items()}
    kinds |= {("gpu", read_gpus(options, name).kind) for name in ("gpus", "gpus-per-node", "gpus-per-task")}
    return [f"{name}=={kind}" for name, kind in sorted(kinds) if kind]


def _generic_resources(options: Options, hosts: Sequence[Host]) -> dict[str, int]:
    """Return what `--gres` asks of each node besides GPUs."""
    amounts = {name: gres.number for name, gres in read_gres(options).items() if name != "gpu"}
    for name in amounts:
        if hosts and not any(name in host.gres for host in hosts):
            raise InvalidInput(f"{INVALID_GRES}: no host has the resource {name!r}; see: sinfo -o '%N %G'")
    return amounts


def _temporary_disk_mib(options: Options, hosts: Sequence[Host]) -> int:
    tmp_mib = read_mem_mib(options, "tmp")
    largest_mib = max((host.disk_mib for host in hosts), default=tmp_mib)
    if tmp_mib > largest_mib:
        raise InvalidInput(f"Temporary disk specification can not be satisfied: the largest host has {largest_mib} MiB")
    return tmp_mib


def _provides(host: Host, gres: Mapping[str, int], tmp_mib: int) -> bool:
    return host.disk_mib >= tmp_mib and all(host.gres.get(name, 0) >= number for name, number in gres.items())


def _hostname_constraints(options: Options, hosts: Sequence[Host]) -> list[str]:
    chosen = hostlist.expand(options.get("nodelist", ""))
    excluded = hostlist.expand(options.get("exclude", ""))
    unknown = {*chosen, *excluded} - {host.name for host in hosts}
    if unknown:
        raise InvalidInput(f"Invalid node name specified: {min(unknown)}; see: sinfo -N")

    min_nodes, _ = read_node_range(options)
    if chosen and len(chosen) < min_nodes:
        raise BadOption("--nodelist with fewer hosts than --nodes is not supported; name all, or use --exclude")

    constraints = []
    if chosen:
        constraints.append(f"hostname=~{'|'.join(map(re.escape, chosen))}")
    constraints += [f"hostname!={name}" for name in excluded]
    return constraints


def _choose_shape(options: Options, hosts: Sequence[Host]) -> NodeLayout:
    """Return the shape with the fewest nodes that the hosts can hold or, if there is none, with the fewest of all."""
    min_nodes, max_nodes = _node_bounds(options)
    if not hosts:
        return _shape(options, min_nodes, hosts)

    max_nodes = max(min_nodes, min(max_nodes, count_hosts(hosts)))
    shapes = [_shape(options, nodes, hosts) for nodes in range(min_nodes, max_nodes + 1)]
    shape = next((shape for shape in shapes if shape.fits(hosts)), shapes[0])

    largest_mib = max(host.mem_mib for host in hosts)
    asks_for_memory = any(option in options for option in _MEMORY_VARIABLES)
    if asks_for_memory and shape.mem_mib > largest_mib:
        raise InvalidInput(f"Memory specification can not be satisfied: the largest host has {largest_mib} MiB")

    most_gpus = max(host.gpus for host in hosts)
    if shape.gpus > most_gpus:
        raise InvalidInput(f"Requested node configuration is not available: no host has more than {most_gpus} GPUs")
    return shape


def _node_bounds(options: Options) -> tuple[int, int]:
    """Return the least and the most nodes that the options allow."""
    tasks = read_count(options, "ntasks")
    tasks_per_node = read_count(options, "ntasks-per-node")
    min_nodes, max_nodes = read_node_range(options)
    if not min_nodes and "nodelist" in options:
        min_nodes = max_nodes = len(set(hostlist.expand(options["nodelist"])))

    if tasks and tasks_per_node:
        if max_nodes and tasks > max_nodes * tasks_per_node:
            raise BadOption(f"--ntasks={tasks} do not fit on {max_nodes} nodes with --ntasks-per-node={tasks_per_node}")
        min_nodes = max(min_nodes, math.ceil(tasks / tasks_per_node))

    if not max_nodes:
        max_nodes = max(tasks, read_gpus(options, "gpus").number, 1)

    # Every node runs at least one task.
    if tasks:
        min_nodes = min(min_nodes, tasks)
        max_nodes = min(max_nodes, tasks)

    if min_nodes > MAX_GANG_TASKS:
        raise BadOption(f"--nodes={min_nodes}: a job has at most {MAX_GANG_TASKS}")
    return max(min_nodes, 1), min(max_nodes, MAX_GANG_TASKS)


def _count_tasks(options: Options, nodes: int) -> int:
    tasks = read_count(options, "ntasks")
    tasks_per_gpu = read_count(options, "ntasks-per-gpu")
    if not tasks_per_gpu:
        return tasks or nodes * (read_count(options, "ntasks-per-node") or 1)

    for rival in ("gpus-per-task", "ntasks-per-node"):
        if rival in options:
            raise BadOption(f"--ntasks-per-gpu and --{rival} are mutually exclusive")

    gpus = read_gpus(options, "gpus").number or nodes * read_gpus_per_node(options, nodes)
    if not tasks and not gpus:
        raise BadOption("--ntasks-per-gpu needs a number to start from; add --ntasks, --gpus or --gres")
    return tasks or gpus * tasks_per_gpu


def _shape(options: Options, nodes: int, hosts: Sequence[Host]) -> NodeLayout:
    """Return the job's shape on this many nodes. Each is sized for the node with the most tasks."""
    tasks = _count_tasks(options, nodes)
    layout = spread(tasks, fitting_counts=[tasks] * nodes)
    most_tasks = max(layout)

    gpus = max(read_gpus_per_node(options, nodes), most_tasks * read_gpus(options, "gpus-per-task").number)
    if "ntasks-per-gpu" in options:
        gpus = max(gpus, math.ceil(most_tasks / read_count(options, "ntasks-per-gpu")))

    cpus_per_task = read_count(options, "cpus-per-task") or 1
    cpus = max(most_tasks * cpus_per_task, gpus * read_count(options, "cpus-per-gpu"))
    if "overcommit" in options:
        cpus = cpus_per_task
    cpus = max(cpus, read_count(options, "mincpus"))

    mem_mib = read_mem_mib(options, "mem")
    mem_mib += cpus * read_mem_mib(options, "mem-per-cpu")
    mem_mib += gpus * read_mem_mib(options, "mem-per-gpu")
    if not mem_mib:
        # The default is the CPUs' share of a host's memory. The smallest share fits on any host that has the CPUs.
        shares_mib = [host.mem_mib * cpus // host.cpus for host in hosts if host.cpus >= cpus]
        mem_mib = min(shares_mib, default=cpus * MEM_PER_CPU_MIB)
    return NodeLayout(layout, cpus, mem_mib, gpus)


def _parse_array(text: str | None, nodes: int) -> tuple[list[list[int]], int]:
    """Return `Request.array` and `Request.max_running` for a value of `--array`, such as `1-9%2`."""
    if text is None:
        return [], 0

    items, percent, throttle = text.partition("%")
    indexes = parse_indexes(tuple(items.strip("[]").split(",")), "Invalid job array specification")
    limit = MAX_ARRAY_TASKS if nodes == 1 else MAX_GANG_ARRAY
    if len(indexes) > limit or indexes[-1] >= 2**31:
        raise InvalidInput(f"Invalid job array specification: at most {limit} tasks, with indexes below 2^31; split it")

    max_running = 0
    if percent:
        max_running = parse_count(throttle, "array", least=0)
    return runs_of(indexes), max_running


def _warn_before_s(text: str, time_limit_s: int) -> int:
    """Return how long before the time limit a value of `--signal`, such as `USR1@90`, is due."""
    _, _, seconds = text.partition("@")
    before_s = parse_count(seconds or "60", "signal", least=0)
    if before_s >= time_limit_s:
        return time_limit_s - EARLIEST_WARNING_S
    return max(1, before_s)


def _variables(options: Options, shape: NodeLayout) -> dict[str, str]:
    """Return `Request.variables`."""
    variables = {name: options[option] for option, name in _OPTION_VARIABLES.items() if option in options}

    # Lightning takes SLURM_NTASKS to mean that `srun` has started it, so that is not set unasked.
    if options.keys() & {"ntasks", "ntasks-per-node", "ntasks-per-gpu"}:
        variables["SLURM_NTASKS"] = variables["SLURM_NPROCS"] = str(sum(shape.layout))

    for option, name in _MEMORY_VARIABLES.items():
        mem_mib = read_mem_mib(options, option)
        if mem_mib:  # 0 asks for all memory, but DuckDB would take it for its limit
            variables[name] = str(mem_mib)
    if "overcommit" in options:
        variables["SLURM_OVERCOMMIT"] = "1"
    if shape.gpus:
        variables["SLURM_GPUS_ON_NODE"] = str(shape.gpus)
    return variables


def batch_of(request: Request, shared: dict[str, Any], role: str, after: Sequence[str]) -> dict[str, Any]:
    """Return the spec of the batch. Its groups have the keys `shared`, and `after` has ids of frameworks."""
    env = {**shared.get("env", {}), REQUEST: request.encode()}
    command = PLAIN_COMMAND if request.is_plain else NODE_COMMAND
    template = {**shared, "command": list(command), "env": env}
    if len(request.layout) == 1:
        groups = [_single_node_group(request, template)]
    else:
        groups = _gang_groups(request, template)

    return {
        "name": plain_name(request.name, "job")[:64],
        "role": role,
        "task": groups,
        "hold": request.is_held,
        "start_at": request.begin_s,
        # The batch only learns how the others end. The scheduler decides whether that meets the dependencies.
        "after": [f"{framework_id}:ended" for framework_id in after],
        "nice": request.nice,
    }


def _single_node_group(request: Request, template: dict[str, Any]) -> dict[str, Any]:
    (name,) = request.row()
    if request.array:
        return {**template, "array": array_text(request.array), "max_running": request.max_running, "name": name}
    return {**template, "name": name}


def _gang_groups(request: Request, template: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a gang for the job, or for each task of its array."""
    constraints = [*template["constraints"], "agent:UNIQUE"]
    gang = {**template, "gang": True, "instances": len(request.layout), "constraints": constraints}
    names = list(request.row())

    groups = []
    for position, index in enumerate(request.indexes()):
        # `max_running` holds only within a group, so a throttle of N is made of N chains of groups.
        after = []
        if 0 < request.max_running <= position:
            after.append(f"{names[position - request.max_running]}:ended")

        env = {**template["env"], ARRAY_INDEX: str(index)}
        groups.append({**gang, "name": names[position], "env": env, "after": after})
    return groups
