"""Fault domains in Mesos' APIs. A host's domain is given by its attributes `region` and `zone`."""

from __future__ import annotations

from typing import Any

from ....protocol.resources.bundle import Attributes

Json = dict[str, Any]

REMOTE_REFUSE_MS = 60_000
REMOTE = "the agent is in another region than the masters, and the framework is not REGION_AWARE"


def domain_field(attributes: Attributes) -> Json:
    """Return `{"domain": a mesos.v1.DomainInfo}`, or no field unless the host has both attributes."""
    region, zone = attributes.get("region"), attributes.get("zone")
    if region is None or zone is None:
        return {}
    return {"domain": {"fault_domain": {"region": {"name": region.value}, "zone": {"name": zone.value}}}}


def is_remote(attributes: Attributes, master: Json) -> bool:
    """Whether an agent is in another region than the mesos.v1.MasterInfo. A host without a domain is local."""
    hosts = (master, domain_field(attributes))
    return len({host["domain"]["fault_domain"]["region"]["name"] for host in hosts if "domain" in host}) > 1
