"""The runs that the rig offers. Each is a layout of hosts, some work, some faults, and a schedule for the faults."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from mesos_actor.runtime.local_processes import QUICK
from tests.rig.checks import Claim
from tests.rig.faults import disks, links, operators, processes, victims
from tests.rig.lab.day import Day
from tests.rig.lab.incidents import INCIDENTS
from tests.rig.lab.layout import LAYOUT
from tests.rig.premises import Layout, Premises, Team
from tests.rig.schedules import Fault, Schedule, in_rounds, overlapping, spread_out
from tests.rig.work.frameworks import Frameworks
from tests.rig.work.job_files import JobFiles
from tests.rig.work.laptop import Laptop
from tests.rig.work.registers import Registers
from tests.rig.work.results import Results


class Work(Protocol):
    """Work begins when it is constructed, and goes on until the premises' evening."""

    def finish(self) -> Iterable[Claim]:
        """Wait for what is still open, and check what the judge of the promises cannot see."""
        ...


class Scenario(NamedTuple):
    layout: Layout
    work: Sequence[Callable[[Premises], Work]]
    faults: Sequence[Fault]
    schedule: Schedule
    minutes: float


DOWN_S = (0.2, 3)
STALLED_S = (0.5, 4)
FROZEN_S = (0.5, 7)
"""A frozen leader is replaced after five seconds."""
SLOW_S = (6, 20)
STORM = (
    Fault("kill-master", processes.kill, victims.master, DOWN_S, weight=35),
    Fault("kill-agent", processes.kill, victims.agent, DOWN_S, weight=20),
    Fault("kill-framework", processes.kill, victims.client, DOWN_S, weight=15),
    Fault("kill-all-masters", processes.kill, victims.all_masters, DOWN_S, weight=2),
    Fault("pause-master", processes.pause, victims.master, FROZEN_S, weight=15),
    Fault("pause-agent", processes.pause, victims.agent, STALLED_S, weight=8),
    Fault("pause-framework", processes.pause, victims.client, STALLED_S, weight=5),
    Fault("slow-master", processes.slow_down, victims.master, SLOW_S, weight=3),
    Fault("slow-agent", processes.slow_down, victims.agent, SLOW_S, weight=3),
    Fault("slow-master-disk", disks.slow_disk, victims.master, SLOW_S, weight=4),
    Fault("slow-agent-disk", disks.slow_disk, victims.agent, SLOW_S, weight=4),
    Fault("cut-master", links.cut_off, victims.master, STALLED_S, weight=20),
    Fault("cut-agent", links.cut_off, victims.agent, STALLED_S, weight=12),
    Fault("cut-framework", links.cut_off, victims.client, STALLED_S, weight=6),
    Fault("fill-master", disks.fill_disk, victims.master, STALLED_S, weight=6),
    Fault("fill-agent", disks.fill_disk, victims.agent, STALLED_S, weight=6),
    Fault("rot-master", disks.flip_bit, victims.master, DOWN_S, weight=12),
    Fault("rot-agent", disks.flip_bit, victims.agent, DOWN_S, weight=12),
    Fault("clone-agent", disks.clone, victims.uncloned_agent, DOWN_S, weight=6),
    Fault("flood", links.flood, lasts_s=(6, 12), weight=6, lock="flooder"),
    Fault("cordon", operators.cordon, victims.agent, STALLED_S, weight=5, lock="operator"),
    Fault("maintenance", operators.schedule_maintenance, victims.agent, STALLED_S, weight=5, lock="operator"),
    Fault("drain", operators.drain, victims.agent, STALLED_S, weight=10, lock="operator"),
)
STORM_LAYOUT = Layout(invites_agents=False, has_small_disks=True, variables=QUICK)
STORM_WORK = (Frameworks, Registers, JobFiles)

BAD_NETWORK = (
    Fault("cut-leader", links.cut_off, victims.leader, (8, 30)),
    Fault("cut-leader-from-agents", links.cut_from_agents, victims.leader, (8, 40)),
    Fault("leave-only-a-follower", links.leave_only_a_follower, victims.client, (8, 30)),
    # Too briefly to be given up: the agent's work could then run twice, as documented.
    Fault("cut-agent", links.cut_off, victims.agent, (8, 12)),
    Fault("move-agent", links.change_address, victims.agent, (10, 10)),
    Fault("move-laptop", links.change_address, victims.client),
    Fault("close-lid", links.close_lid, victims.client, (15, 75)),
    Fault("power-off-master", processes.cut_power, victims.master, (5, 20)),
    # Thrice, so that no master is left of those that the laptop and the agents were told of.
    Fault("replace-master", operators.replace_master, victims.oldest_master, weight=3),
)

POWER_CUTS = (Fault("power-off-agent", operators.cut_power_and_uncordon, victims.agent, (0, 1), weight=30),)
POWER_LAYOUT = Layout(masters=1, agents=2, teams=(Team("ads", "nobody", ("ada",)),), loop_disk_bytes=4 << 30)

SCENARIOS = {
    "short": Scenario(STORM_LAYOUT, STORM_WORK, STORM, overlapping, minutes=0),
    # With such pings, an agent that is paused or cut off is marked unreachable, and then comes back.
    "storm": Scenario(STORM_LAYOUT._replace(ping_interval_ms=500), STORM_WORK, STORM, overlapping, minutes=10),
    "network": Scenario(
        Layout(behind_nat=("a3",), ip_families="46"), (Laptop, JobFiles), BAD_NETWORK, in_rounds, minutes=20
    ),
    "power": Scenario(POWER_LAYOUT, (Results,), POWER_CUTS, partial(in_rounds, pause_s=(1, 7)), minutes=0),
    "day": Scenario(LAYOUT, (Day,), INCIDENTS, spread_out, minutes=30),
}
