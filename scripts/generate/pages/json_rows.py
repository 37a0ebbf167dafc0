"""docs/reference/json.md: the keys of `--json`, from the declarations in protocol/rows/."""

import ast
from collections.abc import Iterator
from types import ModuleType, NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

from mesos_actor.features.jobs.report import record
from mesos_actor.protocol.rows import Amounts, JsonObject, backfills, cluster, explanations, hosts, jobs, queue, tasks
from mesos_actor.simulation.what_if import report
from scripts.generate.pages.source import NOTE, fields_of, table, tree

PRINTED: dict[str, Any] = {
    "status": cluster.StatusRow,
    "jobs": list[jobs.ListedJob],
    "submit FILE": jobs.Applied,
    "apply FILE": list[jobs.Applied],
    "wait JOB": list[jobs.AwaitedJob],
    "cron backfill": backfills.Backfill,
    "show JOB": explanations.Description,
    "tasks": list[tasks.TaskRow],
    "hosts": list[hosts.HostRow],
    "why JOB": list[explanations.Explanation],
    "history jobs": list[jobs.PastJob],
    "history tasks": list[tasks.PastTask],
    "what-if --history": report.ReplayReport,
    "frameworks": list[jobs.JobRow],
    "offers": list[cluster.OfferRow],
    "shares": list[queue.ShareRow],
    "quota list": list[cluster.QuotaRow],
    "time-limit list": list[cluster.TimeLimitRow],
    "pool demand": list[queue.DemandRow],
    "pool list": list[hosts.PoolRow],
}
"""Command -> what it prints with `--json`."""
WORDS: dict[Any, str] = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    NoneType: "null",
    Amounts: "amounts",
    JsonObject: "object",
}
OPENING = """# The output of `--json`

To use the cluster's state in a script, add `--json` to a command:

```sh
mesos-actor jobs --json | jq -r '.[] | select(.job_state == "failed") | .name'
```

A moment is in microseconds since 1970. *Amounts* are resources by name, or by `name(role)` if reserved: scalars are
numbers, with memory and disk in MiB, and the others are text. A key with `?` may be absent. Later releases
[may add keys](compatibility.md). The keys of commands that are not in this table are not listed.
"""


def _link(name: str) -> str:
    return f"[{name}](#{name.lower()})"


def _type_text(kind: Any) -> str:
    kind = getattr(kind, "__supertype__", kind)
    if kind in WORDS:
        return WORDS[kind]
    if is_typeddict(kind) or hasattr(kind, "__struct_fields__"):
        return _link(kind.__name__)

    origin = get_origin(kind)
    if origin is Literal:
        return " or ".join(f"`{value}`" for value in get_args(kind))
    if origin in (Union, UnionType):
        return " or ".join(map(_type_text, get_args(kind)))
    container = "array" if origin is list else "object"
    return f"{container} of {_type_text(get_args(kind)[-1])}"


def _sections(module: ModuleType) -> Iterator[str]:
    fields = fields_of(module)
    for node in tree(module).body:
        if not isinstance(node, ast.ClassDef):
            continue
        row = getattr(module, node.name)
        yield from (f"### {node.name}", "", row.__doc__, "")

        bases = [_link(name) for name in map(ast.unparse, node.bases) if name not in ("TypedDict", "Struct")]
        if bases:
            yield from (f"It has the keys of {' and '.join(bases)}.", "")

        types = get_type_hints(row)
        lines = []
        for key, _, _, text in fields[node.name]:
            if not text:
                raise ValueError(f"{node.name}.{key} has no text; give it a docstring")
            mark = "?" if key in getattr(row, "__optional_keys__", ()) else ""
            lines.append((f"`{key}`{mark}", _type_text(types[key]), text))
        if lines:
            yield from table(("key", "type", "meaning"), *lines)


def page() -> str:
    commands = [(f"`{command}`", _type_text(kind)) for command, kind in PRINTED.items()]
    lines = [NOTE, OPENING, *table(("command", "prints"), *commands)]
    subjects = {
        "Jobs": jobs,
        "Backfills": backfills,
        "Tasks": tasks,
        "Hosts": hosts,
        "The cluster": cluster,
        "Explanations": explanations,
    }
    subjects["The report of a job"] = record
    subjects["The queue"] = queue
    subjects["Replays"] = report
    for title, module in subjects.items():
        lines += [f"## {title}", "", *_sections(module)]
    return "\n".join(lines)
