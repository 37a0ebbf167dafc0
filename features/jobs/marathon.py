"""Converts the definition of a Marathon app, pod or group to services, and lists what could not be carried over.

Each setting is validated as it is added, so the result is always a valid service. A field that nothing has read is
listed, whether we know it or not. Source: Marathon's API types (app.raml, pod.raml, group.raml).
"""

import copy
import math
import re
from collections.abc import Iterator
from typing import Any, NamedTuple, cast

from mesos_actor.features.jobs.specs.services import STOP_FIRST, service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.variables import ESCAPE

type Table = dict[str, Any]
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
            self._parts = {key: _Field(part, f"{path}.{key}".lstrip(".")) for key, part in value.items()}
        elif isinstance(value, list):
            self._parts = {str(index): _Field(part, f"{path}[{index}]") for index, part in enumerate(value)}

    def __getitem__(self, key: str) -> _Field:
        return self._parts.get(key) or _Field(None, f"{self.path}.{key}".lstrip("."))

    def __bool__(self) -> bool:
        return self.value not in (None, [], {})

    def __iter__(self) -> Iterator[_Field]:
        return iter(self._parts.values())

    def items(self) -> list[tuple[str, _Field]]:
        return list(self._parts.items())

    def read[T](self, default: T) -> T:
        """Return the value if it has the type of `default`, and else `default`."""
        is_int_for_float = type(self.value) is int and type(default) is float
        if type(self.value) is not type(default) and not is_int_for_float:
            return default
        self._is_read = True
        return cast(T, self.value)

    def accept(self, *same: object) -> None:
        """Count it as read if it has one of the values that we behave like anyway."""
        if self.value in same:
            self._is_read = True

    def is_touched(self) -> bool:
        """Whether it or any of its parts was read."""
        return self._is_read or any(part.is_touched() for part in self)

    def unread(self) -> Iterator[str]:
        """Yield the paths of the outermost parts that were not read, and are not empty, false or 0."""
        if self._is_read:
            return

        if self.is_touched():
            for key, part in self.items():
                if not _STATUS(key):
                    yield from part.unread()
        elif self.value:
            yield self.path


def _name(path: str) -> str:
    return re.sub(r"[^\w-]+", "-", path.strip("/"), flags=re.ASCII)


def _absolute(parent: str, path: str) -> str:
    """Return the id that `path` means in the group `parent`."""
    if not path.startswith("/"):
        path = f"{parent}/{path}"

    parts: list[str] = []
    for part in path.split("/"):
        if part == "..":
            parts = parts[:-1]
        elif part not in ("", "."):
            parts.append(part)
    return "/" + "/".join(parts)


def _volume_text(source: str, path: str, is_read_only: bool) -> str:
    if is_read_only:
        return f"{source}:{path}:ro"
    return f"{source}:{path}"


class _ServiceBuilder:
    """A service under construction. `task_path` is the path of keys to the task that is being filled in."""

    def __init__(self, source: _Field, name: str, notes: list[str]) -> None:
        self.table: Table = {"name": name}
        self.source = source
        self.notes = notes
        self.task_path: tuple[str | int, ...] = ()
        #: Marathon's name and index of each port -> our variable for it
        self.ports: dict[str | int, str] = {}

    def put(self, field: _Field, changes: Table) -> bool:
        """Add keys such as `container.image`, or extend their lists, if the service stays valid. Otherwise note why."""
        table = copy.deepcopy(self.table)
        for key, value in changes.items():
            *tables, last = key.split(".", 1)
            inner: Any = table
            for step in (*self.task_path, *tables):
                if isinstance(step, str):
                    inner.setdefault(step, {})
                inner = inner[step]

            if isinstance(value, list):
                inner[last] = inner.get(last, []) + value
            else:
                inner[last] = value

        try:
            service_spec(table)
        except InvalidInput as error:
            self.add_note(field, str(error))
            return False
        self.table = table
        return True

    def add_note(self, field: _Field, text: str) -> None:
        self.notes.append(f"{field.path}: {text}")

    def copy_fields(self, source: _Field, kind: Any, **keys: str) -> None:
        """Carry over the fields that only have another name here. `kind` is a value of their type."""
        for theirs, ours in keys.items():
            field = source[theirs]
            value = field.read(kind)
            if field and field.is_touched():  # a value of another type stays unread, and is named for that
                self.put(field, {ours: value})

    def convert_text(self, field: _Field, text: object) -> str:
        """Escape what would be one of our variables, and note those of Marathon that are not set here."""
        for name in _UNSET_VARIABLES(str(text)):
            self.add_note(field, f"${name} is not set here; see docs/work/configuration.md")
        return str(text).replace("{{", ESCAPE)

    def convert_word(self, field: _Field, word: object) -> str:
        """Like `convert_text`, for what no shell reads."""
        return re.sub(r"\$\{PORT(\d+)\}|\$PORT(\d+)", r"{{ port.\1\2 }}", self.convert_text(field, word))

    # -- apps and pods ------------------------------------------------------------------------------------------------

    def program(self, shell: _Field, argv: _Field, image: _Field) -> Table:
        """Return the keys that say what a task runs."""
        keys: Table = {}
        if image:
            keys["container"] = {"image": image.read("")}

        if shell.value:
            keys["shell"] = self.convert_text(shell, shell.read(""))
        elif argv:
            keys["command"] = [self.convert_word(argv, word) for word in argv.read(list[str]())]
        return keys

    def begin(self, program: Table, ports: list[tuple[_Field, int]]) -> None:
        """Set the main task's program and its ports, each with a fixed number or 0. Raises InvalidInput."""
        numbers: Table = {}
        for index, (port, number) in enumerate(ports):
            their_name = port["name"].read("")
            name = _name(their_name).lower()
            is_valid = re.fullmatch(r"(?!port\d+$|p\d+$)[a-z].{0,31}", name)
            if not is_valid or name in numbers:
                name = f"p{index}"

            if number and number not in numbers.values():
                numbers[name] = number
            else:
                numbers[name] = "any"
            self.ports[index] = name
            self.ports[their_name] = name

        self.table.update(program)
        if numbers:
            self.table["ports"] = numbers
        try:
            service_spec(self.table)
        except InvalidInput as error:
            raise InvalidInput(f"{self.table['name']} cannot be imported: {error}") from None

    def has_own_network(self, networks: _Field, docker: _Field) -> bool:
        """Return whether the tasks have a network of their own."""
        mode = docker["network"].read("") or networks["0"]["mode"].read("host")
        if mode.lower() in ("container", "user"):
            self.add_note(networks or docker["network"], "no network spans hosts; it gets the host's bridge")
        return mode.lower() != "host"

    def publish(self, ports: list[_Field]) -> None:
        for index, port in enumerate(ports):
            inside = port["containerPort"].read(0)
            if not inside:
                self.add_note(port, "it has no containerPort to publish; give one, or use the host's network")
                continue

            # A pod has a list of protocols, and an app a text with commas.
            protocols = port["protocol"].read(list[str]()) or port["protocol"].read("tcp").split(",")
            for protocol in protocols:
                self.put(port, {"container.publish": [f"PORT{index}:{inside}/{protocol}".removesuffix("/tcp")]})

    def secret(self, use: _Field) -> str:
        source = self.source["secrets"][use.read("")]["source"]
        self.add_note(
            use, f"the value is not in the file; store it: {command('secret', 'set', _name(source.read('')))}"
        )
        return _name(source.read(""))

    def add_image_options(self, image: _Field, force_pull: str) -> None:
        if image[force_pull].read(default=False):
            self.put(image[force_pull], {"container.pull": "always"})
        use = image["pullConfig"]["secret"]
        if use:
            self.put(use, {"container.pull_secret": self.secret(use)})

    def add_environment(self, *tables: _Field) -> None:
        # Marathon sets these for every task.
        implicit = {"env.HOST": "{{ host.name }}"}
        if self.ports:
            implicit["env.PORT"] = "{{ port.0 }}"
        self.put(self.source, implicit)

        for name, value in (item for table in tables for item in table.items()):
            if value["secret"]:
                self.put(value, {f"secret_env.{name}": self.secret(value["secret"])})
            elif isinstance(value.value, str):
                self.put(value, {f"env.{name}": self.convert_word(value, value.read(""))})

    def add_artifacts(self, artifacts: _Field) -> None:
        for artifact in artifacts:
            uri = artifact.read("") or artifact["uri"].read("")
            options = [name for name in ("executable", "cache") if artifact[name].read(default=False)]
            if artifact["extract"].read(default=True) and _ARCHIVE(uri) and "executable" not in options:
                options.append("extract")
            elif artifact["destPath"]:
                options.append(f"output={artifact['destPath'].read('')}")
            self.put(artifact, {"uris": [f"{uri}#{'&'.join(options)}".removesuffix("#")]})

    def add_check(self, source: _Field, probe: Table, key: str = "health_check") -> None:
        """Add a check, with Marathon's defaults. A health check that never kills becomes the readiness check."""
        failures = source["maxConsecutiveFailures"].read(3)
        if not failures:
            key = "readiness_check"

        if key == "health_check":
            probe["interval"] = source["intervalSeconds"].read(60)
            probe["timeout"] = source["timeoutSeconds"].read(20)
            probe["grace"] = source["gracePeriodSeconds"].read(300)
            probe["consecutive_failures"] = failures
        else:
            probe["interval"] = source["intervalSeconds"].read(30)
            probe["timeout"] = source["timeoutSeconds"].read(10)
        if source["delaySeconds"]:
            probe["delay"] = source["delaySeconds"].read(0)

        if key in self.table and not self.task_path:
            self.add_note(source, f"a task has only one {key}")
        else:
            self.put(source, {key: probe})

    def add_scheduling(self, instances: _Field, upgrade: _Field) -> None:
        count = instances.read(1)
        self.put(instances, {"instances": count})
        self.copy_fields(self.source, "", role="role")
        self.copy_fields(self.source, {}, labels="labels")
        if not upgrade:
            return

        min_healthy = math.ceil(count * upgrade["minimumHealthCapacity"].read(1.0))
        surge = upgrade["maximumOverCapacity"].read(1.0)
        if surge and "volume" not in self.table and service_spec(self.table).update.order != STOP_FIRST:
            self.put(upgrade, {"update.parallel": max(1, math.floor(count * surge)), "min_instances": min_healthy})
        else:
            self.put(upgrade, {"update.order": STOP_FIRST, "update.parallel": max(1, count - min_healthy)})

    def mount(self, source: _Field, volume: _Field, host: str, path: str, is_read_only: bool) -> None:
        """Carry over a persistent `volume`, or else the directory `host`."""
        if not volume["persistent"]:
            self.put(source, {"container.volumes": [_volume_text(host, path, is_read_only)]})
        elif "volume" in self.table or self.task_path:
            self.add_note(source, "only one persistent volume of the main task is imported; add [[volume]] tables")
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
        is_bridged = self.has_own_network(app["networks"], docker)
        ports = self._app_ports(is_bridged)
        self.begin(self.program(app["cmd"], app["args"], docker["image"]), ports)
        if is_bridged and self.put(container, {"container.network": "bridge"}):
            self.publish([port for port, _ in ports])

        self.copy_fields(app, 0.0, cpus="cpus", mem="mem", disk="disk", taskKillGracePeriodSeconds="kill_grace")
        self.copy_fields(app, 0.0, gpus="gpus", backoffSeconds="backoff", maxLaunchDelaySeconds="backoff_max")
        self.copy_fields(app, "", user="user")
        self.add_image_options(docker, "forcePullImage")
        self.add_environment(app["env"])
        self.add_artifacts(app["fetch"] or app["uris"])
        app["uris"].accept([artifact["uri"].value for artifact in app["fetch"]])  # the older form of the same list
        self._app_volumes(container["volumes"])

        for constraint in app["constraints"]:
            words = constraint.read(list[str]())
            self.put(constraint, {"constraints": [":".join(map(str, words))]})
        for check in app["readinessChecks"]:
            port_name = self.ports.get(check["portName"].read("http-api"))
            self.add_check(check, self._app_probe(check, port_name), "readiness_check")

        for check in app["healthChecks"]:
            port = check["port"].read(0) or self.ports.get(check["portIndex"].read(0))
            self.add_check(check, self._app_probe(check, port))

        self.add_scheduling(app["instances"], app["upgradeStrategy"])

    def _app_ports(self, is_bridged: bool) -> list[tuple[_Field, int]]:
        app = self.source
        if is_bridged:
            mappings = app["container"]["portMappings"] or app["container"]["docker"]["portMappings"]
            return [(port, port["hostPort"].read(0)) for port in mappings]
        if app["portDefinitions"].value is None and app["ports"].value is None:
            return [(app["ports"], 0)]  # Marathon's default

        ports = []
        is_fixed = app["requirePorts"].read(default=False)
        app["ports"].accept([port["port"].value for port in app["portDefinitions"]])
        for port in app["portDefinitions"] or app["ports"]:
            port["protocol"].accept("tcp", "udp", "udp,tcp", "tcp,udp")
            number = port.read(0) or port["port"].read(0)
            if number and not is_fixed:
                self.add_note(port, f"{number} is a service port; the cluster picks one, see docs/work/discovery.md")
                number = 0
            ports.append((port, number))
        return ports

    def _app_volumes(self, volumes: _Field) -> None:
        persistent = [volume["containerPath"].value for volume in volumes if volume["persistent"]]
        for volume in volumes:
            if not (volume["persistent"] or volume["hostPath"]) or volume["hostPath"].value in persistent:
                continue

            path = volume["containerPath"].read("")
            for other in volumes:  # an image sees a persistent volume through a second entry
                if volume["persistent"] and other["hostPath"].value == volume["containerPath"].value:
                    other["hostPath"].read("")
                    other["mode"].accept("RW")
                    path = other["containerPath"].read("")

            self.mount(
                volume, volume, volume["hostPath"].read(""), path, is_read_only=volume["mode"].read("RW") == "RO"
            )

    def _app_probe(self, check: _Field, port: int | str | None) -> Table:
        protocol = check["protocol"].read("HTTP").removeprefix("MESOS_").lower()
        check["ipProtocol"].accept("IPv4")
        if protocol == "command":
            return {"shell": self.convert_text(check, check["command"]["value"].read(""))}
        if protocol == "tcp":
            return {"tcp": True, "port": port or "unknown"}
        return {protocol: check["path"].read("/"), "port": port or "unknown"}

    # -- pods ---------------------------------------------------------------------------------------------------------

    def from_pod(self) -> None:
        pod = self.source
        scheduling = self.source["scheduling"]
        is_bridged = self.has_own_network(pod["networks"], pod["docker"])
        ports = [port for container in pod["containers"] for port in container["endpoints"]]
        for index, container in enumerate(pod["containers"]):
            name = _name(container["name"].read(""))
            command = container["exec"]["command"]
            program = self.program(command["shell"], command["argv"], container["image"]["id"])
            if is_bridged:
                program.setdefault("container", {})["network"] = "bridge"

            self.task_path = ()
            if index == 0:  # the first container becomes the main task, and the others its sidecars
                self.begin(program, [(port, port["hostPort"].read(0)) for port in ports])
                if is_bridged:
                    self.publish(ports)
            elif self.put(container, {"sidecar": [{"name": name, **program}]}):
                self.task_path = ("sidecar", len(self.table["sidecar"]) - 1)
            else:
                continue
            self._pod_container(container)

        self.task_path = ()
        self._pod_volumes()
        for port in ports:
            port["protocol"].accept(["tcp"], ["udp"])

        for constraint in scheduling["placement"]["constraints"]:
            words = (constraint[key].read("") for key in ("fieldName", "operator", "value"))
            self.put(constraint, {"constraints": [":".join(filter(None, words))]})
        self.copy_fields(scheduling["backoff"], 0.0, backoff="backoff", maxLaunchDelay="backoff_max")
        pod["scaling"]["kind"].accept("fixed")
        self.add_scheduling(pod["scaling"]["instances"], scheduling["upgrade"])

    def _pod_container(self, container: _Field) -> None:
        self.copy_fields(container["resources"], 0.0, cpus="cpus", mem="mem", disk="disk", gpus="gpus")
        self.copy_fields(container if container["user"] else self.source, "", user="user")
        self.copy_fields(container["lifecycle"], 0.0, killGracePeriodSeconds="kill_grace")
        container["image"]["kind"].accept("DOCKER")
        self.add_image_options(container["image"], "forcePull")
        self.add_environment(self.source["environment"], container["environment"])
        self.add_artifacts(container["artifacts"])
        if container["healthCheck"]:
            self.add_check(container["healthCheck"], self._pod_probe(container["healthCheck"]))

    def _pod_probe(self, check: _Field) -> Table:
        if check["exec"]:
            command = check["exec"]["command"]
            return self.program(command["shell"], command["argv"], command["image"])

        probe = check["http"] or check["tcp"]
        port = self.ports.get(probe["endpoint"].read(""), "unknown")
        if check["http"]:
            scheme = probe["scheme"].read("HTTP").lower()
            return {scheme: probe["path"].read("/"), "port": port}
        return {"tcp": True, "port": port}

    def _pod_volumes(self) -> None:
        volumes = {volume["name"].read(""): volume for volume in self.source["volumes"]}
        sidecars = [sidecar["name"] for sidecar in self.table.get("sidecar", ())]
        for index, container in enumerate(self.source["containers"]):
            container_name = _name(container["name"].read(""))
            if index == 0:
                self.task_path = ()
            elif container_name in sidecars:
                self.task_path = ("sidecar", sidecars.index(container_name))
            else:
                continue  # it could not be carried over

            for mount in container["volumeMounts"]:
                name = str(mount["name"].value)
                if name not in volumes or volumes[name]["secret"]:
                    continue

                volume = volumes[mount["name"].read("")]
                path = mount["mountPath"].read("")
                is_read_only = mount["readOnly"].read(default=False)
                if volume["host"] or volume["persistent"]:
                    self.mount(mount, volume, volume["host"].read(""), path, is_read_only)
                else:
                    self.put(mount, {"group_volumes": [_volume_text(name, path, is_read_only)]})
        self.task_path = ()


class _Dependency(NamedTuple):
    """An item of `dependencies`, with the absolute id that it names."""

    field: _Field
    path: str


class _Member(NamedTuple):
    """An app or a pod, with its absolute id. Its dependencies include those of the groups around it."""

    source: _Field
    path: str
    dependencies: list[_Dependency]


def _members(source: _Field, parent: str, inherited: list[_Dependency]) -> Iterator[_Member]:
    """Yield each app and pod in a group, or `source` itself if it is one."""
    path = _absolute(parent, source["id"].read(""))
    child_lists = [source["apps"], source["pods"], source["groups"]]
    is_group = any(children.value is not None for children in child_lists)

    base = path if is_group else _absolute(path, "..")
    own = [_Dependency(field, _absolute(base, field.read(""))) for field in source["dependencies"]]
    dependencies = inherited + own

    if not is_group:
        yield _Member(source, path, dependencies)
    for children in child_lists:
        for child in children:
            yield from _members(child, path, dependencies)


def _convert_member(member: _Member, names: dict[str, str], notes: list[str]) -> Table:
    """Return the table of one service, and add to `notes`. `names` has the name for each member's id."""
    service = _ServiceBuilder(member.source, names[member.path], notes)
    if list(member.source["containers"]):
        service.from_pod()
    else:
        service.from_app()

    # To depend on a group is to depend on all its members.
    after: set[str] = set()
    for dependency in member.dependencies:
        paths = [path for path in names if f"{path}/".startswith(f"{dependency.path}/") and path != member.path]
        if not paths:
            service.add_note(dependency.field, f"{dependency.path} is not in this file; start it first")
        after.update(names[path] for path in paths)

    if after:
        service.table["after"] = sorted(after)
    return service.table


def import_marathon(definition: Any) -> tuple[Table, list[str]]:
    """Return the content of a service file for parsed JSON, and a line for each field that is not carried over as it
    was. Raises InvalidInput if there is no app or pod, or one has nothing to run."""
    if isinstance(definition, dict) and "app" in definition:  # an answer of Marathon's API
        definition = definition["app"]
    if isinstance(definition, list):
        definition = {"apps": definition}
    top = _Field(definition, "")

    members = list(_members(top, "/", []))
    if not members or not all(member.source["id"].value for member in members):
        raise InvalidInput("id: is missing; give the JSON of a Marathon app, pod or group with at least one app")

    names = {member.path: _name(member.path) for member in members}
    if len(set(names.values())) < len(members):
        raise InvalidInput("id: two ids give the same name when '/' and '.' become '-'; change one")

    notes: list[str] = []
    tables = [_convert_member(member, names, notes) for member in members]
    notes += [f"{path}: is not carried over" for path in top.unread()]
    notes = list(dict.fromkeys(notes))

    if len(tables) == 1:
        return tables[0], notes
    return {"service": tables}, notes
