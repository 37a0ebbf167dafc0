"""The funnel of a task that waits: how many hosts are left after each of its requirements, and which comes closest."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from ...actors.constraints import site_of
from ...protocol.errors import InvalidInput
from ...protocol.ids import OfferId, Role, id_number
from ...protocol.messages.progress import Pending
from ...protocol.messages.values import Offer
from ...protocol.resources.bundle import MILLI, Resources, total
from ..gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from ..jobs.scoring import Placement
from .scene import Row, Scene
from .tiles import KINDS

COMMON = ("cpus", "mem", "disk")
OTHER_TEAMS = "other teams"
MAX_HOLDERS = 3
ROWS_PER_HOST = 5
"""The cost of testing one host against one requirement, in scanned rows."""
MAX_SCANNED = 300_000
"""No constraint is tested once a view has scanned this many rows. A job can have hundreds."""


def funnel(scene: Scene, framework: MirroredFramework, role: str, pending: Pending) -> Row:
    """Return `steps` as `[words, hosts left]`, the `answer` in a sentence, the `resource` that is short if any, and in
    `among` the numbers of the hosts that could run the task if they were empty."""
    hosts = [agent for agent in scene.sight.state.agents.values() if agent.row.state != "gone"]
    steps: list[tuple[str, int]] = [("hosts in all", len(hosts))]
    answer = "" if hosts else "The cluster has no hosts."
    wanted = pending.resources.scalars()

    def narrow(words: str, passes: Callable[[MirroredAgent], bool], always: bool = True) -> bool:
        """Apply a requirement. Returns whether it has removed the last hosts."""
        nonlocal hosts
        scene.scanned += ROWS_PER_HOST * len(hosts)
        before, hosts = hosts, [agent for agent in hosts if passes(agent)]
        if before and (always or len(hosts) < len(before)):
            steps.append((words, len(hosts)))
        return bool(before) and not hosts

    if narrow("take new tasks", lambda agent: agent.row.state == "active" and agent.row.ready):
        answer = "No host takes new tasks: all are away, cordoned or unhealthy."
    for text, placement in _placements(scene, framework, pending):
        if scene.scanned > MAX_SCANNED:
            steps.append(("are not tested against the other constraints", len(hosts)))
            break
        if narrow(f"meet {text}", partial(_meets, placement)):
            answer = f"No host meets the constraint {text}. Change it, or add such a host."
    for name, amount in wanted.items():
        largest = max((_capacity(agent, role).get(name, 0) for agent in hosts), default=0)
        if narrow(f"have {_words(name, amount)}", partial(_has, _capacity, role, name, amount), always=False):
            answer = f"No such host has {_words(name, amount)}, even when empty. The most is {_words(name, largest)}."
    among, scarce = [id_number(agent.row.agent_id) for agent in hosts], ""
    # GPUs and custom resources come first: a host that lacks them often lacks CPUs too, but more CPUs would not help.
    for name, amount in sorted(wanted.items(), key=lambda item: item[0] in COMMON):
        closest = max(hosts, key=lambda agent: _free(agent, role).get(name, 0), default=None)
        if narrow(f"have {_words(name, amount)} free", partial(_has, _free, role, name, amount)) and closest:
            answer, scarce = _closest(scene, closest, name, amount, _free(closest, role).get(name, 0)), name
    if hosts and (limit := _exceeded_limit(scene, role, wanted)):
        steps.append(("are within the quota", 0))
        answer = limit
    answer = answer or "Hosts have room. They may be on offer to others, kept for a quota, withheld, or lack a port."
    found = {"steps": steps, "answer": answer, "among": among, "resource": scarce}
    return {"name": pending.name, "count": pending.count, **found}


def _words(name: str, milli: int) -> str:
    amount = milli / MILLI
    if name not in ("mem", "disk"):
        return f"{amount:g} {name}"
    return f"{amount / 1024:.3g} GiB {name}" if amount >= 1024 else f"{amount:g} MiB {name}"


def _offer(agent: MirroredAgent) -> Offer:
    """An empty offer of the agent, which is what constraints are tested against."""
    row, info = agent.row, agent.row.info
    return Offer(
        OfferId(""), row.agent_id, info.hostname, Role("*"), Resources(), info.attributes, isolation=info.isolation
    )


def _meets(placement: Placement, agent: MirroredAgent) -> bool:
    return placement.refusal(_offer(agent)) is None


def _placements(scene: Scene, framework: MirroredFramework, pending: Pending) -> Iterator[tuple[str, Placement]]:
    """Yield each constraint with a placement that counts the tasks to which it relates."""
    agents = scene.sight.state.agents
    is_batch = framework.row.info.labels.get("mesos-actor/kind") == "batch"
    for text in pending.constraints:
        try:
            placement = Placement([text])
        except InvalidInput:
            continue  # written by a later release; the last answer refers to `why`
        for task in framework.tasks.values() if placement.relations else ():
            scene.scanned += ROWS_PER_HOST
            if task.agent_id in agents and (not is_batch or task.task_id.startswith(f"{pending.name}.")):
                placement.add(task.task_id, site_of(_offer(agents[task.agent_id])))
        yield text, placement


def _has(
    amounts: Callable[[MirroredAgent, str], dict[str, int]], role: str, name: str, least: int, agent: MirroredAgent
) -> bool:
    return amounts(agent, role).get(name, 0) >= least


def _capacity(agent: MirroredAgent, role: str) -> dict[str, int]:
    known = agent.described.get("page-capacity")
    if known is None or known[0] != role:
        known = agent.described["page-capacity"] = (role, agent.row.total.for_role(role).scalars())
    return dict(known[1])


def _free(agent: MirroredAgent, role: str) -> dict[str, int]:
    known = agent.made.get("page-free")
    if known is None or known[0] != role:
        used = (agent.usage.used if agent.usage else total(agent.allocated().values())).for_role(role).scalars()
        free = {name: amount - used.get(name, 0) for name, amount in _capacity(agent, role).items()}
        known = agent.made["page-free"] = (role, free)
    return dict(known[1])


def _closest(scene: Scene, agent: MirroredAgent, name: str, wanted: int, free: int) -> str:
    sight, held = scene.sight, dict[str, int]()
    for task in agent.tasks.values():
        holder = sight.name_of(task.framework_id) if sight.sees(task.framework_id) else OTHER_TEAMS
        held[holder] = held.get(holder, 0) + task.resources.scalar(name)
    if agent.usage is not None:
        held[OTHER_TEAMS] = max(0, agent.usage.used.scalar(name) - total(agent.allocated().values()).scalar(name))
    largest = sorted(filter(held.get, held), key=lambda holder: -held[holder])[:MAX_HOLDERS]
    holders = ", ".join(f"{holder} ({_words(name, held[holder])})" for holder in largest)
    host = agent.row.info.hostname
    text = f"No suitable host has {_words(name, wanted)} free. {host} comes closest, with {_words(name, free)}."
    return f"{text} It is used by {holders}." if holders else text


def _exceeded_limit(scene: Scene, role: str, wanted: dict[str, int]) -> str:
    for name, quota in scene.sight.state.quotas.items():
        if not _is_within(role, name):
            continue
        loads = [load for other, load in scene.tiles.roles.items() if _is_within(other, name)]
        for kind, limit in quota.limits.items():
            used = sum(load[KINDS.index(kind)] for load in loads) if kind in KINDS else 0
            if kind in wanted and used + wanted[kind] > limit:
                return f"The role {name} is limited to {_words(kind, limit)}, and uses {_words(kind, used)}."
    return ""


def _is_within(role: str, parent: str) -> bool:
    """Whether `role` is `parent` or below it."""
    return role == parent or role.startswith(f"{parent}/")
