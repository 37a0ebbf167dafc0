"""The reports about a pool of rented hosts: its row in the query, its problems and its metrics."""

from collections.abc import Container, Iterable, Iterator, Mapping

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.queries import amounts
from mesos_actor.actors.master_parts.problems.obstacles import AnyAgent
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.losses import at_stake
from mesos_actor.actors.metrics.series import Metrics, series
from mesos_actor.features.pools.lifecycle import Lifecycle
from mesos_actor.features.pools.survey import describe_host
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.messages.hosts import PoolHost
lazy from mesos_actor.protocol.rows.hosts import PoolRow

HOUR_US = 3_600 * SECOND_US
"""One hour, the unit in which the use of hosts is reported."""
SHOWN_US = 600 * SECOND_US
"""How long a failed launch stays a problem after its back-off, if nothing is tried again."""
SLOW_END_US = 600 * SECOND_US
"""The time after which a stopping host that still exists is reported as a problem."""


def _used_us(life: Lifecycle, now_us: int) -> int:
    return life.record.state.used_us + sum(host.used_us(now_us) for host in life.hosts)


def describe_pool(life: Lifecycle, agents: Mapping[str, AnyAgent], idle: Container[str], now_us: int) -> PoolRow:
    """Return the row of the query `pools/list`."""

    def state_of(host: PoolHost) -> str:
        if host.phase != "running" or host.name not in agents:
            return host.phase
        cordon = agents[host.name].cordon
        if cordon is not None and cordon.drain is not None:
            return "draining"
        return "idle" if host.name in idle else "running"

    pool = life.pool
    return {
        "name": pool.name,
        "provider": pool.provider.partition(" ")[0],
        "resources": amounts(pool.resources),
        "attributes": {attribute.name: attribute.value for attribute in describe_host(pool).attributes},
        "min": pool.min_hosts,
        "max": pool.max_hosts,
        "idle_time_ms": pool.idle_ms,
        "hosts": [{"hostname": host.name, "state": state_of(host), "since_us": host.since_us} for host in life.hosts],
        "host_hours": _used_us(life, now_us) / HOUR_US,
        "removed": life.record.is_removed,
        "problem": next((problem.text for problem in find_problems(life, agents, now_us)), ""),
    }


def find_problems(life: Lifecycle, agents: Mapping[str, AnyAgent], now_us: int) -> Iterator[Problem]:
    """Yield what the provider has failed to do, in its own words; and which hosts cannot leave."""
    name = life.pool.name
    state = life.record.state
    show = command("pool", "show", name)
    correct = "Correct the cause at the provider, or in the pool's file and apply it again."

    error = life.error_of("list")
    if error:
        title = f"The pool {name} cannot list its hosts"
        remedy = f"{correct} Until then the pool starts no hosts."
        yield Problem(kind="pool-list", severity="critical", title=title, text=error, remedy=remedy, command=show)

    if state.error and (now_us < state.retry_us + SHOWN_US or not life.is_calm):
        pause = f" in {rounded_up((state.retry_us - now_us) / SECOND_US)}" if now_us < state.retry_us else ""
        yield Problem(
            kind="pool-launch",
            severity="warning",
            title=f"The pool {name} could not start a host",
            text=state.error,
            remedy=f"{correct} If jobs wait, the pool tries again{pause}.",
            command=show,
            since_us=state.failed_us,
        )

    error = _find_termination_error(life, now_us)
    if error:
        title = f"The pool {name} cannot end a host"
        remedy = f"The host may still cost money. {correct}"
        yield Problem(kind="pool-terminate", severity="critical", title=title, text=error, remedy=remedy, command=show)

    held = [host.name for host in life.hosts if host.phase == "running" and _is_held(agents.get(host.name))]
    if held:
        yield Problem(
            kind="pool-held",
            severity="warning",
            title=f"The pool {name} pays for {counted(len(held), 'host')} that it does not need",
            text=f"The only copy of some results or of a checkpoint is on {named(held)}.",
            remedy="An operator can make space on the masters, or accept the loss. A job's owner can delete its files.",
            command=command("why", held[0]),
            count=len(held),
        )


def _is_held(agent: AnyAgent | None) -> bool:
    if not isinstance(agent, AgentEntry) or agent.drain is None:
        return False
    return agent.drained and bool(at_stake(agent, agent.drain.lose))


def _find_termination_error(life: Lifecycle, now_us: int) -> str:
    for host in life.hosts:
        answer = life.answers.get(("terminate", host.name))
        if answer is None:
            continue

        is_absent = life.has_vanished(host) or (host.is_refused and not life.may_exist(host))
        if answer.error and not is_absent:
            return f"{host.name}: {answer.error}"
        if now_us >= max(host.stopped_us, host.certain_us) + SLOW_END_US and not life.error_of("list"):
            return f"{host.name} is still listed, although it was terminated"
    return ""


def measure_pools(pools: Iterable[Lifecycle], now_us: int) -> Metrics:
    """Return the series of these pools."""
    found: Metrics = {}
    for life in pools:
        name = life.pool.name
        found[series("pool_max_hosts", name)] = life.pool.max_hosts
        found[series("pool_host_seconds", name)] = _used_us(life, now_us) / SECOND_US
        for phase in ("starting", "running", "stopping"):
            found[series("pool_hosts", name, phase)] = sum(host.phase == phase for host in life.hosts)
    return found
