"""Reads the services of a job file: either the file's own keys, or several `[[service]]` tables with an order among
them.
"""

import graphlib
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.jobs.hosting.submission import check_record_size
from mesos_actor.features.jobs.specs.fields import nearest
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.protocol.errors import InvalidInput


class Definition(NamedTuple):
    """One service of a job file: its keys, its validated spec, and its place in the file."""

    data: dict[str, Any]
    """The keys as they were written."""
    spec: ServiceSpec
    number: int | None
    """Its place among the file's tables; None if the file is one service."""


def read_services(source: JobFile) -> list[Definition]:
    """Return the file's services, each behind those that it comes `after`. Raises InvalidInput if any is invalid."""
    with source.located():
        tables = _tables(source.data)
    found: dict[str, Definition] = {}
    for number, data in tables.items():
        with located(source, number):
            spec = service_spec(data)
            spec.check_ports("service")
            if spec.every_host and "instances" in data:
                raise InvalidInput("instances: with every_host there are as many instances as hosts; leave it out")
            if spec.scale is not None and "instances" in data:
                raise InvalidInput(
                    "instances: the table `scale` decides the number of instances; leave `instances` out, and set "
                    "scale.min"
                )
            check_record_size(len(msgspec.msgpack.encode(spec)))
            if spec.name in found:
                raise InvalidInput("name: used twice; give each service its own name")
        found[spec.name] = Definition(data, spec, number)
    for service in found.values():
        with located(source, service.number):
            if unknown := next((name for name in service.spec.after if name not in found), None):
                advice = nearest(unknown, list(found)) or "; write the `name` of another [[service]] of this file"
                raise InvalidInput(f"after: there is no service {unknown!r} in this file{advice}")
    try:
        order = graphlib.TopologicalSorter({name: service.spec.after for name, service in found.items()}).static_order()
        return [found[name] for name in order]
    except graphlib.CycleError as error:
        names = sorted(set(error.args[1]))
        with located(source, found[names[0]].number):
            text = f"after: these services wait for one another: {', '.join(names)}; take one out of an `after`"
            raise InvalidInput(text) from None


def _tables(data: Any) -> dict[int | None, Any]:
    if not isinstance(data, dict) or "service" not in data:
        return {None: data}
    if not isinstance(tables := data["service"], list) or not tables:
        raise InvalidInput(": write each 'service' under a header [[service]], with two brackets")
    if other := next((key for key in data if key != "service"), None):
        raise InvalidInput(f"{other}: stands outside the [[service]] tables; put it into each table that needs it")
    return dict(enumerate(tables))


@contextmanager
def located(source: JobFile, number: int | None) -> Iterator[None]:
    """Put the file and the line before the text of an InvalidInput about the service at this place."""
    with source.located():
        try:
            yield
        except InvalidInput as error:
            if number is None:
                raise
            rest = re.sub(r"^service(\.|(?=:))", "", str(error))
            raise InvalidInput(f"service[{number}]{'' if rest.startswith(':') else '.'}{rest}") from None
