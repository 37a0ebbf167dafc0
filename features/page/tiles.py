"""Tiles: the web page's one short row for each host, and the sums of the hosts' use by role.

The mirror clears an agent's `made` when the agent changes, so a refresh recomputes only those tiles.
"""

import hashlib
from collections import deque
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredState
from mesos_actor.features.page.visibility import OTHERS, Visibility
from mesos_actor.protocol.ids import AgentId, id_number
from mesos_actor.protocol.messages.watching import HIDDEN, AgentRow
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.task_state import TERMINAL

# -- tiles -------------------------------------------------------------------------------------------------------------

KINDS = ("cpus", "mem", "gpus")
"""The resources that tiles and charts show."""
MAX_ATTRIBUTE_CHARS = 200
"""Limit on the text of a host's attributes in its tile."""
_INDEX = {name: index for index, name in enumerate(KINDS)}
_MARK = "page"
_LOST = ("unreachable", "gone")

Load = list[int]
"""Thousandths of each of KINDS, and then the number of tasks."""


class Tile(msgspec.Struct):
    """The summary of one host's state and load that the web page shows. `version` is that of the refresh that last
    changed it.
    """

    row: AgentRow
    loads: dict[tuple[str, str], Load]
    """(framework, role) -> what its tasks and executors hold here."""
    version: int
    encoded: dict[str, msgspec.Raw] = {}
    """The tile as those who see everything get it."""


def load_of(resources: Resources) -> Load:
    """Return the KINDS of `resources`, with a task count of 0."""
    load = [0, 0, 0, 0]
    _add_resources(load, resources)
    return load


def _add_resources(load: Load, resources: Resources) -> None:
    for entry in resources.entries:
        if (index := _INDEX.get(entry.name)) is not None:
            load[index] += entry.scalar


def add(sums: dict[str, Load], key: str, load: Load, sign: int = 1) -> None:
    """Add `load` to `sums[key]`, or subtract it. A sum that becomes zero is removed."""
    a, b, c, d = sums.get(key) or (0, 0, 0, 0)
    sums[key] = new = [a + sign * load[0], b + sign * load[1], c + sign * load[2], d + sign * load[3]]
    if not any(new):
        del sums[key]


def amounts(load: Load) -> list[float]:
    """Return the KINDS of a load in whole units (mem in MiB)."""
    return [part // MILLI if part % MILLI == 0 else part / MILLI for part in load[:3]]


def by_role(loads: Iterable[tuple[str, Load]], visibility: Visibility) -> dict[str, Load]:
    """Sum loads by the role under which they may be shown."""
    sums: dict[str, Load] = {}
    for role, load in loads:
        shown = visibility.role(role)
        if shown in sums:
            add(sums, shown, load)
        else:
            sums[shown] = load
    return sums


def host_state(row: AgentRow) -> str:
    """One word: `active`, `unhealthy`, `disconnected`, `unreachable`, `gone`, `cordoned`, `draining` or `drained`."""
    if row.state in _LOST:
        return row.state
    if row.drained:
        return "drained"
    if row.state != "active":
        return "disconnected"
    if any(condition.blocks_launches for condition in row.conditions):
        return "unhealthy"
    if row.cordon is not None:
        return "cordoned" if row.cordon.drain is None else "draining"
    return "active" if row.ready else "draining"  # its machine is down for maintenance


class Tiles:
    """The web page's table of host summaries, with one tile for each agent that is not gone."""

    def __init__(self) -> None:
        self.tiles: dict[AgentId, Tile] = {}
        self.roles: dict[str, Load] = {}
        """What is held on the connected hosts, which are those that `status` counts."""
        self.away: dict[str, Load] = {}
        """The same for the hosts that do not answer. Their tasks still count for their jobs."""
        self._epoch = 0
        """Changes when a tile is removed, so that browsers get all tiles again."""
        self._version = 0

    def refresh(self, state: MirroredState, now_us: int) -> None:
        """Recompute the tiles of the agents that have changed."""
        version = self._version + 1
        changed = [agent for agent in state.agents.values() if _MARK not in agent.made]
        for agent in changed:
            agent.made[_MARK] = True
            self._update(agent, version, now_us)
        if "page" not in state.census:  # the mirror clears it when an agent is added, changed or dropped
            state.census["page"] = True
            for agent_id in [tile for tile in self.tiles if tile not in state.agents]:
                self._count(self.tiles.pop(agent_id), -1)
                self._epoch = now_us
        self._epoch = self._epoch or now_us

    def _update(self, agent: MirroredAgent, version: int, now_us: int) -> None:
        row = agent.row
        loads = _loads(agent)
        before = self.tiles.get(row.agent_id)
        if before is not None:
            if before.loads == loads and before.row == row:
                return
            self._count(before, -1)
        if row.state != "gone":
            self.tiles[row.agent_id] = tile = Tile(row, loads, version)
            self._count(tile, 1)
            self._version = version
        elif before is not None:
            del self.tiles[row.agent_id]
            self._epoch = now_us

    def _count(self, tile: Tile, sign: int) -> None:
        sums = self.roles if tile.row.state == "active" else self.away
        for (_, role), load in tile.loads.items():
            add(sums, role, load, sign)

    def cursor(self, visibility: Visibility) -> str:
        """Names the present tiles as `visibility` shows them."""
        who = visibility.key and hashlib.blake2b(visibility.key.encode(), digest_size=6).hexdigest()
        return f"{self._epoch}{who}.{self._version}"

    def since(self, cursor: str, visibility: Visibility) -> tuple[bytes, int]:
        """Encode and count the tiles that changed since `cursor`; all, with `whole` set, if the cursor does not fit.

        A tile is `[number, host name, state, attributes, capacity, tasks, [[role, *KINDS], …]]`.
        """
        now = self.cursor(visibility)
        epoch, _, version = cursor.partition(".")
        whole = epoch != now.partition(".")[0] or not (version.isascii() and version.isdigit())
        after = 0 if whole else int(version)
        rows = [_encoded(tile, visibility) for tile in self.tiles.values() if tile.version > after]
        return msgspec.json.encode({"cursor": now, "whole": whole, "rows": rows}), len(rows)


def _loads(agent: MirroredAgent) -> dict[tuple[str, str], Load]:
    loads: dict[tuple[str, str], Load] = {}
    for task in agent.tasks.values():
        if task.state not in TERMINAL:
            load = loads.setdefault((task.framework_id, task.role), [0, 0, 0, 0])
            _add_resources(load, task.resources)
            load[3] += 1
    for executor in agent.executors.values():
        _add_resources(loads.setdefault((executor.framework_id, executor.role), [0, 0, 0, 0]), executor.resources)
    if agent.usage is not None:
        used = load_of(agent.usage.used)[:3]
        others = [max(0, amount - sum(load[at] for load in loads.values())) for at, amount in enumerate(used)]
        others.append(max(0, agent.usage.task_count - len(agent.tasks)))
        if any(others):
            loads[HIDDEN, OTHERS] = others
    return loads


def _encoded(tile: Tile, visibility: Visibility) -> Any:
    if visibility.key in tile.encoded:
        return tile.encoded[visibility.key]
    info = tile.row.info
    roles = by_role(((role, load) for (_, role), load in tile.loads.items()), visibility)
    row = (
        id_number(tile.row.agent_id),
        info.hostname,
        host_state(tile.row),
        " ".join(map(str, info.attributes))[:MAX_ATTRIBUTE_CHARS],
        amounts(load_of(info.resources)),
        sum(load[3] for load in roles.values()),
        [(role, *amounts(load)) for role, load in sorted(roles.items())],
    )
    if visibility.sees_all:
        tile.encoded[visibility.key] = msgspec.Raw(msgspec.json.encode(row))
    return row


# -- use by role: every 10 s for an hour, and every 5 minutes for a day ------------------------------------------------

SAMPLE_US = 10 * SECOND_US
"""The interval of the samples in the chart of the last hour."""
COARSE_US = 300 * SECOND_US
"""The interval of the samples in the chart of the last day."""
HOUR_SAMPLES = 360
"""The number of samples in the chart of the last hour."""
DAY_SAMPLES = 288
"""The number of samples in the chart of the last day."""
MAX_ROLES = 100
"""The most roles in one sample; the smaller ones are summed under OTHERS."""


class Sample(NamedTuple):
    """The cluster's use of resources by role at one time, and its capacity then."""

    time_us: int
    roles: dict[str, Load]
    capacity: Load


class Usage:
    """The time series of the cluster's use of resources, for the web page's charts. The time before the first sample is
    reconstructed from the tasks that the leader remembers.
    """

    def __init__(self) -> None:
        self.hour: deque[Sample] = deque(maxlen=HOUR_SAMPLES)
        self.day: deque[Sample] = deque(maxlen=DAY_SAMPLES)
        self.measured_since_us = 0

    def sample(self, now_us: int, state: MirroredState, tiles: Tiles) -> None:
        """Record the present use."""
        if not self.measured_since_us:
            self.measured_since_us = now_us
            self.hour.extend(_reconstructed(state, now_us))
            self.day.extend(list(self.hour)[:: COARSE_US // SAMPLE_US])
        capacity = _capacity(tile.row for tile in tiles.tiles.values() if tile.row.state == "active")
        self.hour.append(Sample(now_us, _largest(tiles.roles), capacity))
        if not self.day or now_us - self.day[-1].time_us >= COARSE_US:
            self.day.append(self.hour[-1])

    def series(self, visibility: Visibility, kind: int, of_day: bool) -> dict[str, Any]:
        """Return `times` in seconds, and the `capacity` and each role's use of the resource `KINDS[kind]` then."""
        samples = self.day if of_day else self.hour
        roles: dict[str, list[float]] = {}
        for index, sample in enumerate(samples):
            for role, load in by_role(sample.roles.items(), visibility).items():
                if load[kind]:
                    shown = role if role in roles or len(roles) < MAX_ROLES else OTHERS
                    if shown not in roles:
                        roles[shown] = [0] * len(samples)
                    roles[shown][index] += load[kind] / MILLI
        times = [sample.time_us // SECOND_US for sample in samples]
        capacity = [sample.capacity[kind] / MILLI for sample in samples]
        return {"times": times, "roles": roles, "capacity": capacity, "measured_since_us": self.measured_since_us}


def _capacity(hosts: Iterable[AgentRow]) -> Load:
    capacity = [0, 0, 0, 0]
    for row in hosts:
        _add_resources(capacity, row.info.resources)
    return capacity


def _largest(roles: dict[str, Load]) -> dict[str, Load]:
    if len(roles) <= MAX_ROLES:
        return dict(roles)
    kept: dict[str, Load] = {}
    for rank, (role, load) in enumerate(sorted(roles.items(), key=lambda pair: pair[1], reverse=True)):
        add(kept, role if rank < MAX_ROLES else OTHERS, load)
    return kept


def _reconstructed(state: MirroredState, now_us: int) -> list[Sample]:
    """Samples of the last hour from the launch and end times of the known tasks. Forgotten tasks are missing.
    The leader does not know when a host first came, so each host counts until it was lost."""
    start_us = now_us - HOUR_SAMPLES * SAMPLE_US
    steps: list[dict[str, Load]] = [{} for _ in range(HOUR_SAMPLES + 1)]

    def step_at(time_us: int) -> dict[str, Load]:
        return steps[min(HOUR_SAMPLES, max(0, -((start_us - time_us) // SAMPLE_US)))]

    for task in state.tasks.values():
        load = load_of(task.resources)
        add(step_at(task.launched_us), task.role, load)
        if task.place:
            add(step_at(task.updated_us), task.role, load, -1)

    hosts = [agent.row for agent in state.agents.values()]
    kept = _capacity(row for row in hosts if row.state not in _LOST)
    lost = [(row.since_us, _capacity([row])) for row in hosts if row.state in _LOST and row.since_us > start_us]
    samples: list[Sample] = []
    roles: dict[str, Load] = {}
    for index, step in enumerate(steps[:-1]):
        for role, load in step.items():
            add(roles, role, load)
        if roles or samples:
            time_us = start_us + index * SAMPLE_US
            capacity = [
                sum(parts) for parts in zip(kept, *(load for end_us, load in lost if end_us > time_us), strict=True)
            ]
            samples.append(Sample(time_us, _largest(roles), capacity))
    return samples
