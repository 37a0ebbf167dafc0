"""The window of readings, to the microsecond."""

from mesos_actor.features.jobs.service.autoscaler import Autoscaler, Reading
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.services import service_spec
from tests.features.jobs.service.service_states import S


def test_a_reading_keeps_its_instances_for_exactly_down_after() -> None:
    scale = {"max": 5, "shell": "count", "down_after": "10s"}
    service = ServiceState(service_spec({"name": "web", "command": ["serve"], "scale": scale}))
    autoscaler = Autoscaler(service, {}, lambda _key, _value: None)
    table = autoscaler.current_table()
    assert table is not None

    for now_us, number, instances in ((S, 4, 4), (6 * S, 2, 4), (11 * S, 1, 4), (11 * S + 1, 1, 2)):
        autoscaler.apply_reading(table, Reading(number * 1_000), now_us)
        assert service.spec.instances == instances
