"""Reproduces figures 9 to 12 of the DRF paper in simulation, and draws docs/drf.svg.

    python -m benchmarks.simulated.drf_paper

The paper (Ghodsi et al., NSDI 2011, section 7.2) ran 48 nodes of 8 cpus and 7 GB, of which 6 GB were given out. Four
users ran large jobs (2 cpus and 2 GB a task) and four ran small ones (1 cpu, 0.5 GB), each job of 80 tasks, one after
another for ten minutes. It compared DRF with fair sharing of 3 to 6 slots a node, and of cpus alone.

Here the real allocator makes every offer, in virtual time. A policy is what the agents declare and the tasks ask for.
The nodes are a model: tasks share the cpus, and slow down when their memory exceeds the 6 GB. The paper gives neither
the tasks' durations nor the cost of swapping. The two durations are fitted to its DRF results, and SWAP_COST to its
result for 6 slots; the other bars are predictions.
"""

import random
from html import escape
from pathlib import Path
from statistics import mean

from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources

NODES, NODE_CPUS, NODE_GB, USERS, JOB_TASKS = 48, 8, 6, 4, 80
DURATION_S, STEP_S = 600, 0.25
NEEDS = {"large": (2, 2.0), "small": (1, 0.5)}
"""Kind of job -> (cpus, GB) of a task."""
TASK_S = {"large": 15.5, "small": 15.5}
"""The mean duration of a task on a node that is not overloaded; each is within a fifth of it."""
SWAP_COST = 5.0
"""On a node that needs a tenth more memory than it has, a task of 1 GB takes 1 + SWAP_COST / 10 times as long."""
POLICIES = ("DRF", "3 slots", "4 slots", "5 slots", "6 slots", "CPU-fair")
FIGURES = (
    ("Figure 9: large jobs completed", (35, 33, 30, 17, 8, 13)),
    ("Figure 10: small jobs completed", (91, 37, 61, 66, 35, 94)),
    ("Figure 11: mean response time of large jobs, s", (65, 69, 72, 123, 196, 173)),
    ("Figure 12: mean response time of small jobs, s", (25, 61, 39, 35, 56, 25)),
)
"""The paper's values, in the order of POLICIES."""
PLOT = Path(__file__).resolve().parents[2] / "docs" / "drf.svg"
ROLE = Role("*")


class User:
    """A framework that runs one job after another."""

    def __init__(self, kind: str, number: int, policy: str) -> None:
        self.kind, self.name = kind, FrameworkId(f"{kind}{number}")
        cpus, gb = NEEDS[kind]
        self.shape = Resources.of(cpus=1 if "slots" in policy else cpus, mem=gb * 1_024 if policy == "DRF" else 0)
        self.unfinished = 0
        self.began_s = 0.0
        self.responses_s: list[float] = []


def simulate(policy: str, seed: int = 1) -> tuple[float, float, float, float]:
    """The values of the four figures."""
    rng, core = random.Random(seed), SchedulerCore()
    slots = int(policy[0]) if "slots" in policy else NODE_CPUS
    total = Resources.of(cpus=slots, mem=NODE_GB * 1_024 if policy == "DRF" else 0)
    nodes: dict[AgentId, list[tuple[User, float]]] = {AgentId(f"node{number}"): [] for number in range(NODES)}
    for node in nodes:
        core.add_agent(node, total, Attributes(), {})
    users = {one.name: one for kind in NEEDS for number in range(USERS) for one in [User(kind, number, policy)]}
    for name in users:
        core.add_framework(name, (ROLE,), ())
    for step in range(round(DURATION_S / STEP_S)):
        for user in users.values():
            if not user.unfinished:
                user.responses_s += [step * STEP_S - user.began_s] if step else []
                user.unfinished = JOB_TASKS
                user.began_s = step * STEP_S
                core.set_demand(user.name, [Demand(ROLE, user.shape, JOB_TASKS)])
        while offers := core.allocate(0, rng):
            for offer in offers:  # one task for each offer, as the paper's scheduler launches
                user = users[offer.framework_id]
                nodes[offer.agent_id].append((user, TASK_S[user.kind] * rng.uniform(0.8, 1.2)))
                core.accepted(user.name, offer.agent_id, ROLE, user.shape)
                core.recover(user.name, offer.agent_id, ROLE, offer.resources - user.shape)
        for node, tasks in nodes.items():
            speed = speeds(tasks)
            tasks[:] = [(user, left_s - STEP_S * speed[user.kind]) for user, left_s in tasks]
            for user in [user for user, left_s in tasks if left_s <= 0]:
                user.unfinished -= 1
                core.recover(user.name, node, ROLE, user.shape)
            tasks[:] = [task for task in tasks if task[1] > 0]
    large, small = ([s for user in users.values() if user.kind == kind for s in user.responses_s] for kind in NEEDS)
    return len(large), len(small), mean(large), mean(small)


def speeds(tasks: list[tuple[User, float]]) -> dict[str, float]:
    """How fast each kind of task runs on a node with these tasks; 1 if it is not overloaded."""
    cpus, gb = (sum(NEEDS[user.kind][at] for user, _ in tasks) for at in (0, 1))
    swapped = max(0, gb / NODE_GB - 1)
    return {kind: 1 / (max(1, cpus / NODE_CPUS) * (1 + SWAP_COST * swapped * own)) for kind, (_, own) in NEEDS.items()}


def plot(results: list[tuple[float, ...]]) -> str:
    """Four bar charts, as SVG."""
    series = (("the paper, measured on EC2", "#b6c2cc"), ("this allocator, simulated", "#2f6fab"))
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 880 480" font-family="Helvetica, Arial, sans-serif" '
    ]
    parts.append('font-size="12" fill="#22303c"><rect width="880" height="480" fill="#ffffff"/>')
    for at, (label, colour) in enumerate(series):
        parts.append(f'<rect x="{20 + 220 * at}" y="12" width="14" height="14" fill="{colour}"/>')
        parts.append(f'<text x="{40 + 220 * at}" y="24">{label}</text>')
    for number, (title, paper) in enumerate(FIGURES):
        left, bottom = 20 + 430 * (number % 2), 230 + 220 * (number // 2)
        pairs = list(zip(paper, (result[number] for result in results), strict=True))
        scale = 140 / max(map(max, pairs))
        parts.append(f'<text x="{left}" y="{bottom - 170}" font-weight="bold">{escape(title)}</text>')
        for at, pair in enumerate(pairs):
            x = left + 68 * at
            parts.append(f'<text x="{x + 27}" y="{bottom + 16}" text-anchor="middle">{POLICIES[at]}</text>')
            for shift, value, (_, colour) in zip((0, 27), pair, series, strict=True):
                y = round(bottom - value * scale)
                parts.append(f'<rect x="{x + shift}" y="{y}" width="26" height="{bottom - y}" fill="{colour}"/>')
                parts.append(f'<text x="{x + shift + 13}" y="{y - 4}" text-anchor="middle">{value:.0f}</text>')
    return "\n".join([*parts, "</svg>", ""])


def main() -> None:
    print("policy     large jobs   small jobs   large, s     small, s     (the paper's values in parentheses)")
    results: list[tuple[float, ...]] = []
    for at, policy in enumerate(POLICIES):
        results.append(simulate(policy))
        cells = (f"{value:.0f} ({paper[at]})" for value, (_, paper) in zip(results[-1], FIGURES, strict=True))
        print(f"{policy:10}", *(f"{cell:12}" for cell in cells), flush=True)
    PLOT.write_text(plot(results))
    print(f"drew {PLOT}")


if __name__ == "__main__":
    main()
