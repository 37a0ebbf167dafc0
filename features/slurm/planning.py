"""Turns the options of `sbatch` or `srun` into a request and a batch, and those of a step into tasks on nodes."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from ...actors.constraints import parse_constraint
from ...protocol.environment import FORKABLE, PYTHON
from ...protocol.errors import InvalidInput
from ...protocol.ids import plain_name
from ...protocol.messages.bounds import MAX_GANG_TASKS
from ..jobs.specs.fields import parse_indexes
from . import hostlist
from .allocation import ARRAY_INDEX, REQUEST
from .hosts import MAIN, Host, partitions_of
from .options import BadOption, Options, count, gpus, limit_s, mem_mib, node_counts, one_of
from .request import MAX_ARRAY_TASKS, Request, array_text, runs_of
from .steps import spread

KILL_WAIT_S = 30
WARNING_SIGNAL = "WINCH"
"""What the agent sends to the node's process, which passes the job's own signal on."""
EARLIEST_WARNING_S = 30
"""A warning that would be due before the start comes after this time, as it does with Slurm's period of checks."""
MEM_PER_CPU_MIB = 1_024
"""The default in a cluster without hosts."""
MAX_GANG_ARRAY = 1_000
NODE_MODULE = "mesos_actor.slurm_node"
MIN_FORKED = 20
"""The tasks of an array of this size are forked from a zygote, whose start costs as much as about ten of theirs."""
_ASKED = {"cpus-per-task": "CPUS_PER_TASK", "ntasks-per-node": "NTASKS_PER_NODE", "open-mode": "OPEN_MODE"}
_ASKED |= {name: name.upper().replace("-", "_") for name in ("gpus", "gpus-per-node", "gpus-per-task", "cpus-per-gpu")}
_ASKED |= {"account": "JOB_ACCOUNT", "qos": "JOB_QOS", "dependency": "JOB_DEPENDENCY"}


class Origin(NamedTuple):
    """Who submits what, where and when."""

    user: str
    submit_host: str
    submit_dir: str
    submitted_s: int
    command: str


class Shape(NamedTuple):
    """The number of tasks on each node, and what each node gives."""

    layout: list[int]
    cpus: int
    mem_mib: int
    gpus: int

    def fits(self, hosts: Sequence[Host]) -> bool:
        """Whether enough of the hosts are large enough."""
        large = [one.cpus >= self.cpus and one.mem_mib >= self.mem_mib and one.gpus >= self.gpus for one in hosts]
        return sum(large) >= len(self.layout)


class Plan(NamedTuple):
    """A request, and the keys that its batch's groups share. `fits` is False if the present hosts can never run it."""

    request: Request
    group: dict[str, Any]
    fits: bool


def plan(options: Options, origin: Origin, hosts: Sequence[Host], signal: int = 0) -> Plan:
    """Return the plan for a job, without its dependencies and its start time. `signal` is the number of the one in
    `--signal`. Raises BadOption, and InvalidInput for what this cluster does not have."""
    one_of(options, "distribution", "block", "block:block")
    one_of(options, "exclusive", "")
    one_of(options, "open-mode", "truncate", "append")
    partition = options.get("partition", partitions_of(hosts)[0])
    constraints = _constraints(options, partition, hosts)
    suited = [one for one in hosts if _meets(one, constraints)]
    if hosts and not suited:
        raise InvalidInput("Requested node configuration is not available; compare with: sinfo -N -o '%N %P %f %G'")
    shape = _choose_shape(options, suited)
    seconds = limit_s(options.get("time", "0"))
    array, max_running = _array(options.get("array"), len(shape.layout))
    output = options.get("output") or ("slurm-%A_%a.out" if array else "slurm-%j.out")
    before_s = signal and seconds and _warning_s(options["signal"], seconds)
    request = Request(
        **origin._asdict(),
        **shape._asdict(),
        name=options.get("job-name") or origin.command.rpartition("/")[2],
        directory=options.get("chdir", origin.submit_dir),
        partition=partition,
        limit_s=seconds,
        variables=_variables(options, shape),
        files=[options.get("input", "/dev/null"), output, options.get("error") or output],
        array=array,
        max_running=max_running,
        ends_if_never=one_of(options, "kill-on-invalid-dep", "no", "yes") == "yes",
        warning=(signal, options["signal"].upper().startswith("B:")) if before_s else None,
        may_requeue="no-requeue" not in options,
        is_held="hold" in options,
        account=options.get("account", ""),
        comment=options.get("comment", ""),
    )
    group = {"cpus": shape.cpus, "mem": shape.mem_mib, "gpus": shape.gpus, "constraints": constraints}
    group |= {"time_limit": seconds, "kill_grace": KILL_WAIT_S, "credential": True}
    group |= {"warn_before": before_s, "warn_signal": WARNING_SIGNAL} if before_s else {}
    group |= {"exclusive": True} if "exclusive" in options or ("mem" in options and not mem_mib(options, "mem")) else {}
    return Plan(request, group, shape.fits(suited))


def _meets(host: Host, constraints: Sequence[str]) -> bool:
    return all(parse_constraint(text).holds_at({**host.attributes, "hostname": host.name}) for text in constraints)


def _has(attribute: str, words: Sequence[str]) -> str:
    return f"{attribute}=~(.*,)?({'|'.join(map(re.escape, words))})(,.*)?"


def _constraints(options: Options, partition: str, hosts: Sequence[Host]) -> list[str]:
    known = partitions_of(hosts)
    wanted = partition.split(",")
    if unknown := [name for name in wanted if name not in known]:
        raise InvalidInput(f"invalid partition specified: {unknown[0]}; the partitions are {', '.join(known)}")
    named = {one.attributes.get("partition"): one.partitions for one in hosts}
    outside = [text for text, names in named.items() if set(wanted).isdisjoint(names)]
    if MAIN not in wanted or (hosts and None not in named):
        found = [_has("partition", wanted)]
    else:  # no one constraint says "absent, or one of these"
        found = ["!exists(partition)"] if len(named) <= len(outside) + 1 else [f"partition!={one}" for one in outside]
    for feature in filter(None, re.split("[&,]", options.get("constraint", ""))):
        found.append(_has("features", feature.strip("()[]").split("|")))
        if not any(_meets(one, found[-1:]) for one in hosts):
            raise InvalidInput(f"Invalid feature specification: no host has {feature!r} in its attribute `features`")
    kinds = {gpus(options, name)[0] for name in ("gres", "gpus", "gpus-per-node", "gpus-per-task")}
    found += [f"gpu=={kind}" for kind in sorted(kinds) if kind]
    chosen, excluded = (hostlist.expand(options.get(name, "")) for name in ("nodelist", "exclude"))
    if unknown := sorted({*chosen, *excluded} - {one.name for one in hosts}):
        raise InvalidInput(f"Invalid node name specified: {unknown[0]}; see: sinfo -N")
    if node_counts(options)[0] > len(chosen) > 0:
        raise BadOption("--nodelist with fewer hosts than --nodes is not supported; name all, or use --exclude")
    found += [f"hostname=~{'|'.join(map(re.escape, chosen))}"] if chosen else []
    return found + [f"hostname!={name}" for name in excluded]


def _choose_shape(options: Options, hosts: Sequence[Host]) -> Shape:
    """Return the shape with the fewest nodes that the hosts can hold or, if there is none, with the fewest of all."""
    tasks = count(options, "ntasks")
    per_node = count(options, "ntasks-per-node")
    least, most = node_counts(options)
    if not least and "nodelist" in options:
        least = most = len(set(hostlist.expand(options["nodelist"])))
    if tasks and per_node:
        if most and tasks > most * per_node:
            raise BadOption(f"--ntasks={tasks} do not fit on {most} nodes with --ntasks-per-node={per_node}")
        least = max(least, -(-tasks // per_node))
    most = min(most or max(tasks, gpus(options, "gpus")[1], 1), tasks or MAX_GANG_TASKS, MAX_GANG_TASKS)
    least = min(least, tasks or least) or 1
    if least > MAX_GANG_TASKS:
        raise BadOption(f"--nodes={least}: a job has at most {MAX_GANG_TASKS}")
    shapes = [_shape(options, nodes, hosts) for nodes in range(least, max(least, min(most, len(hosts))) + 1)]
    shape = next((one for one in shapes if one.fits(hosts)), shapes[0])
    is_asked = not {"mem", "mem-per-cpu", "mem-per-gpu"}.isdisjoint(options)
    if hosts and is_asked and shape.mem_mib > (largest := max(one.mem_mib for one in hosts)):
        raise InvalidInput(f"Memory specification can not be satisfied: the largest host has {largest} MiB")
    if hosts and shape.gpus > (largest := max(one.gpus for one in hosts)):
        raise InvalidInput(f"Requested node configuration is not available: no host has more than {largest} GPUs")
    return shape


def _shape(options: Options, nodes: int, hosts: Sequence[Host]) -> Shape:
    layout = spread(count(options, "ntasks") or nodes * (count(options, "ntasks-per-node") or 1), [1 << 30] * nodes)
    per_node = max(gpus(options, "gres")[1], gpus(options, "gpus-per-node")[1], -(-gpus(options, "gpus")[1] // nodes))
    per_node = max(per_node, gpus(options, "gpus-per-task")[1] * layout[0])
    cpus = max(layout[0] * (count(options, "cpus-per-task") or 1), per_node * count(options, "cpus-per-gpu"))
    cpus = 1 if "overcommit" in options else cpus
    share = min((one.mem_mib * cpus // one.cpus for one in hosts if one.cpus >= cpus), default=cpus * MEM_PER_CPU_MIB)
    asked = (
        mem_mib(options, "mem") + cpus * mem_mib(options, "mem-per-cpu") + per_node * mem_mib(options, "mem-per-gpu")
    )
    return Shape(layout, cpus, asked or share, per_node)


def _array(text: str | None, nodes: int) -> tuple[list[list[int]], int]:
    if text is None:
        return [], 0
    items, percent, limit = text.partition("%")
    indexes = parse_indexes(tuple(items.strip("[]").split(",")), "Invalid job array specification")
    if len(indexes) > (most := MAX_ARRAY_TASKS if nodes == 1 else MAX_GANG_ARRAY) or indexes[-1] >> 31:
        raise InvalidInput(f"Invalid job array specification: at most {most} tasks, with indexes below 2^31; split it")
    return runs_of(indexes), count({"array": limit}, "array", 0) if percent else 0


def _warning_s(text: str, seconds: int) -> int:
    before_s = count({"signal": text.partition("@")[2] or "60"}, "signal", 0)
    return max(1, before_s) if before_s < seconds else seconds - EARLIEST_WARNING_S


def _variables(options: Options, shape: Shape) -> dict[str, str]:
    """Lightning takes SLURM_NTASKS to mean that `srun` has started it, so nothing is set unasked."""
    found: dict[str, object] = {name: options[option] for option, name in _ASKED.items() if option in options}
    if "ntasks" in options or "ntasks-per-node" in options:
        found |= dict.fromkeys(("NTASKS", "NPROCS"), sum(shape.layout))
    for option, name in (("mem", "MEM_PER_NODE"), ("mem-per-cpu", "MEM_PER_CPU"), ("mem-per-gpu", "MEM_PER_GPU")):
        found |= {name: mem_mib(options, option)} if option in options else {}
    found |= {"GPUS_ON_NODE": shape.gpus} if shape.gpus else {}
    return {f"SLURM_{name}": str(value) for name, value in found.items()}


def parse_dependencies(text: str) -> list[tuple[str, str]]:
    """Return the kind and the job's id of each item of `--dependency`; `singleton` has no id. Raises BadOption."""
    if "," in text and "?" in text:
        raise BadOption("--dependency: join all items by ',' or all by '?'")
    found = []
    for kind, *ids in (item.split(":") for item in re.split("[,?]", text) if item):
        if kind.isdigit():
            ids = [kind, *ids]
            kind = "afterany"
        is_known = kind in ("afterok", "afternotok", "afterany") and ids and all(map(str.isdecimal, ids))
        if not is_known and (kind, ids) != ("singleton", []):
            item = ":".join((kind, *ids))
            raise BadOption(
                f"--dependency={item} is not supported; use afterok, afternotok or afterany with whole jobs"
            )
        found += [(kind, one) for one in ids or [""]]
    return found


def batch_of(request: Request, shared: dict[str, Any], role: str, after: Sequence[str]) -> dict[str, Any]:
    """Return the spec of the batch. Its groups have the keys `shared`, and `after` has ids of frameworks."""
    line = f'exec "${PYTHON}" -E -P -m {NODE_MODULE}'
    nodes = len(request.layout)
    name = FORKABLE + NODE_MODULE if nodes == 1 and len(request.indexes()) >= MIN_FORKED else "sh"
    env = shared.get("env", {}) | {REQUEST: request.encode()}
    shared = shared | {"command": ["/bin/sh", "-c", line, name], "env": env}
    if nodes == 1:
        many = {"array": array_text(request.array), "max_running": request.max_running} if request.array else {}
        groups = [shared | many | {"name": group} for group in request.row()]
    else:
        shared |= {"gang": True, "instances": nodes, "constraints": [*shared["constraints"], "agent:UNIQUE"]}
        names = list(request.row())
        limit = request.max_running
        groups = [
            shared
            | {"name": names[at], "env": env | {ARRAY_INDEX: str(index)}}
            | {"after": [f"{names[at - limit]}:ended"] if 0 < limit <= at else []}
            for at, index in enumerate(request.indexes())
        ]
    spec = {"name": plain_name(request.name, "job")[:64], "role": role, "task": groups, "hold": request.is_held}
    return spec | {"start_at": request.begin_s, "after": [f"{other}:ended" for other in after]}
