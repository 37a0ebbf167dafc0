"""Commands that take hosts out of service: cordon, drain, uncordon, gone, maintenance."""

from collections.abc import Sequence
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.events import holder_text, local_time, poll
from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, fail, note, print_rows, printable
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.answers import accepted_trouble, cordon_answer, uncordon_answer
from mesos_actor.features.job_client.shell.finding.names import agents_named
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.hosts import (
    ALL_VOLUMES,
    RESULTS,
    ChangeMaintenance,
    CordonAgent,
    Drain,
    MachineId,
    Maintenance,
    MaintenanceWindow,
    UncordonAgent,
)
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.hosts import check_maintenance, is_ip, removal_error
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.moments import unix_time_s
lazy from mesos_actor.protocol.rows.explanations import Explanation
lazy from mesos_actor.protocol.rows.hosts import HostRow

Host = Annotated[str, Argument(metavar="HOST", help="A host name, for all its agents, or an agent's id.")]
Machines = Annotated[list[str], Argument(metavar="HOST...", help="Host names or IP addresses.")]
Reason = Annotated[str, Option(metavar="TEXT", help="A note for other people, which `why` and `events` show.")]
Lose = Annotated[
    list[str] | None,
    Option(
        metavar="NAME",
        help="What the removal may destroy: a volume's id, all-volumes, home:NAME, or results. Repeatable.",
    ),
]

MACHINES = (
    Column("HOST", "hostname"),
    Column("IP", "ip", optional=1),
    Column("MODE", "mode"),
    Column("START", lambda row: local_time(row["start_ns"] // 1_000)),
    Column(
        "END", lambda row: local_time((row["start_ns"] + row["duration_ns"]) // 1_000) if row["duration_ns"] else ""
    ),
    Column("AGENTS", "agents", optional=2),
    Column("ANSWERS", lambda row: [f"{name}:{answer}" for name, answer in row["answers"].items()]),
)
"""The columns of `maintenance list`."""


def agents_of(cluster: Connection, host: str) -> list[HostRow]:
    """The rows of the agents that `host` names. Exits if there is none."""

    found = [row for row in agents_named(cluster.query("agents"), host) if row["state"] != "gone"]
    if not found:
        fail(f"there is no host or agent {host!r}, or it is gone; see: mesos-actor hosts")
    return found


def _cordon(cluster: Connection, host: str, reason: str, how: Drain | None) -> list[HostRow]:
    agents = agents_of(cluster, host)
    for agent in agents:
        cluster.request(CordonAgent(new_id(), agent["agent_id"], reason, how))
        was_draining = "drain" in (agent.get("cordon") or ())
        print(cordon_answer(_name(agent), is_draining=how is not None or was_draining), flush=True)
    return agents


def _name(agent: HostRow) -> str:
    return printable(agent["hostname"])


def cordon(host: Host, reason: Reason = "", cluster: Connection = CLUSTER) -> None:
    """Start no new tasks on a host. Running tasks stay."""
    _cordon(cluster, host, reason, None)


def drain(
    host: Host,
    deadline: Annotated[str, Option(metavar="DURATION", help="Let tasks run this long, such as 10m.")] = "0s",
    force: Annotated[
        bool, Option("--force", help="At the deadline, kill all tasks, even below a service's minimum.")
    ] = False,
    max_grace: Annotated[str, Option(metavar="DURATION", help="Limit the time from TERM to KILL.")] = "",
    mark_gone: Annotated[bool, Option("--mark-gone", help="Remove the agent for good once it is empty.")] = False,
    lose: Lose = None,
    watch: Annotated[bool, Option("--watch", help="Show the progress until the host is empty.")] = False,
    reason: Reason = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Cordon a host and move its tasks away.

    Services start replacements first and keep their min_instances; an instance with nowhere to go runs until the
    deadline. Python calls finish. Other tasks are killed at the deadline; batches run them again and count no retry.
    What batches have left and the ends of other logs are saved on the masters.
    The drain continues if this command ends.
    """
    if lose and not mark_gone:
        raise InvalidInput("--lose: only --mark-gone destroys anything; add --mark-gone, or leave --lose out")

    grace_ms = duration_ms(max_grace, "--max-grace") if max_grace else -1
    how = Drain(duration_ms(deadline, "--deadline"), grace_ms, mark_gone, force, tuple(lose or ()))
    for agent in _cordon(cluster, host, reason, how):
        if mark_gone and agent["state"] == "unreachable":  # it cannot drain
            cluster.request(MarkAgentGone(new_id(), agent["agent_id"], how.lose))
        _suggest_moves(cluster, agent, how.lose)
        if watch:
            _watch(cluster, agent, mark_gone)
        elif mark_gone:
            _warn_of_volumes(cluster, agent)


def _suggest_moves(cluster: Connection, agent: HostRow, lose: Sequence[str]) -> None:
    if ALL_VOLUMES in lose:
        return
    for row in cluster.query("volumes", {"agent_id": agent["agent_id"]}):
        if "resource" in row and row["volume_id"] not in lose:
            line = command("volume", "move", row["volume_id"], "--role", row["role"], "--to", "HOST")
            note(printable(f"mesos-actor: a drain moves no volume; use: {line}"))


def _warn_of_volumes(cluster: Connection, agent: HostRow) -> None:
    for row in cluster.query("agents", {"agent_id": agent["agent_id"]}):
        volumes = {name: text for name, text in row.get("at_stake", {}).items() if name != RESULTS}
        if volumes:
            note(printable(f"mesos-actor: the host will stay: {removal_error(row['hostname'], volumes)}"))


def _watch(cluster: Connection, agent: HostRow, until_gone: bool) -> None:
    shown = ""
    name = _name(agent)

    def show(rows: Sequence[Explanation]) -> str | None:
        nonlocal shown
        host = next((row for row in rows if row["kind"] == "host"), None)
        if host is None:  # a removed host is listed only for a minute
            print(f"{name}: marked gone")
            return None
        if host["mode"] not in ("draining", "drained", "down"):
            events = command("events", "--agent", agent["agent_id"])
            raise InvalidInput(f"{name}: the drain was cancelled; see: {events}")
        holders = [row for row in rows if row["kind"] == "holder"]
        losses = host.get("at_stake", {})
        if losses and until_gone and (host["mode"] == "drained" or host["state"] == "unreachable"):
            raise InvalidInput(printable(removal_error(name, losses)))
        if RESULTS in losses and host["mode"] == "drained":
            note(printable(f"mesos-actor: {name} has the only copy of {losses[RESULTS]}"))

        if host["state"] == "gone" or (host["mode"] == "drained" and not until_gone):
            print(f"{name}: drained{', and marked gone' if host['state'] == 'gone' else ''}")
            return None
        if host["state"] == "unreachable":
            raise InvalidInput(f"{name} is unreachable, so tasks may still run there; it is drained when it returns")
        count = sum(row["tasks"] for row in holders)
        left = "1 task left" if count == 1 else f"{count} tasks left"
        if host["state"] != "active":
            left = host["state"]
        elif RESULTS in losses:
            left += ", saving output files"
        text = "\n".join((f"{name}: {left}", *map(holder_text, holders)))
        if text != shown:
            shown = text
            print(text, flush=True)
        return ""

    poll(cluster, "why", {"agent_id": agent["agent_id"]}, show)


def uncordon(host: Host, cluster: Connection = CLUSTER) -> None:
    """Reactivate a host: end its cordon, drain or quarantine, so that it gets tasks again.

    For a host that is not cordoned and has fewer resources or has crashed often, this accepts the host as it is.
    """
    for agent in agents_of(cluster, host):
        conditions = {condition["kind"]: condition["text"] for condition in agent.get("conditions", ())}
        trouble = accepted_trouble(conditions) if agent["state"] == "active" else ""
        if agent.get("cordon") or agent.get("failures") or trouble:
            cluster.request(UncordonAgent(new_id(), agent["agent_id"]))
            print(uncordon_answer(_name(agent), printable(trouble), was_cordoned=bool(agent.get("cordon"))))
        else:
            print(f"{_name(agent)}: was not cordoned")


def gone(
    agent: Annotated[str, Argument(help="A host name, or an agent's id.")],
    lose: Lose = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Declare that a host never comes back: its tasks are gone, its id is banned, and its key is revoked.

    If a name has both connected and lost agents, only the lost agents are removed. To remove a working host with its
    results saved, use drain --mark-gone.
    """
    named = [row for row in cluster.query("agents") if agents_named([row], agent)]
    lost = [row for row in named if row["state"] in ("unreachable", "gone")]
    chosen = lost or [row for row in named if row["state"] != "active"] or named
    for agent_id in [row["agent_id"] for row in chosen] or [AgentId(agent)]:
        cluster.request(MarkAgentGone(new_id(), agent_id, tuple(lose or ())))
        print(f"{agent_id} is gone")

    for row in named:
        if row not in chosen:
            note(f"mesos-actor: {row['agent_id']} has the same name, is {row['state']}, and stays")


def schedule(
    hosts: Machines,
    start: Annotated[
        str, Option(metavar="TIME", help="When the maintenance begins: 2030-01-31T22:00, or a delay such as 2h.")
    ] = "0s",
    duration: Annotated[
        str, Option(metavar="DURATION", help="How long the maintenance lasts, such as 30m. Default: indefinitely.")
    ] = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Announce maintenance to the jobs that use these hosts. No task is stopped: use drain for that."""
    period = Unavailability(
        unix_time_s(start, "--start") * 1_000_000_000,
        duration_ms(duration, "--duration") * 1_000_000 if duration else None,
    )
    machines = tuple(MachineId(ip=host) if is_ip(host) else MachineId(host) for host in hosts)
    windows = (MaintenanceWindow(machines, period),)
    check_maintenance(Maintenance(windows))
    cluster.request(ChangeMaintenance(new_id(), "add", windows))
    print(f"{', '.join(hosts)}: maintenance from {local_time(period.start_ns // 1_000)}")
    for row in cluster.query("maintenance"):
        if (name := row["hostname"] or row["ip"]) in hosts and not row["agents"]:
            note(f"mesos-actor: no agent runs on {name} now; see: mesos-actor hosts")


@listing
def list_machines(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """Show the maintenance schedule, with the schedulers' answers to its inverse offers."""

    print_rows(cluster.query("maintenance"), MACHINES, as_json, "no maintenance")


def cancel(hosts: Machines, cluster: Connection = CLUSTER) -> None:
    """Remove hosts from the schedule."""
    _change_machines(cluster, "cancel", hosts)


def down(hosts: Machines, cluster: Connection = CLUSTER) -> None:
    """Start the maintenance of scheduled hosts: kill all their tasks and stop their agents. Drain them first."""
    _change_machines(cluster, "down", hosts)


def up(hosts: Machines, cluster: Connection = CLUSTER) -> None:
    """End the maintenance of hosts and remove them from the schedule. Their agents may be started again."""
    _change_machines(cluster, "up", hosts)


def _change_machines(cluster: Connection, action: str, hosts: list[str]) -> None:
    rows = cluster.query("maintenance")
    machines: list[MachineId] = []
    for host in hosts:
        found = [row for row in rows if host and host.lower() in (row["hostname"].lower(), row["ip"])]
        if not found:
            fail(f"{host!r} is not in the maintenance schedule; see: mesos-actor maintenance list")
        machines += (MachineId(row["hostname"], row["ip"]) for row in found)
    cluster.request(ChangeMaintenance(new_id(), action, machines=tuple(machines)))
    print(f"{', '.join(hosts)}: {'cancelled' if action == 'cancel' else action}")


maintenance = Subcommands("Plan maintenance, and take hosts down and up.", schedule, list_machines, cancel, down, up)
