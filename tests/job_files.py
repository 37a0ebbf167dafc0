"""For every key of job files, a small valid file that has it."""

import json
import tomllib
from typing import Any
from unittest.mock import patch

from mesos_actor.features.job_client.shell.admitting import configuration, env_files
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from scripts.generate.pages.job_files import EXAMPLES, TABLES, Key, keys_of

KEYS = [key for kind in TABLES for key in keys_of(kind)]
_TASK = {"name": "t", "shell": "x"}
_SERVICE = {"name": "t", "command": ["x"], "ports": 1}
_SMALLEST: dict[str, dict[str, Any]] = {
    "batch": {"name": "b", "task": [_TASK]},
    "cron": {"name": "c", "schedule": "@daily", "task": [_TASK]},
    "task": {**_SERVICE, "instances": 20},
    "service": _SERVICE,
    "sidecar": _TASK,
    "init": _TASK,
    "template": {"path": "a", "text": "a"},
    "update": {},
    "scale": {"max": 10, "http": "/"},
    "volume": {"name": "data", "size": 1},
    "container": {"image": "x", "network": "bridge"},
    "health_check": {"tcp": True},
    "readiness_check": {"tcp": True},
}
_NEEDS: dict[str, dict[str, Any]] = {
    "notify_every_run": {"notify": "ann"},
    "files_from": {"after": ["map"]},
    "checkpoint_wait": {"checkpoint": "out"},
    "gpu_model": {"gpus": 1},
    "gpu_mem": {"gpus": 1},
    "start_timeout": {"gang": True},
    "warn_before": {"time_limit": "1h"},
    "warn_signal": {"time_limit": "1h", "warn_before": "1m"},
    "each": {"instances": 1},
    "table": {"instances": 1, "command": ["x", "{rate}"]},
    "array": {"instances": 1},
    "headers": {"tcp": False, "http": "/"},
    "group_volumes": {"sidecar": [{"name": "s", "shell": "x", "group_volumes": ["shared"]}]},
}


def key_id(key: Key) -> str:
    return f"{TABLES[key.of]}.{key.name}"


def example(key: Key) -> Any:
    return tomllib.loads(f"it = {key.look_up(EXAMPLES)}")["it"]


def file_with(key: Key, value: Any) -> dict[str, Any]:
    """A parsed file whose last key is `key`, and in which nothing else is wrong."""
    name = TABLES[key.of]
    rivals: tuple[str, ...] = ("command", "shell", "tcp") if key.name in ("command", "shell", "http", "https") else ()
    rivals += ("text",) * (key.name == "source")
    if name == "scale" and key.name in ("cpu", "https", "command", "shell"):
        rivals += ("http",)
    table = {one: it for one, it in _SMALLEST[name].items() if one not in (key.name, *rivals)}
    table |= ({} if name in ("sidecar", "scale") else _NEEDS.get(key.name, {})) | {key.name: value}
    if name == "task":
        first = {**_TASK, "name": "first" if key.name == "name" else "map"}
        return {"name": "b", "task": [first | ({"hand_on": "out"} if key.name == "files_from" else {}), table]}
    if name in ("sidecar", "init", "template"):
        return {**_SERVICE, "group_volumes": ["shared"] * (key.name == "group_volumes"), name: [table]}
    return table if name in ("batch", "cron", "service") else {**_SERVICE, name: table}


def as_read(table: Any) -> Any:
    """The table after the command line has read its `env_file` and the sources of its templates."""
    if not isinstance(table, dict):
        return table
    with patch.object(env_files, "read_text", lambda *_: "A=1"):
        done = configuration.with_configuration(table)
    inner = (key for key in ("task", "init", "sidecar") if isinstance(done.get(key), list))
    return done | {key: list(map(as_read, done[key])) for key in inner}


def parse(data: dict[str, Any]) -> None:
    """Validate as the command for this kind of file does. Raises InvalidInput."""
    data = as_read(data)
    if "schedule" in data:
        spec = cron_spec(data)
        CronSchedule(spec.timing.schedule, spec.timing.time_zone)
    else:
        (batch_spec if "task" in data else service_spec)(data).check_names()


def toml_of(table: dict[str, Any], above: str = "") -> str:
    """One key a line. A last key that holds our tables gets headers."""
    lines = []
    for key, value in table.items():
        is_ours = key == list(table)[-1] and key in TABLES.values()
        if is_ours and isinstance(value, dict):
            lines += [f"[{above}{key}]", toml_of(value, f"{above}{key}.")]
        elif is_ours and isinstance(value, list) and isinstance(value[0], dict):
            lines += [f"[[{above}{key}]]\n" + toml_of(item, f"{above}{key}.") for item in value]
        else:
            lines.append(f"{key} = " + json.dumps(value, separators=(", ", " = ")))
    return "\n".join(lines)
