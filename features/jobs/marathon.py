"""Converts the definition of a Marathon app, pod or group to services, and lists what could not be carried over.

Each setting is validated as it is added, so the result is always a valid service. A field that nothing has read is
listed, whether we know it or not. Source: Marathon's API types (app.raml, pod.raml, group.raml).
"""

from __future__ import annotations

import copy
import math
import re
from collections.abc import Iterator
from typing import Any, TypeVar, cast

from ...protocol.errors import InvalidInput
from ...protocol.variables import ESCAPE
from .specs.jobs import STOP_FIRST, service_spec

T = TypeVar("T")
Table = dict[str, Any]
_STATUS = re.compile(r"version(Info)?|tasks\w*|taskStats|deployments|lastTaskFailure|readinessCheckResults").fullmatch
"""What Marathon's API adds to a definition."""
_ARCHIVE = re.compile(r"\.(zip|tar|tgz|tbz2|txz|tar\.(gz|bz2|xz))(\?|$)").search
_UNSET_VARIABLES = re.compile(r"\$\{?(PORTS|PORT_\d+|MARATHON_\w+|ENDPOINT_\w+|EP_\w+)\b").findall


class _Field:
    """A value in the definition, which may be missing. It remembers whether it was read."""

    def __init__(self, value: Any, path: str) -> None:
        self.value = value
        self.path = path
        self._is_read = False
        self._parts: dict[str, _Field] = {}
        if isinstance(value, dict):
            self._parts = {key: _Field(one, f"{path}.{key}".lstrip(".")) for key, one in value.items()}
        elif isinstance(value, list):
            self._parts = {str(index): _Field(one, f"{path}[{index}]") for index, one in enumerate(value)}

    def __getitem__(self, key: str) -> _Field:
        return self._parts.get(key) or _Field(None, f"{self.path}.{key}".lstrip("."))

    def __bool__(self) -> bool:
        return self.value not in (None, [], {})

    def __iter__(self) -> Iterator[_Field]:
        return iter(self._parts.values())

    def items(self) -> list[tuple[str, _Field]]:
        return list(self._parts.items())

    def read(self, default: T) -> T:
        """Return the value if it has the type of `default`, and else `default`."""
        kinds = (int, float) if isinstance(default, float) else (type(default),)
        if type(self.value) not in kinds:
            return default
        self._is_read = True
        return cast(T, self.value)

    def accept(self, *same: object) -> None:
        """Count it as read if it has one of the values that we behave like anyway."""
        self._is_read |= self.value in same

    def _is_touched(self) -> bool:
        return self._is_read or any(one._is_touched() for one in self)

    def unread(self) -> Iterator[str]:
        """Yield the paths of the outermost parts that were not read, and are not empty, false or 0."""
        if not self._is_touched():
            yield from [self.path] if self.value else []
        elif not self._is_read:
            for key, part in self.items():
                yield from () if _STATUS(key) else part.unread()


def _name(path: str) -> str:
    return re.sub(r"[^\w-]+", "-", path.strip("/"), flags=re.ASCII)


def _absolute(parent: str, path: str) -> str:
    """Return the id that `path` means in the group `parent`."""
    parts: list[str] = []
    for part in (path if path.startswith("/") else f"{parent}/{path}").split("/"):
        parts = parts[:-1] if part == ".." else parts if part in ("", ".") else [*parts, part]
    return "/" + "/".join(parts)


class _Service:
    """A service under construction. `place` is the path of keys to the task that is being filled in."""

    def __init__(self, source: _Field, name: str, notes: list[str]) -> None:
        self.table: Table = {"name": name}
        self.source = source
        self.notes = notes
        self.place: tuple[str | int, ...] = ()
        #: Marathon's name and index of each port -> our variable for it
        self.ports: dict[str | int, str] = {}

    def put(self, field: _Field, changes: Table) -> bool:
        """Add keys such as `container.image`, or extend their lists, if the service stays valid. Otherwise note why."""
        table = copy.deepcopy(self.table)
        for key, value in changes.items():
            *tables, last = key.split(".", 1)
            inner: Any = table
            for step in (*self.place, *tables):
                inner = inner[step] if isinstance(step, int) else inner.setdefault(step, {})
            inner[last] = inner.get(last, []) + value if isinstance(value, list) else value
        try:
            service_spec(table)
        except InvalidInput as error:
            self.note(field, str(error))
            return False
        self.table = table
        return True

    def note(self, field: _Field, text: str) -> None:
        self.notes.append(f"{field.path}: {text}")

    def copy(self, source: _Field, kind: Any, **keys: str) -> None:
        """Carry over the fields that only have another name here. `kind` is a value of their type."""
        for theirs, ours in keys.items():
            if source[theirs]:
                self.put(source[theirs], {ours: source[theirs].read(kind)})

    def text(self, field: _Field, text: object) -> str:
        for name in _UNSET_VARIABLES(str(text)):
            self.note(field, f"${name} is not set here; see docs/work/configuration.md")
        return str(text).replace("{{", ESCAPE)

    def word(self, field: _Field, word: object) -> str:
        """Like `text`, for what no shell reads."""
        return re.sub(r"\$\{PORT(\d+)\}|\$PORT(\d+)", r"{{ port.\1\2 }}", self.text(field, word))

    # -- apps and pods ------------------------------------------------------------------------------------------------

    def program(self, shell: _Field, argv: _Field, image: _Field) -> Table:
        found: Table = {"container": {"image": image.read("")}} if image else {}
        if shell.value:
            return found | {"shell": self.text(shell, shell.read(""))}
        return found | ({"command": [self.word(argv, one) for one in argv.read(list[str]())]} if argv else {})

    def begin(self, program: Table, ports: list[tuple[_Field, int]]) -> None:
        """Set the main task's program and its ports, each with a fixed number or 0. Raises InvalidInput."""
        numbers: Table = {}
        for index, (port, number) in enumerate(ports):
            name = _name(port["name"].read("")).lower()
            is_usable = re.fullmatch(r"(?!port\d+$|p\d+$)[a-z].{0,31}", name) and name not in numbers
            numbers[name if is_usable else f"p{index}"] = number if number not in numbers.values() and number else "any"
            self.ports[index] = self.ports[port["name"].read("")] = list(numbers)[-1]
        self.table |= program | ({"ports": numbers} if numbers else {})
        try:
            service_spec(self.table)
        except InvalidInput as error:
            raise InvalidInput(f"{self.table['name']} cannot be imported: {error}") from None

    def network(self, networks: _Field, docker: _Field) -> bool:
        """Return whether the tasks have a network of their own."""
        mode = docker["network"].read("") or networks["0"]["mode"].read("host")
        if mode.lower() in ("container", "user"):
            self.note(networks or docker["network"], "no network spans hosts; it gets the host's bridge")
        return mode.lower() != "host"

    def publish(self, ports: list[_Field]) -> None:
        for index, port in enumerate(ports):
            if not (inside := port["containerPort"].read(0)):
                self.note(port, "it has no containerPort to publish; give one, or use the host's network")
                continue
            for protocol in port["protocol"].read(list[str]()) or port["protocol"].read("tcp").split(","):
                self.put(port, {"container.publish": [f"PORT{index}:{inside}/{protocol}".removesuffix("/tcp")]})

    def secret(self, use: _Field) -> str:
        source = self.source["secrets"][use.read("")]["source"]
        self.note(use, f"the value is not in the file; store it: mesos-actor secret set {_name(source.read(''))}")
        return _name(source.read(""))

    def image_options(self, image: _Field, force_pull: str) -> None:
        if image[force_pull].read(False):
            self.put(image[force_pull], {"container.pull": "always"})
        if use := image["pullConfig"]["secret"]:
            self.put(use, {"container.pull_secret": self.secret(use)})

    def environment(self, *tables: _Field) -> None:
        self.put(self.source, {"env.HOST": "{{ host.name }}"} | ({"env.PORT": "{{ port.0 }}"} if self.ports else {}))
        for name, value in (item for table in tables for item in table.items()):
            if value["secret"]:
                self.put(value, {f"secret_env.{name}": self.secret(value["secret"])})
            elif isinstance(value.value, str):
                self.put(value, {f"env.{name}": self.word(value, value.read(""))})

    def fetch(self, artifacts: _Field) -> None:
        for one in artifacts:
            uri = one.read("") or one["uri"].read("")
            options = [name for name in ("executable", "cache") if one[name].read(False)]
            if one["extract"].read(True) and _ARCHIVE(uri) and "executable" not in options:
                options.append("extract")
            elif one["destPath"]:
                options.append(f"output={one['destPath'].read('')}")
            self.put(one, {"uris": [f"{uri}#{'&'.join(options)}".removesuffix("#")]})

    def check(self, source: _Field, probe: Table, key: str = "health_check") -> None:
        """Add a check, with Marathon's defaults. A health check that never kills becomes the readiness check."""
        if not (failures := source["maxConsecutiveFailures"].read(3)):
            key = "readiness_check"
        is_health = key == "health_check"
        probe["interval"] = source["intervalSeconds"].read(60 if is_health else 30)
        probe["timeout"] = source["timeoutSeconds"].read(20 if is_health else 10)
        probe |= (
            {"grace": source["gracePeriodSeconds"].read(300), "consecutive_failures": failures} if is_health else {}
        )
        probe |= {"delay": source["delaySeconds"].read(0)} if source["delaySeconds"] else {}
        if key in self.table and not self.place:
            self.note(source, f"a task has only one {key}")
        else:
            self.put(source, {key: probe})

    def scheduling(self, instances: _Field, upgrade: _Field) -> None:
        self.put(instances, {"instances": (count := instances.read(1))})
        self.copy(self.source, "", role="role")
        self.copy(self.source, {}, labels="labels")
        if not upgrade:
            return
        least = math.ceil(count * upgrade["minimumHealthCapacity"].read(1.0))
        over = upgrade["maximumOverCapacity"].read(1.0)
        if over and "volume" not in self.table and service_spec(self.table).update.order != STOP_FIRST:
            self.put(upgrade, {"update.parallel": max(1, math.floor(count * over)), "min_instances": least})
        else:
            self.put(upgrade, {"update.order": STOP_FIRST, "update.parallel": max(1, count - least)})

    def mount(self, source: _Field, volume: _Field, host: str, path: str, is_read_only: bool) -> None:
        """Carry over a persistent `volume`, or else the directory `host`."""
        if not volume["persistent"]:
            self.put(source, {"container.volumes": [f"{host}:{path}" + ":ro" * is_read_only]})
        elif "volume" in self.table or self.place:
            self.note(source, "a service has only one persistent volume, in its main task")
        else:
            volume["persistent"]["type"].accept("root")
            self.put(source, {"volume": {"name": "data", "size": volume["persistent"]["size"].read(0), "path": path}})

    # -- apps ---------------------------------------------------------------------------------------------------------

    def from_app(self) -> None:
        app = self.source
        container = self.source["container"]
        docker = container["docker"]
        container["type"].accept("DOCKER", "MESOS")
        app["acceptedResourceRoles"].accept(["*"])
        is_bridged = self.network(app["networks"], docker)
        ports = self._app_ports(is_bridged)
        self.begin(self.program(app["cmd"], app["args"], docker["image"]), ports)
        if is_bridged and self.put(container, {"container.network": "bridge"}):
            self.publish([port for port, _ in ports])
        self.copy(app, 0.0, cpus="cpus", mem="mem", disk="disk", taskKillGracePeriodSeconds="kill_grace")
        self.copy(app, 0.0, gpus="gpus", backoffSeconds="backoff", maxLaunchDelaySeconds="backoff_max")
        self.copy(app, "", user="user")
        self.image_options(docker, "forcePullImage")
        self.environment(app["env"])
        self.fetch(app["fetch"] or app["uris"])
        app["uris"].accept([one["uri"].value for one in app["fetch"]])
        self._app_volumes(container["volumes"])
        for one in app["constraints"]:
            self.put(one, {"constraints": [":".join(map(str, one.read(list[str]())))]})
        for one in app["readinessChecks"]:
            self.check(one, self._app_probe(one, self.ports.get(one["portName"].read("http-api"))), "readiness_check")
        for one in app["healthChecks"]:
            self.check(one, self._app_probe(one, one["port"].read(0) or self.ports.get(one["portIndex"].read(0))))
        self.scheduling(app["instances"], app["upgradeStrategy"])

    def _app_ports(self, is_bridged: bool) -> list[tuple[_Field, int]]:
        app = self.source
        if is_bridged:
            mappings = app["container"]["portMappings"] or app["container"]["docker"]["portMappings"]
            return [(one, one["hostPort"].read(0)) for one in mappings]
        if app["portDefinitions"].value is None and app["ports"].value is None:
            return [(app["ports"], 0)]  # Marathon's default
        found = []
        is_fixed = app["requirePorts"].read(False)
        app["ports"].accept([one["port"].value for one in app["portDefinitions"]])
        for one in app["portDefinitions"] or app["ports"]:
            one["protocol"].accept("tcp", "udp", "udp,tcp", "tcp,udp")
            if (number := one.read(0) or one["port"].read(0)) and not is_fixed:
                self.note(one, f"{number} is a service port; the cluster picks one, see docs/work/discovery.md")
            found.append((one, number if is_fixed else 0))
        return found

    def _app_volumes(self, volumes: _Field) -> None:
        persistent = [one["containerPath"].value for one in volumes if one["persistent"]]
        for one in volumes:
            if not (one["persistent"] or one["hostPath"]) or one["hostPath"].value in persistent:
                continue
            path = one["containerPath"].read("")
            for other in volumes:  # an image sees a persistent volume through a second entry
                if one["persistent"] and other["hostPath"].value == one["containerPath"].value:
                    other["hostPath"].read("")
                    other["mode"].accept("RW")
                    path = other["containerPath"].read("")
            self.mount(one, one, one["hostPath"].read(""), path, one["mode"].read("RW") == "RO")

    def _app_probe(self, check: _Field, port: int | str | None) -> Table:
        protocol = check["protocol"].read("HTTP").removeprefix("MESOS_").lower()
        check["ipProtocol"].accept("IPv4")
        if protocol == "command":
            return {"shell": self.text(check, check["command"]["value"].read(""))}
        return {protocol: protocol == "tcp" or check["path"].read("/"), "port": port or "unknown"}

    # -- pods ---------------------------------------------------------------------------------------------------------

    def from_pod(self) -> None:
        pod = self.source
        plan = self.source["scheduling"]
        is_bridged = self.network(pod["networks"], pod["docker"])
        ports = [port for one in pod["containers"] for port in one["endpoints"]]
        for index, one in enumerate(pod["containers"]):
            name = _name(one["name"].read(""))
            command = one["exec"]["command"]
            program = self.program(command["shell"], command["argv"], one["image"]["id"])
            if is_bridged:
                program.setdefault("container", {})["network"] = "bridge"
            self.place = ()
            if not index:
                self.begin(program, [(port, port["hostPort"].read(0)) for port in ports])
                self.publish(ports if is_bridged else [])
            elif self.put(one, {"sidecar": [{"name": name, **program}]}):
                self.place = ("sidecar", len(self.table["sidecar"]) - 1)
            else:
                continue
            self._pod_container(one)
        self.place = ()
        self._pod_volumes()
        for port in ports:
            port["protocol"].accept(["tcp"], ["udp"])
        for one in plan["placement"]["constraints"]:
            words = (one[key].read("") for key in ("fieldName", "operator", "value"))
            self.put(one, {"constraints": [":".join(filter(None, words))]})
        self.copy(plan["backoff"], 0.0, backoff="backoff", maxLaunchDelay="backoff_max")
        pod["scaling"]["kind"].accept("fixed")
        self.scheduling(pod["scaling"]["instances"], plan["upgrade"])

    def _pod_container(self, one: _Field) -> None:
        self.copy(one["resources"], 0.0, cpus="cpus", mem="mem", disk="disk", gpus="gpus")
        self.copy(one if one["user"] else self.source, "", user="user")
        self.copy(one["lifecycle"], 0.0, killGracePeriodSeconds="kill_grace")
        one["image"]["kind"].accept("DOCKER")
        self.image_options(one["image"], "forcePull")
        self.environment(self.source["environment"], one["environment"])
        self.fetch(one["artifacts"])
        if (check := one["healthCheck"])["exec"]:
            command = check["exec"]["command"]
            self.check(check, self.program(command["shell"], command["argv"], command["image"]))
        elif check:
            probe = check["http"] or check["tcp"]
            kind = {probe["scheme"].read("HTTP").lower(): probe["path"].read("/")} if check["http"] else {"tcp": True}
            self.check(check, {**kind, "port": self.ports.get(probe["endpoint"].read(""), "unknown")})

    def _pod_volumes(self) -> None:
        volumes = {one["name"].read(""): one for one in self.source["volumes"]}
        sidecars = [one["name"] for one in self.table.get("sidecar", ())]
        for index, one in enumerate(self.source["containers"]):
            if index and _name(one["name"].read("")) not in sidecars:
                continue
            self.place = ("sidecar", sidecars.index(_name(one["name"].read("")))) if index else ()
            for mount in one["volumeMounts"]:
                name = str(mount["name"].value)
                if name not in volumes or volumes[name]["secret"]:
                    continue
                volume = volumes[mount["name"].read("")]
                path = mount["mountPath"].read("")
                is_read_only = mount["readOnly"].read(False)
                if volume["host"] or volume["persistent"]:
                    self.mount(mount, volume, volume["host"].read(""), path, is_read_only)
                else:
                    self.put(mount, {"group_volumes": [f"{name}:{path}" + ":ro" * is_read_only]})
        self.place = ()


_Needs = list[tuple[_Field, str]]
"""Dependencies, each with the absolute id that it names."""


def _members(group: _Field, parent: str, needs: _Needs) -> Iterator[tuple[_Field, str, _Needs]]:
    """Yield each app and pod in `group`, or itself if it is one, with its absolute id and all that it depends on."""
    path = _absolute(parent, group["id"].read(""))
    parts = [one for key in ("apps", "pods", "groups") for one in group[key]]
    is_group = any(group[key].value is not None for key in ("apps", "pods", "groups"))
    base = path if is_group else _absolute(path, "..")
    needs = needs + [(one, _absolute(base, one.read(""))) for one in group["dependencies"]]
    if not is_group:
        yield group, path, needs
    for one in parts:
        yield from _members(one, path, needs)


def import_marathon(definition: Any) -> tuple[Table, list[str]]:
    """Return the content of a service file for parsed JSON, and a line for each field that is not carried over as it
    was. Raises InvalidInput if there is no app or pod, or one has nothing to run."""
    if isinstance(definition, dict) and "app" in definition:  # an answer of Marathon's API
        definition = definition["app"]
    top = _Field({"apps": definition} if isinstance(definition, list) else definition, "")
    notes = list[str]()
    members = list(_members(top, "/", []))
    if not members or not all(source["id"].value for source, _, _ in members):
        raise InvalidInput("id: is missing; give the JSON of a Marathon app, pod or group with at least one app")
    names = {path: _name(path) for _, path, _ in members}
    if len(set(names.values())) < len(members):
        raise InvalidInput("id: two ids give the same name when '/' and '.' become '-'; change one")
    tables = []
    for source, path, needs in members:
        service = _Service(source, names[path], notes)
        service.from_pod() if list(source["containers"]) else service.from_app()
        after: set[str] = set()
        for field, needed in needs:
            found = {name for other, name in names.items() if f"{other}/".startswith(f"{needed}/") and other != path}
            after |= found
            if not found:
                service.note(field, f"{needed} is not in this file; start it first")
        tables.append(service.table | ({"after": sorted(after)} if after else {}))
    notes += [f"{path}: is not carried over" for path in top.unread()]
    return tables[0] if len(tables) == 1 else {"service": tables}, list(dict.fromkeys(notes))
