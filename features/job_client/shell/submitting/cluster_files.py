"""The steps of `apply` for an operator's files: a pool, and the teams."""

import json
from collections.abc import Iterator

from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.job_client.shell.submitting.steps import Step
from mesos_actor.features.jobs.specs.differences import difference_lines, differences
from mesos_actor.protocol.messages.hosts import ApplyPool, Pool
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.features.job_client.shell.orphans import find_orphans
lazy from mesos_actor.features.pools.spec import read_pool
lazy from mesos_actor.features.teams.shell.teams import apply_teams
lazy from mesos_actor.features.teams.team_file import read_teams
lazy from mesos_actor.protocol.rows.jobs import Applied


def read_pool_file(source: JobFile) -> Pool:
    """Return the pool in a file. Raises InvalidInput, with the line."""
    with source.located():
        return read_pool(source.written)


class PoolStep(Step):
    """Defines or changes the pool of a file."""

    kind = "pool"

    def __init__(self, cluster: Connection, source: JobFile) -> None:
        self._pool = read_pool_file(source)
        super().__init__(cluster, self._pool.name)

    def _size(self) -> str:
        pool = self._pool
        return f"{pool.min_hosts} to {pool.max_hosts} hosts of {pool.resources.with_units()}"

    def plan(self) -> Iterator[Applied]:
        rows = [row for row in self.cluster.query("pools/list") if row["name"] == self.name and not row["removed"]]
        if not rows:
            yield self.planned([f"{self.name}: would be created, with {self._size()}"])
            return

        changes = differences(json.loads(rows[0].get("file", "{}")), json.loads(self._pool.file))
        summary = "would be changed" if changes else "the file is unchanged"
        yield self.planned([f"{self.name}: {summary}", *difference_lines(changes)])

    def change(self) -> Iterator[Applied]:
        answer = self.cluster.request(ApplyPool(new_id(), self._pool)).data.decode()
        what = f"the pool {self.name}"
        done = f"{what} is unchanged" if answer == "unchanged" else f"{answer or 'applied'} {what}"

        applied: Applied = {
            "kind": "pool",
            "name": self.name,
            "change": "changed",
            "lines": [f"{done}: {self._size()}"],
        }
        if answer == "created":
            applied["change"] = "created"
        elif answer == "unchanged":
            applied["change"] = "unchanged"
        yield applied


class TeamsStep(Step):
    """Replaces the cluster's teams with those of a file. Its change raises MesosActorError if it needs `force`."""

    kind = "teams"

    def __init__(self, cluster: Connection, source: JobFile, *, force: bool) -> None:
        super().__init__(cluster, "")
        with source.located():
            self._teams = read_teams(source.written)
        self._file_name = source.name
        self._force = force

    def plan(self) -> Iterator[Applied]:
        return self._apply(dry_run=True)

    def change(self) -> Iterator[Applied]:
        return self._apply(dry_run=False)

    def _apply(self, *, dry_run: bool) -> Iterator[Applied]:
        return apply_teams(self.cluster, self._teams, self._file_name, find_orphans, dry_run=dry_run, force=self._force)
