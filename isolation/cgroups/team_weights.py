"""The isolator that gives each team's cgroup the CPU weight of its containers' requests together.

A container's weight is at least that of 0.01 `cpus`, and its weight on a disk is 100. Below a cgroup for the team, many
tiny containers get no more than one large one. Kernel document: Documentation/admin-guide/cgroup-v2.rst, "Weights".
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ..pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext
from .cgroup import CgroupError
from .limits import MILLICPUS_PER_WEIGHT, WEIGHT_MAX, Write, weight_of
from .tree import CgroupTree


class TeamWeightsIsolator(BaseIsolator):
    """Runs after the isolator that creates the cgroups. Logs `team_weight_not_set` if a write fails."""

    name = "team-weights"

    def __init__(self, tree: CgroupTree) -> None:
        self._tree = tree
        self._lock = threading.Lock()
        #: The team and the requested millicpus of each container that has not ended, and each team's sum.
        self._requests: dict[ContainerId, tuple[str, int]] = {}
        self._sums: Counter[str] = Counter()
        self._largest_milli = 0

    def start(self, watch: IsolatorContext) -> None:
        self._watch = watch
        self._loop = asyncio.get_running_loop()

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        self.update(launch.container_id, launch)
        return Contribution()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        if team := self._tree.team_of(container_id):
            self._set(container_id, team, weighted_millicpus(launch))

    def started(self, container_id: ContainerId, pid: int) -> None:
        """After a restart, take a running container's request from its weight."""
        if container_id not in self._requests and (team := self._tree.team_of(container_id)):
            try:
                self._set(container_id, team, self._tree.of(container_id).node.cpu.weight * MILLICPUS_PER_WEIGHT)
            except OSError as error:
                self._watch.log("team_weight_not_set", level="warning", team=team, text=str(error))

    def ended(self, container_id: ContainerId) -> Ending:
        self.cleanup(container_id)
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        with self._lock:
            if (request := self._requests.pop(container_id, None)) is not None:
                self._add(request[0], -request[1])

    def _set(self, container_id: ContainerId, team: str, request_milli: int) -> None:
        with self._lock:
            _, before_milli = self._requests.get(container_id, (team, 0))
            self._requests[container_id] = (team, request_milli)
            self._add(team, request_milli - before_milli)

    def _add(self, team: str, change_milli: int) -> None:
        self._sums[team] += change_milli
        if not self._sums[team]:
            del self._sums[team]
        # Above the highest weight, all teams' weights are scaled down, which keeps their ratios.
        largest_milli = max((WEIGHT_MAX * MILLICPUS_PER_WEIGHT, *self._sums.values()))
        changed = {team} if largest_milli == self._largest_milli else {team, *self._sums}
        self._largest_milli = largest_milli
        for one in changed:
            self._write(one)

    def _write(self, team: str) -> None:
        weight = weight_of(self._sums[team] * WEIGHT_MAX * MILLICPUS_PER_WEIGHT // self._largest_milli)
        cgroup = self._tree.of_team(team)
        try:
            cgroup.apply((Write("cpu", "cpu.weight", str(weight)),))
        except CgroupError as error:
            if cgroup.exists():
                text = str(error)
                self._loop.call_soon_threadsafe(
                    lambda: self._watch.log("team_weight_not_set", level="warning", team=team, text=text)
                )


def weighted_millicpus(launch: LaunchContainer) -> int:
    """The request that gives a container its CPU weight. Revocable cpus have none."""
    return (launch.resources - launch.resources.revocable()).millicpus()
