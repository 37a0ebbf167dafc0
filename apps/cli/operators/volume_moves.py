"""`volume move`: checks what only a service's definition can tell, sends the request, and shows the progress."""

from collections.abc import Sequence

import msgspec

from mesos_actor.actors.constraints import check_move_target, site_of_row
from mesos_actor.apps.cli.events import poll
from mesos_actor.apps.cli.output import Row, fail, note, printable
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import choose_owner, is_declared, possible_owners
from mesos_actor.protocol.messages.operations import MoveVolume
from mesos_actor.protocol.resources.bundle import MIB, Resources, port_resources, total
from mesos_actor.protocol.rows.hosts import HostRow
from mesos_actor.protocol.rows.jobs import JobRow
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import Activity, activity


def move_volume(cluster: Connection, volume: Row, target: HostRow, *, keeps_ports: bool) -> None:
    """Return when the volume is on `target`. Raises InvalidInput if the move is refused; exits if it fails."""
    name = volume["volume_id"]
    services = [] if volume["agent_id"] == target["agent_id"] else _find_services(cluster, volume)
    _check_constraints(cluster, services, volume, target)
    needs = total(map(_shape_of, services))
    cluster.request(
        MoveVolume(new_id(), volume["role"], name, volume["agent_id"], target["agent_id"], needs, keeps_ports)
    )

    with activity(f"moving {name}") as waiting:
        progress = _Progress(volume, target, waiting)
        poll(cluster, "volumes", {"role": volume["role"], "prefix": name}, progress.show)


def _find_services(cluster: Connection, volume: Row) -> list[Row]:
    """Return the state of the services that use the volume, and of its own service even if that is down."""
    rows: list[JobRow] = []
    for framework_id in sorted({user["framework_id"] for user in volume["used_by"]}):
        rows += cluster.query("frameworks", {"framework_id": framework_id})

    services = _show_services(cluster, rows) + _find_owner(cluster, volume)
    return list({service["framework_id"]: service for service in services}.values())


def _find_owner(cluster: Connection, volume: Row) -> list[Row]:
    """Return the state of the volume's own service, if it has one. No more schedulers are asked than necessary."""
    candidates: list[Row] = []
    for name in possible_owners(volume["volume_id"]):
        named = cluster.query("frameworks", {"name": name})
        candidates += _show_services(cluster, [row for row in named if volume["role"] in row["roles"]])
        if any(is_declared(volume["volume_id"], row["name"], _volume_names_of(row)) for row in candidates):
            break

    owner = _owner_among(candidates, volume)
    return [service for service in candidates if service["name"] == owner]


def _show_services(cluster: Connection, rows: Sequence[JobRow]) -> list[Row]:
    return [jobs.instruct(cluster, row["framework_id"], instructions.Show()) for row in rows if _is_service(row)]


def _volume_names_of(service: Row) -> list[str]:
    return [table.name for table in _spec_of(service).volumes]


def _owner_among(services: Sequence[Row], volume: Row) -> str:
    volume_names = {service["name"]: _volume_names_of(service) for service in services}
    return choose_owner(volume["volume_id"], volume_names)


def _is_service(framework: JobRow) -> bool:
    return framework["state"] != "removed" and submitted_kind(framework) == "service"


def _spec_of(service: Row) -> ServiceSpec:
    return msgspec.convert(service["spec"], ServiceSpec)


def _shape_of(service: Row) -> Resources:
    spec = _spec_of(service)
    return spec.total_resources("service") + port_resources(spec.fixed_ports())


def _check_constraints(cluster: Connection, services: Sequence[Row], volume: Row, target: HostRow) -> None:
    """Raises InvalidInput if one of the services may not run on the target. The leader checks that too, but does not
    count the instances that are down."""
    site = site_of_row(target)
    sites = {host["agent_id"]: site_of_row(host) for host in cluster.query("agents")}
    task_ids = {user["task_id"] for user in volume["used_by"]}
    owner = _owner_among(services, volume)
    _, _, index = volume["volume_id"].rpartition(".")
    for service in services:
        staying = [instance for instance in service["copies"] if instance["task_id"] not in task_ids]
        staying = [instance for instance in staying if (service["name"], str(instance["index"])) != (owner, index)]
        peers = [sites.get(instance["agent_id"] or instance["volume_agent_id"], {}) for instance in staying]
        try:
            check_move_target(service["name"], service["spec"].get("constraints", ()), site, peers)
        except InvalidInput as error:
            raise InvalidInput(printable(str(error))) from None


class _Progress:
    """Prints a line for each step of a move, and keeps the progress line up to date."""

    def __init__(self, volume: Row, target: HostRow, waiting: Activity) -> None:
        self._before = volume
        self._name: str = volume["volume_id"]
        self._target = target
        self._waiting = waiting
        self._step = ""

    def show(self, rows: Sequence[Row]) -> str | None:
        """Take an answer to the query `volumes`. Returns None at the end, as `poll` expects."""
        own = {row["agent_id"]: row for row in rows if row.get("volume_id", self._name) == self._name}
        new = own.get(self._target["agent_id"], {})
        old = own.get(self._before["agent_id"], {})
        if "held" in (old.get("state"), new.get("state")) or not (old or new):
            fail(f"a host was removed during the move of {self._name}; see: mesos-actor status")
        if "resource" in new:
            return self._show_arrival(new)

        lost = [row["hostname"] for row in (old, new) if row.get("state") == "unreachable"]
        if old.get("move", {}).get("is_peer_unreachable"):
            lost.append(self._target["hostname"])
        if lost:
            text = f"{lost[0]} is unreachable; the move of {self._name} goes on when it returns"
            fail(printable(f"{text}; see: mesos-actor status"))

        if "resource" not in old:
            self._tell(f"waiting for {(old or new)['hostname']}")
        elif "move" in old:
            self._show_copy(old)
        else:
            why = old.get("move_note", "the move was interrupted")
            fail(printable(f"{self._name} stays on {old['hostname']}, and can be moved again: {why}"))
        return ""

    def _show_copy(self, row: Row) -> None:
        move = row["move"]
        host = self._target["hostname"]
        if move["is_peer_away"]:
            self._tell(f"waiting for {host}")
        elif "move_note" in row:
            self._tell(row["move_note"])
        elif move["copied_bytes"] or not row["used_by"]:
            self._tell(f"copying {', '.join(move['volume_ids'])} to {host}")
            self._waiting.text = f"copied {move['copied_bytes'] // MIB:,} of about {move['total_bytes'] // MIB:,} MiB"
            self._waiting.fraction = move["copied_bytes"] / max(1, move["total_bytes"])
        else:
            self._tell(f"checking {host}, and then stopping {', '.join(user['task_id'] for user in row['used_by'])}")

    def _show_arrival(self, row: Row) -> str | None:
        if "move" in row and not row["move"]["is_peer_away"]:
            self._tell(f"the digests are equal; switching to {row['hostname']}")
            return ""

        self._tell(f"on {row['hostname']}")
        if "move" in row:
            note("mesos-actor: the old copy is deleted when its host is back")
        elif self._before["used_by"] and not row["used_by"]:
            note("mesos-actor: no task uses the volume now; see: mesos-actor status")
        if "move_note" in row:
            note(printable(f"mesos-actor: {row['move_note']}"))
        return None

    def _tell(self, step: str) -> None:
        if step != self._step:
            self._step = step
            self._waiting.text = step
            self._waiting.fraction = None
            print(printable(f"{self._name}: {step}"), flush=True)
