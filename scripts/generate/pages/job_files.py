"""docs/reference/job-files.md and its JSON Schema. Keys, types, defaults and texts come from the specs' structs.

The examples, choices and ranges are here; tests/structure/test_job_file_reference.py holds them against the parser.
"""

import json
import sys
import tomllib
from typing import Any, NamedTuple, get_args, get_origin

import msgspec

from mesos_actor.features.jobs.specs.conversion import noun, table_in
from mesos_actor.features.jobs.specs.cron import MAX_HISTORY, OVERLAP_POLICIES, CronTiming
from mesos_actor.features.jobs.specs.fields import MAX_INSTANCES, MAX_SERVICE_INSTANCES
from mesos_actor.features.jobs.specs.front_ends import CRON
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.specs.scale import ScaleTable
from mesos_actor.features.jobs.specs.sections import CheckTable, ContainerTable, HealthCheckTable, VolumeTable
from mesos_actor.features.jobs.specs.services import PERCENTAGE, ServiceSpec, UpdateSpec
from mesos_actor.features.jobs.specs.sidecars import OF_THE_MAIN_TASK, GroupShape, InitSpec, SidecarSpec
from mesos_actor.features.jobs.specs.templates import TemplateTable
from mesos_actor.protocol.labels import MAX_NICE, MAX_PRIORITY
from mesos_actor.protocol.validation.limit_text import NAMES as LIMIT_NAMES

from .source import NOTE, fields_of, table

Struct = type[msgspec.Struct]
TABLES: dict[Struct, str] = {
    BatchSpec: "batch",
    ServiceSpec: "service",
    CronTiming: "cron",
    TaskSpec: "task",
    SidecarSpec: "sidecar",
    InitSpec: "init",
    TemplateTable: "template",
    UpdateSpec: "update",
    ScaleTable: "scale",
    VolumeTable: "volume",
    ContainerTable: "container",
    HealthCheckTable: "health_check",
    CheckTable: "readiness_check",
}
SET_BY_COMMANDS = ("files", "item_files", "output_marker", "hidden_env", "requires_volumes")
"""Keys that users do not write."""

EXAMPLES = {
    "packages": '["numpy==2.2.1"]',
    "name": '"web"',
    "task": '[{name = "map", shell = "./map"}]',
    "role": '"ads"',
    "priority": "10",
    "preemptible": "true",
    "parent": '"3f2a9c1e-0007-5d41402abc"',
    "service": '[{name = "workers", shell = "./work", instances = 4}]',
    "nice": "100",
    "batch.name": '"count"',
    "task.name": '"map"',
    "cron.name": '"report"',
    "sidecar.name": '"proxy"',
    "volume.name": '"data"',
    "batch.after": '["3f2a9c1e:ended"]',
    "failover_timeout": '"2h"',
    "instances": "20",
    "array": '"1000-1100:5"',
    "output_files": '["model.pt=out/%a.pt"]',
    "each": '["a.csv", "b.csv"]',
    "table": '[{ rate = "0.1", seed = "7" }, { rate = "0.5", seed = "8" }]',
    "indexes": '[3, "10-19"]',
    "task.after": '["map"]',
    "retries": "2",
    "max_running": "10",
    "max_failures": "5",
    "time_limit": '"1h30m"',
    "stdout": '"out/%a.txt"',
    "stderr": '"out/%a.err"',
    "revocable": "true",
    "gang": "true",
    "start_timeout": '"10m"',
    "backoff": '"5s"',
    "backoff_max": '"5m"',
    "update": "{parallel = 2}",
    "labels": '{owner = "ada"}',
    "shutdown_delay": '"10s"',
    "min_instances": "2",
    "volume": '{name = "data", size = "1G"}',
    "schedule": '"30 2 * * MON-FRI"',
    "time_zone": '"Europe/Berlin"',
    "overlap": '"replace"',
    "starting_deadline": '"10m"',
    "notify_every_run": "true",
    "history": "10",
    "command": '["python3", "map.py"]',
    "shell": '"sort in | uniq"',
    "cpus": "0.5",
    "mem": '"1G"',
    "disk": '"10G"',
    "ports": '["http"]',
    "limits": '{cpus = 2, mem = "2G"}',
    "rlimits": '{nofile = "1024:4096"}',
    "output": '"100M:3"',
    "env": '{MODE = "fast"}',
    "env_file": '"app.env"',
    "credential": "true",
    "reuse_container": "false",
    "secret_env": '{PGPASSWORD = "db-password"}',
    "template": '[{path = "id", text = "{{ copy }}"}]',
    "template.path": '"nginx.conf"',
    "text": '"listen {{ port.0 }};"',
    "source": '"nginx.conf.j2"',
    "on_change": '"HUP"',
    "init": '[{name = "migrate", shell = "./migrate"}]',
    "init.name": '"migrate"',
    "secrets": '["db-password"]',
    "uris": '["/srv/model.bin"]',
    "cwd": '"/srv/app"',
    "workdir": '"."',
    "notify": '"ann@example.org"',
    "oom_kill": '"process"',
    "umask": '"027"',
    "terminal": "true",
    "user": '"ada"',
    "container": '{image = "python:3.12"}',
    "constraints": '["rack==r1"]',
    "placement": '"pack"',
    "kill_grace": '"30s"',
    "stop_signal": '"QUIT"',
    "warn_before": '"2m"',
    "warn_signal": '"USR2"',
    "requeues": "10",
    "checkpoint": '"out"',
    "hand_on": '"out"',
    "files_from": '["map"]',
    "defaults": "{ retries = 2 }",
    "checkpoint_wait": '"2h"',
    "exclusive": "true",
    "hold": "true",
    "start_at": "1896127200",
    "headers": '{Host = "example.com"}',
    "max_agent_losses": "1",
    "health_check": '{http = "/health"}',
    "readiness_check": "{tcp = true}",
    "mounts": '["db.data.0:data"]',
    "group_volumes": '["shared"]',
    "gpus": "1",
    "gpu_model": '"a6000"',
    "gpu_mem": '"24GiB"',
    "idle_limit": '"2h"',
    "custom_resources": "{licenses = 1}",
    "sidecar": '[{name = "proxy", shell = "./proxy"}]',
    "parallel": "2",
    "canary": "1",
    "auto_rollback": "false",
    "scale_down": '"highest"',
    "every_host": "true",
    "scale": "{max = 10, cpu = 0.7}",
    "min": "2",
    "max": "10",
    "cpu": "0.7",
    "scale.http": '"/metrics"',
    "scale.https": '"/metrics"',
    "scale.command": '["redis-cli", "llen", "mail"]',
    "scale.shell": '"ls /srv/inbox | wc -l"',
    "json": '"queues.*.length"',
    "metric": """'waiting{queue="mail"}'""",
    "per_copy": "100",
    "scale.job": '"broker"',
    "combine": '"max"',
    "down_after": '"1m"',
    "service.after": '["db"]',
    "at_most_one": "true",
    "order": '"stop-first"',
    "healthy_after": '"30s"',
    "start_within": '"10m"',
    "size": '"10G"',
    "path": '"state"',
    "volume.disk": '"/mnt/ssd"',
    "image": '"python:3.12"',
    "type": '"docker"',
    "volumes": '["/srv/data:/data:ro"]',
    "network": '"bridge"',
    "pull": '"always"',
    "pull_secret": '"registry-login"',
    "read_only_root": "true",
    "entrypoint": '["/bin/tini", "--"]',
    "publish": '["PORT0:80"]',
    "hostname": '"web"',
    "dropped_capabilities": '["NET_RAW"]',
    "container.user": '"991:991"',
    "container.init": "false",
    "healthcheck": "false",
    "ephemeral": '["/var/cache/app"]',
    "http": '"/health"',
    "https": '"/health"',
    "tcp": "true",
    "port": '"PORT0"',
    "delay": '"10s"',
    "interval": '"5s"',
    "timeout": '"2s"',
    "ipv6": "true",
    "consecutive_failures": "5",
    "grace": '"5m"',
    "health_check.command": '["pg_isready"]',
    "health_check.shell": '"test -e ready"',
}
"""A value in TOML, by `TABLE.KEY` or else by `KEY`."""
CHOICES = {
    "placement": ("spread", "pack"),
    "order": ("start-first", "stop-first"),
    "overlap": OVERLAP_POLICIES,
    "type": ("", "linux", "docker"),
    "network": ("host", "bridge", "own", "none"),
    "pull": ("missing", "always", "never"),
}
RANGES = {
    "priority": (-MAX_PRIORITY, MAX_PRIORITY),
    "nice": (-MAX_NICE, MAX_NICE),
    "task.instances": (1, MAX_INSTANCES),
    "service.instances": (0, MAX_SERVICE_INSTANCES),
    "retries": (0, 1_000),
    "max_running": (0, MAX_INSTANCES),
    "task.max_failures": (0, MAX_INSTANCES),
    "update.max_failures": (1, 1_000),
    "min_instances": (0, MAX_SERVICE_INSTANCES),
    "history": (1, MAX_HISTORY),
    "max_agent_losses": (0, 1_000),
    "parallel": (1, MAX_SERVICE_INSTANCES),
}
_NUMBER = r"([0-9]+(\.[0-9]*)?|\.[0-9]+)"
_CLOCK = r"[0-9]+(:[0-5][0-9]){2}|[0-9]+-[0-9]+(:[0-5][0-9]){1,2}"
PATTERNS = {
    "size": rf"^\s*\+?{_NUMBER}\s*([KMGTPkmgtp][Ii]?)?[Bb]?\s*$",
    "duration": rf"^\s*({_NUMBER}|({_NUMBER}\s*[A-Za-z]+\s*)+|{_CLOCK})\s*$",
}

FILES = {
    BatchSpec: """name = "count"

[[task]]
name = "map"
shell = "echo part $MESOS_ACTOR_INDEX"
instances = 20
mem = "512M"

[[task]]
name = "reduce"
command = ["echo", "done"]
after = ["map"]""",
    ServiceSpec: '''name = "web"
shell = "python3 -m http.server $PORT0"
instances = 3
cpus = 0.1
ports = 1

[health_check]
http = "/"''',
    CronTiming: """name = "report"
schedule = "30 2 * * MON-FRI"
time_zone = "Europe/Berlin"

[[task]]
name = "build"
command = ["python3", "/srv/report.py"]""",
}

INTRODUCTION = """# Job files

A job file describes a [batch](#batches), a [service](#services) or a [cron job](#cron-jobs), in TOML or JSON. It is
checked before anything runs, and an error names the file, the line and the key.

`mesos-actor apply FILE` takes each kind, and also the file of a [pool](../operate/pools.md). The keys at the top tell
the kind: `schedule` a cron job, `[[task]]` a batch, `max` a pool, and `command`, `shell`, `container` or `[[service]]`
a service. Applying a file again changes the service, the cron job or the pool of that name, but starts a new batch.

For completion in an editor, save [the JSON Schema](job-files.schema.json) beside your file. Editors that use Taplo
find it by a first line `#:schema ./job-files.schema.json`. The schema knows keys, types and ranges, but not
the rules between keys.
"""
UNITS = """## Sizes and durations

They are written alike in job files, in options and in the configuration of masters and agents.

| | examples | a number alone |
|---|---|---|
| size | `"512M"`, `"1G"`, `"1.5GiB"`, `"2TB"` | MB |
| duration | `"500ms"`, `"30s"`, `"1m30s"`, `"2h"`, `"7d"`, `"1w"`, `"1:00:00"`, `"1-12:00:00"` | seconds |

All units of size are powers of 1024, so `1G`, `1GB` and `1GiB` are the same. Durations with colons are
`HOURS:MINUTES:SECONDS`, or `DAYS-HOURS:MINUTES[:SECONDS]` as in Slurm. `1:30` is ambiguous and refused: write `1h30m`
or
`1m30s`. In [settings](settings.md), a number alone has the unit that the setting's name ends with.
"""


class Key(NamedTuple):
    """One key of the table `of`."""

    of: Struct
    name: str
    type: Any
    default: Any
    """`msgspec.NODEFAULT` if it is required."""
    text: str

    def look_up(self, known: dict[str, Any]) -> Any:
        return known.get(f"{TABLES.get(self.of)}.{self.name}", known.get(self.name))


def keys_of(kind: Struct) -> list[Key]:
    """The keys that users may write in a table, its own before those that it inherits."""
    texts: dict[str, str] = {}
    for base in kind.__mro__:
        if base.__module__.startswith("mesos_actor"):
            for written in fields_of(sys.modules[base.__module__])[base.__name__]:
                texts.setdefault(written.name, written.text)
    fields = {field.name: field for field in msgspec.structs.fields(kind)}
    left_out = (*SET_BY_COMMANDS, *(OF_THE_MAIN_TASK if kind is SidecarSpec else ()))
    keys = []
    for field in (fields[name] for name in texts if name in fields and name not in left_out):
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        keys.append(Key(kind, field.name, field.type, default, texts[field.name]))
    if kind is CronTiming:
        refused = " ".join(CRON.refusals).split()
        keys += [key._replace(of=kind) for key in keys_of(BatchSpec) if key.name not in refused]
    return keys


def _has_default(key: Key) -> bool:
    return isinstance(key.default, int | float | str) and key.default != ""


def _keys(kind: Struct, without: Struct | None = None) -> list[str]:
    rows = []
    inherited = [key[1:] for key in keys_of(without)] if without else []
    for key in (key for key in keys_of(kind) if key[1:] not in inherited):
        inner, said = table_in(key.type), noun(key.type)
        if inner is not None:
            said = f"[{said}](#{'checks' if issubclass(inner, CheckTable) else TABLES[inner]})"
        default = (
            "required"
            if key.default is msgspec.NODEFAULT
            else f"`{json.dumps(key.default)}`"
            if _has_default(key)
            else ""
        )
        text = key.text + (f" The names are `{'`, `'.join(LIMIT_NAMES)}`." if key.name == "limits" else "")
        rows.append((f"`{key.name}`", said, default, f"{text}<br>`{key.name} = {key.look_up(EXAMPLES)}`"))
    return table(("key", "type", "default", "meaning and example"), *rows)


def page() -> str:
    def job(title: str, kind: Struct, how: str) -> list[str]:
        return [f"## {title}", "", how, "", f"```toml\n{FILES[kind]}\n```", ""]

    shared = "the [keys of every task](#keys-of-every-task)"
    not_for_sidecars = ", ".join(f"`{name}`" for name in (*OF_THE_MAIN_TASK, "sidecar", "init"))
    lines = [NOTE, INTRODUCTION]
    lines += [
        *job("Batches", BatchSpec, "A batch runs its tasks to their end: `mesos-actor apply FILE`."),
        *_keys(BatchSpec),
    ]
    lines += ["### task", "", f"Each `[[task]]` has these keys, and {shared}.", "", *_keys(TaskSpec, GroupShape)]
    lines += job("Services", ServiceSpec, "A service keeps instances of one task running: `mesos-actor apply FILE`.")
    lines += [f"A service has these keys, and {shared}.", "", *_keys(ServiceSpec, GroupShape)]
    lines += ["### scale", "", "It has exactly one of `cpu`, `http`, `https`, `command` and `shell`.", ""]
    lines += _keys(ScaleTable)
    lines += ["### update", "", *_keys(UpdateSpec), "### volume", "", *_keys(VolumeTable)]
    lines += [
        *job("Cron jobs", CronTiming, "A cron job runs a batch on a schedule: `mesos-actor apply FILE`."),
        "A cron job has these keys, and [those of a batch](#batches) with [exceptions](front-ends.md#for-a-cron-job).",
        "",
        *_keys(CronTiming, BatchSpec),
    ]
    lines += [
        "## Keys of every task",
        "",
        "They stand in a `[[task]]`, or at the top of a service's file.",
        "",
        *_keys(GroupShape),
    ]
    lines += [
        "### container",
        "",
        "`[task.container]` in a batch, `[container]` in a service.",
        "",
        *_keys(ContainerTable),
    ]
    lines += [
        "### Checks",
        "",
        "`health_check` and `readiness_check` each have exactly one of `http`, `https`, `tcp`, `command`",
    ]
    lines += ["and `shell`. Only `health_check` has `grace`.", "", *_keys(HealthCheckTable)]
    lines += [
        "### sidecar",
        "",
        f"Each `[[task.sidecar]]`, or `[[sidecar]]` in a service, has these keys, and {shared}",
    ]
    lines += [f"except {not_for_sidecars}.", "", *_keys(SidecarSpec, GroupShape)]
    lines += ["### init", "", *_keys(InitSpec), "### template", "", *_keys(TemplateTable), UNITS]
    return "\n".join(lines)


def _schema_of(kind: Any) -> dict[str, Any]:
    if (inner := table_in(kind)) is not None:
        reference = {"$ref": f"#/definitions/{TABLES[inner]}"}
        return {"type": "array", "items": reference} if get_origin(kind) is tuple else {"allOf": [reference]}
    if noun(kind) in PATTERNS:
        return {"type": ["number", "string"], "minimum": 0, "pattern": PATTERNS[noun(kind)]}
    return msgspec.json.schema(kind)


def _definition(kind: Struct) -> dict[str, Any]:
    properties = {}
    for key in keys_of(kind):
        found = {"description": key.text, **_schema_of(key.type)}
        if key.default is None and type(None) in get_args(key.type) and "anyOf" not in found:
            found = {"description": key.text, "anyOf": [_schema_of(key.type), {"type": "null"}]}
        if choices := key.look_up(CHOICES):
            found["enum"] = list(choices)
        if limits := key.look_up(RANGES):
            found["minimum"], found["maximum"] = limits
        if key.name == "parallel":
            found["pattern"] = f"^{PERCENTAGE.pattern}$"
        if key.name == "limits":
            found["propertyNames"] = {"enum": list(LIMIT_NAMES)}
        if key.name == "defaults":
            of_tasks = (other.name for other in keys_of(TaskSpec) if other.name != "name")
            found["properties"] = {name: {"$ref": f"#/definitions/task/properties/{name}"} for name in of_tasks}
            found["additionalProperties"] = False
        if _has_default(key):
            found["default"] = key.default
        properties[key.name] = found | {"examples": [tomllib.loads(f"it = {key.look_up(EXAMPLES)}")["it"]]}
    required = [key.name for key in keys_of(kind) if key.default is msgspec.NODEFAULT]
    return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}


def schema_text() -> str:
    def of(name: str) -> dict[str, str]:
        return {"$ref": f"#/definitions/{name}"}

    several = {"properties": {"service": {"type": "array", "items": of("service")}}, "additionalProperties": False}
    services = {"if": {"required": ["service"]}, "then": several, "else": of("service")}
    schema = {
        "$schema": "http://json-schema.org/draft-07/schema#",  # the newest that all editors read
        "$comment": NOTE.strip("<!-> \n").replace("page", "file"),
        "title": "A job file of mesos-actor: a cron job, a batch or a service",
        "if": {"required": ["schedule"]},
        "then": of("cron"),
        "else": {"if": {"required": ["task"]}, "then": of("batch"), "else": services},
        "definitions": {name: _definition(kind) for kind, name in TABLES.items()},
    }
    return json.dumps(schema, indent=1, ensure_ascii=False) + "\n"
