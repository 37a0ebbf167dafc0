"""A simulated command-line session (visit) that reads all of the cluster's lists. The invariants of access check who is
shown what.
"""

from mesos_actor.protocol.environment import TASK_ID
from mesos_actor.protocol.messages.watching import Changes, MeasureTerm, TermMeasured, Watch
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.visits.terminal import OPERATOR, Terminal, expect

OF_THE_LEADER = (
    *("status", "problems", "queue", "timeline", "shares", "demand", "offers", "roles", "quotas", "time-limits"),
    *("resources", "volumes", "maintenance", "agents/kinds", "access", "secrets", "keys", "audit", "events"),
)
"""The queries that a visit sends to the leader."""
OF_A_HOST = ("usage", "load", "completed")
"""The queries that a visit sends to an agent."""


def succeeded_tasks(sim: Stage, job_id: str) -> set[str]:
    """Return the ids of the job's tasks whose processes have really exited with 0."""
    containers = (container for agent in sim.agents for container in agent.survivors.history or ())
    ended = (container for container in containers if container.ends_us <= sim.world.now_us)
    succeeded = (container.launch for container in ended if container.exited.exit_status == 0)
    return {launch.env.get(TASK_ID, "") for launch in succeeded if launch.framework_id == job_id}


async def look_around(terminal: Terminal) -> None:
    """Read every list, and ask `why` about every job and host."""
    for what in OF_THE_LEADER:
        await terminal.query(what)
    if terminal.user == OPERATOR:
        await terminal.query("teams")
        await terminal.get(TermMeasured, MeasureTerm(terminal.new_id()))
    else:
        await terminal.get(Changes, Watch(terminal.new_id(), as_client=True))  # as `mesos-actor page` does

    for job in await terminal.query("frameworks"):
        await terminal.query("why", {"framework_id": job["framework_id"]})
    for task in await terminal.query("tasks", {"state": "RUNNING"}):
        expect(task["state"] == "RUNNING", f"the list of running tasks has {task['task_id']}, which is {task['state']}")

    hosts = await terminal.query("agents")
    for host in hosts:
        await terminal.query("why", {"agent_id": host["agent_id"]})
    for address in (host["address"] for host in hosts if host.get("address")):
        for what in OF_A_HOST:
            await terminal.query(what, to=address)
