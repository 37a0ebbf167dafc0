"""The `[[service]]` tables of a batch: worker services that start and end with the batch's task, their driver."""

import re
from typing import Any

import msgspec

from mesos_actor.features.jobs.hosting.submission import check_record_size
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number

MAX_SERVICES = 10
"""The most worker services of one batch."""
_REFUSED_KEYS = {
    "role": "is that of the batch",
    "priority": "is that of the batch",
    "parent": "is the batch",
    "after": "all start together with the driver",
    "every_host": "cannot be placed together with the driver",
    "volume": "would outlive the driver",
}


def worker_specs(batch: BatchSpec) -> list[ServiceSpec]:
    """Return the batch's services, under the names in its file. Raises InvalidInput."""
    if not batch.service:
        return []
    if len(batch.service) > MAX_SERVICES:
        raise InvalidInput(f"service[{MAX_SERVICES}]: a batch has at most {MAX_SERVICES} services; split it")

    driver = batch.task[0]
    if len(batch.task) > 1 or (driver.instances > 1 and not driver.gang):
        raise InvalidInput(
            "task: a batch with services has one driver, a single task or a gang; submit the other tasks as a "
            "separate batch"
        )
    if driver.exclusive:
        raise InvalidInput("task[0].exclusive: a driver is placed together with its services; leave it out")

    specs: dict[str, ServiceSpec] = {}
    for number, table in enumerate(batch.service):
        try:
            spec = _checked(table)
            if spec.name in specs:
                raise InvalidInput("name: used twice; give each service its own name")
        except InvalidInput as error:
            rest = re.sub(r"^service(\.|(?=:))", "", str(error))
            separator = "" if rest.startswith(":") else "."
            raise InvalidInput(f"service[{number}]{separator}{rest}") from None
        specs[spec.name] = spec
    return list(specs.values())


def _checked(table: dict[str, Any]) -> ServiceSpec:
    for key, why in _REFUSED_KEYS.items():
        if key in table:
            raise InvalidInput(f"{key}: {why}; leave it out")

    spec = service_spec(_scaled_by_driver(table, number=0))
    spec.check_names()
    spec.check_ports("service")
    check_record_size(len(msgspec.msgpack.encode(spec)))
    return spec


def _scaled_by_driver(table: dict[str, Any], number: int) -> dict[str, Any]:
    scale = table.get("scale")
    if not isinstance(scale, dict) or "cpu" in scale:
        return table
    return table | {"scale": {"job": str(number), **scale}}


def worker_table(table: dict[str, Any], driver_id: str, role: str, priority: int) -> dict[str, Any]:
    """Return the keys with which a driver submits one of its services. Its number makes the name unique."""
    number = id_number(driver_id)
    own = {"name": f"{table['name']}-{number}", "parent": driver_id, "role": role, "priority": priority}
    return _scaled_by_driver(table, number) | own
