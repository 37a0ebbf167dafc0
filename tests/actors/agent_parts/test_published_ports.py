"""The ports that an agent publishes for an executor on its team's network."""

from msgspec.structs import replace

from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.agents import UpdateAccess
from mesos_actor.protocol.messages.containers import (
    ContainersRecovered,
    LaunchContainer,
    RecoveredContainer,
    UpdateContainer,
)
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.agent_bench import M1, SETTINGS, Bench, custom, only, registered, run


def test_an_executor_keeps_its_ports_with_the_right_all_and_after_the_table_is_off() -> None:
    resources = Resources.parse("cpus:1;ports:[7-7]")
    bench = Bench(replace(SETTINGS, resources=resources))
    bench.tell(M1, registered())
    request = run(custom("a", resources=resources))
    request = replace(request, framework=replace(request.framework, principal="olga"))
    rule = AccessRule("olga", users=(":agent",), rights=("all",), network="bridge")
    bench.tell(M1, UpdateAccess(request.term, AccessTable((rule,), True)))

    told = bench.tell(M1, request)
    assert only(LaunchContainer, told).replaces_host_network
    update = only(UpdateContainer, told)
    assert update.resources.ranges("ports") == ((7, 7),)

    bench.tell(M1, UpdateAccess(request.term, AccessTable()))
    recovered = ContainersRecovered((RecoveredContainer(update.container_id, running=True, pid=5),))
    assert only(UpdateContainer, bench.restart().port(recovered)) == update
