"""Commands for users' actors: actors list|stop."""

from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, Row, note, print_rows
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.features.user_actors.frames import Stop
lazy from mesos_actor.protocol.rows.jobs import JobRow

Namespace = Annotated[str, Option(help="Only this namespace: its name, or the id of its job.")]
ACTORS = (
    Column("ACTOR", "name"),
    Column("NAMESPACE", "namespace", optional=2),
    Column("CLASS", "class_name", optional=3),
    Column("STATE", "state"),
    Column("HOST", "hostname"),
    Column("RESTARTS", "restarts", right=True),
    Column("TASK", "task_id", optional=1),
    Column("REASON", lambda row: row["reason"].rpartition("\n")[2], prose=True),
)
"""The columns of `actors list`."""


@listing
def list_actors(namespace: Namespace = "", cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List running and recently ended actors. REASON says why an actor waits, or why it last ended."""

    rows = _actors(cluster, namespace)
    print_rows(rows, ACTORS, as_json, "no actors to show; spawn one from Python with mesos_actor.Cluster")


def stop(
    name: Annotated[str, Argument(help="The actor's name.")],
    namespace: Namespace = "",
    keep_state: Annotated[
        bool, Option("--keep-state", help="Keep the actor's state for the next actor of this name.")
    ] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """End an actor for good, and delete its persisted state. To restart it instead, `kill` its task."""
    found = [row["framework_id"] for row in _actors(cluster, namespace) if row["name"] == name]
    if not found:
        raise NotFound(f"there is no actor {name!r}; see: mesos-actor actors list")
    if len(found) > 1:
        raise InvalidInput(f"several namespaces have an actor {name!r}; give --namespace one of {', '.join(found)}")
    jobs.instruct(cluster, found[0], Stop(new_id(), (name,), keep_state=keep_state))
    print(f"{name}: stops")


def _actors(cluster: Connection, namespace: str) -> list[Row]:
    def name_of(job: JobRow) -> str:
        return job["name"].removeprefix("actors-")

    live = (job for job in jobs.named(cluster, "") if submitted_kind(job) == "actors")
    found = [job for job in live if namespace in ("", name_of(job), job["framework_id"])]
    rows: list[Row] = []
    for job, shown in zip(found, jobs.describe(cluster, found), strict=True):
        known = {"namespace": name_of(job), "framework_id": job["framework_id"]}
        rows += [known | actor for actor in shown.get("actors", ())]
        if shown.get("away"):
            note(shown["away"])
    return rows


actors = Subcommands("List and stop the actors that Python programs have spawned.", list_actors, stop)
