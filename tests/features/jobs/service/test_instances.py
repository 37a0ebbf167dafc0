"""A service's records are read by later releases, so their fields keep their places."""

import msgspec

from mesos_actor.features.jobs.service.state import ServiceState
from tests.features.jobs.service.service_states import spec


def test_an_update_goes_on_from_records_as_they_are_stored() -> None:
    successor = ["web.0.2", "b", 5]
    instance = [0, 2, "web.0.1", "a", 0, 0, 0, 1, False, [], 0, "", False, successor]
    records = {"desired": [spec(instances=1), 1], "copy/0": instance}

    service = ServiceState(spec(), {key: msgspec.msgpack.encode(value) for key, value in records.items()})

    assert service.version == 1
    assert service.behind == {0}
    assert service.launched() == [("web.0.1", "a"), ("web.0.2", "b")]


def test_the_history_is_read_as_it_is_stored() -> None:
    service = ServiceState(spec(), {"revision/0": msgspec.msgpack.encode([0, spec(), "good", 5])})

    assert service.history[0].outcome == "good"
    assert service.history[0].at_us == 5
