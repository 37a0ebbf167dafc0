"""Consistency checks of the master's tables, for tests, simulation and debugging. Each finding is a bug."""

from collections import Counter
from collections.abc import Iterator

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, update_bytes
from mesos_actor.actors.master_parts.state.offer_table import OfferTable
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.ids import FrameworkId, Role, node_of
from mesos_actor.protocol.messages.jobs import is_batch
from mesos_actor.protocol.resources.bundle import Resources, total


def contradictions(cluster: ClusterState, offers: OfferTable) -> list[str]:
    """Every contradiction between tasks, agents, frameworks, offers and what is counted as used."""
    found: list[str] = []
    for agent in cluster.agents.values():
        found += _agent(cluster, agent)
    for framework in cluster.frameworks.values():
        found += _framework(cluster, framework)
    found += _addresses(cluster)
    found += _usages(cluster)
    found += _counts(cluster)
    found += _offers(cluster, offers)
    silent = {agent.agent_id for agent in cluster.agents.values() if not agent.registered}
    if silent != set(cluster.not_reregistered):
        found.append(f"silent agents are {sorted(silent)}, counted {sorted(cluster.not_reregistered)}")
    unreachable_on = {task for framework in cluster.frameworks.values() for task in framework.unreachable.values()}
    listed = [task for tasks in cluster.unreachable_on.values() for task in tasks]
    if len(listed) != len(unreachable_on) or set(listed) != unreachable_on:
        found.append(f"{len(unreachable_on)} tasks are out of reach, by agent they are {len(listed)}")
    for agent_id in cluster.agents.keys() & cluster.inactive_agents.keys():
        found.append(f"agent {agent_id} is both present and absent")
    for framework_id in cluster.frameworks.keys() & cluster.removed.keys():
        found.append(f"framework {framework_id} is both present and removed")
    infos = {name: entry.info for table in (cluster.frameworks, cluster.removed) for name, entry in table.items()}
    if not cluster.framework_index.is_index_of(infos, cluster.removed):
        found.append("the index of frameworks by owner and role is out of date")
    if not cluster.host_kinds.is_index_of({name: agent.info for name, agent in cluster.agents.items()}):
        found.append("the index of hosts by kind is out of date")
    return found


def _agent(cluster: ClusterState, agent: AgentEntry) -> Iterator[str]:
    where = f"agent {agent.agent_id}"
    if agent.connected and (not agent.registered or cluster.agent_at.get(agent.address) is not agent):
        yield f"{where} is connected, but not registered or not found at {agent.address}"
    held: dict[tuple[FrameworkId, Role], list[Resources]] = {}
    queued = {queued for task in agent.tasks if task.held for queued in task.queue}
    for task in agent.tasks:
        framework = cluster.frameworks.get(task.framework_id)
        if framework is None or framework.tasks.get(task.task_id) is not task:
            yield f"{where} has task {task.task_id}, which framework {task.framework_id} does not have"
        if task.agent_id != agent.agent_id:
            yield f"{where} has task {task.task_id} of agent {task.agent_id}"
        if task.held != (task.is_live and task not in queued):
            yield f"{where}: task {task.task_id} is {task.state} and held={task.held}"
        if task.held:
            held.setdefault((task.framework_id, task.role), []).append(task.resources)
    for framework_id, mine in agent.executors.items():
        for executor in mine.values():
            if executor.held and executor.info.resources:
                held.setdefault((framework_id, executor.role), []).append(executor.info.resources)
    for (framework_id, agent_id, role), bundles in cluster.unflushed.items():
        if agent_id == agent.agent_id:
            held.setdefault((framework_id, role), []).extend(bundles)
    expected = {key: total(bundles) for key, bundles in held.items()}
    if expected != agent.used:
        yield f"{where} counts {_text(agent.used)} as used, its tasks and executors hold {_text(expected)}"


def _text(used: dict[tuple[FrameworkId, Role], Resources]) -> str:
    return ", ".join(f"{framework}/{role}: {resources}" for (framework, role), resources in sorted(used.items()))


def _framework(cluster: ClusterState, framework: FrameworkEntry) -> Iterator[str]:
    where = f"framework {framework.framework_id}"
    if framework.connected != (cluster.framework_at.get(framework.address) is framework):
        yield f"{where} is connected={framework.connected}, but that is not what stands at {framework.address!r}"
    for task_id, task in framework.tasks.items():
        agent = cluster.agents.get(task.agent_id)
        if agent is None or task not in agent.tasks:
            yield f"{where} has task {task_id}, which agent {task.agent_id} does not have"
        if task_id in framework.unreachable:
            yield f"{where} has task {task_id} both alive and unreachable"
        if len({status.update_id for status in task.waiting}) != len(task.waiting):
            yield f"{where}: task {task_id} waits for one acknowledgement twice"


def _counts(cluster: ClusterState) -> Iterator[str]:
    frameworks = cluster.frameworks.values()
    if cluster.task_count != sum(len(framework.tasks) for framework in frameworks):
        yield f"{cluster.task_count} is not the number of tasks"
    if cluster.batch_count != sum(is_batch(framework.job) for framework in frameworks):
        yield f"{cluster.batch_count} is not the number of batches"
    if cluster.role_members != Counter(role for framework in frameworks for role in framework.info.roles):
        yield f"{cluster.role_members} are not the roles' frameworks"


def _usages(cluster: ClusterState) -> Iterator[str]:
    for principal, usage in cluster.usages.items():
        own = cluster.frameworks_of.get(principal, {})
        tasks = [task for framework in own for task in framework.tasks.values()]
        tables = (
            agent.executors.get(framework.framework_id, {})
            for framework in own
            for agent in cluster.agents_of(framework)
        )
        size_bytes = sum(decoded_bytes(entry.info) for table in tables for entry in table.values())
        size_bytes += sum(task.size_bytes for task in tasks)
        true = len(tasks), size_bytes, sum(update_bytes(status) for task in tasks for status in task.waiting)
        if true != (usage.tasks, usage.task_bytes, usage.update_bytes):
            yield f"principal {principal} has {true}, counted {usage}"


def _addresses(cluster: ClusterState) -> Iterator[str]:
    for where, agent in cluster.agent_at.items():
        if cluster.agents.get(agent.agent_id) is not agent or agent.address != where:
            yield f"{where} leads to agent {agent.agent_id}, which is at {agent.address!r}"
        if agent not in cluster.agents_on.get(node_of(where), {}):
            yield f"agent {agent.agent_id} at {where} is not listed under its node"
    for where, framework in cluster.framework_at.items():
        if cluster.frameworks.get(framework.framework_id) is not framework:
            yield f"{where} leads to framework {framework.framework_id}, which is not there"
        if framework not in cluster.frameworks_on.get(node_of(where), {}):
            yield f"framework {framework.framework_id} at {where} is not listed under its node"


def _offers(cluster: ClusterState, offers: OfferTable) -> Iterator[str]:
    for outstanding in offers.all():
        offer = outstanding.offer
        agent = cluster.agents.get(offer.agent_id)
        framework = cluster.frameworks.get(outstanding.framework_id)
        if agent is None or not agent.connected:
            yield f"offer {offer.offer_id} outlived agent {offer.agent_id}"
        elif not (agent.ready or agent.takes_only_borrowers):
            yield f"offer {offer.offer_id} is of agent {offer.agent_id}, which launches nothing: {agent.conditions}"
        if framework is None or not framework.is_active:
            yield f"offer {offer.offer_id} outlived framework {outstanding.framework_id}"
