"""Hosts and plans for the tests of Slurm's jobs."""

from collections.abc import Sequence

from mesos_actor.features.slurm.allocation import Allocation, Node
from mesos_actor.features.slurm.hosts import Host
from mesos_actor.features.slurm.known_options.jobs import SBATCH
from mesos_actor.features.slurm.options import parse
from mesos_actor.features.slurm.planning import JobPlan, Origin, plan
from mesos_actor.features.slurm.request import NO_INDEX
from mesos_actor.protocol.ids import FrameworkId


def host(name: str, cpus: int = 4, mem_mib: int = 1_024, gpus: int = 0, **attributes: str) -> Host:
    return Host(name, "idle", cpus, mem_mib, gpus, 0, 0, attributes)


def planned(line: str, hosts: Sequence[Host] = (host("n1"), host("n2"))) -> JobPlan:
    options = parse(SBATCH, line.split(), True)[0]
    return plan(options, Origin("ann", "login", "/home/ann", 1, "job.sh"), hosts, 10 * ("signal" in options))


def allocation(line: str, index: int = NO_INDEX) -> Allocation:
    """The job 42 on its first node."""
    request = planned(line, [host(f"n{number}", gpus=4) for number in (1, 2, 3)]).request
    nodes = [Node(f"n{number}", request.cpus) for number, _ in enumerate(request.layout, 1)]
    return Allocation(request, FrameworkId("c-0042-x"), index, nodes, 0, 0)
