"""Generates random details of job files: the keys that do not affect scheduling, and the mistakes of a draft."""

import copy
import random
from collections.abc import Iterator
from typing import Any

from mesos_actor.simulation.drawing.job_files import File

SECRET = "token"
"""The name of the secret that the drawn job files use."""
DETAIL_CHANCE = 0.1
"""The probability that a task gets one entry of OF_ANY_TASK."""
CHECKPOINT_CHANCE = 0.2
"""The probability that a small group of tasks gets a checkpoint."""
MAX_CHECKPOINT_INSTANCES = 6
"""The most instances of a group that gets a checkpoint."""
OF_ANY_TASK: tuple[File, ...] = (
    {"secrets": [SECRET]},
    {"secret_env": {"TOKEN": SECRET}},
    {"credential": True},
    {"env": {"HOST": "{{ host.name }}"}},
    {"template": [{"path": "app.conf", "text": "host {{ host.name }}", "on_change": "nothing"}]},
    {"uris": ["https://example.org/data.tar.gz#extract"]},
    {"container": {"image": "debian", "volumes": ["/srv/input:/input:ro"]}},
    {"container": {"image": f"debian@sha256:{64 * 'a'}"}},
    {"constraints": ["rack=~[a-c]", "hostname:UNLIKE:login.*"]},
    {"umask": "027", "rlimits": {"nofile": 1_024}, "output": "1MiB:2", "cwd": "/tmp"},
)
"""The sets of keys that any task may get."""
OF_A_SWEEP: tuple[File, ...] = (
    {"uris": ["https://example.org/{/}"]},
    {"stdout": "/home/out/{/.}.%j.log", "stderr": "/home/out/%j-%a.err"},
)
"""The sets of keys that only a sweep over items may get."""
ITEMS = ["in/x.csv", "in/y z.csv"]
"""The items of a drawn sweep."""
SHELL_TAILS = ("{} > {/.}.out", "\"{.}\" '{//}' $(basename {}) # {#}", "<<END\n{}\nEND")
"""The endings of a sweep's shell line, with placeholders in various kinds of quoting."""
SCALE_SOURCES: tuple[File, ...] = (
    {"http": "/stats", "json": "queues.*.length"},
    {"http": "/metrics", "metric": "waiting"},
    {"command": ["queue-length"]},
    {"command": ["queue-length"], "min": 0},
)
"""The choices for where an autoscaling service reads its load."""
WRONG_VALUES: dict[type, tuple[Any, ...]] = {
    int: (-1, 0, 10**7, 1.5, "2"),
    str: ("", "two words", "{1}", "../x", "0"),
    list: ([], [""], ["two words"], [1]),
}
"""The type of a key's value -> wrong values that a draft may have in its place. Any key may also get one of
MISTYPED_VALUES.
"""
MISTYPED_VALUES: tuple[Any, ...] = (True, 3, "yes", ["a"], {"a": 1})
"""Values of various types, which a draft may give to any key."""
MISPLACED_KEYS: File = {"gang": True, "instances": 2, "each": ["x"], "array": "1-3", "shell": "true", "image": "debian"}
"""The keys, with their values, that a draft may have in the wrong table."""
MISPLACED_KEYS |= {"every_host": True, "at_most_one": True, "warn_before": 5, "after": ["t"], "gpu_model": "a100"}


def add_details(rng: random.Random, file: File) -> None:
    """Add keys to the file of a batch, a service or a cron job."""
    for shape in file.get("task", [file]):
        for keys in OF_ANY_TASK:
            if rng.random() < DETAIL_CHANCE and shape.keys().isdisjoint(keys):
                shape.update(copy.deepcopy(keys))
        if shape is not file and "cwd" not in shape and "schedule" not in file:
            _add_checkpoint(shape)
        if "each" in shape:
            _use_items(rng, shape)
        if "stdout" in shape:
            file["output_marker"] = "marker"  # as `submit` sets it
        if "readiness_check" in shape and "ports" in shape:
            check = {key: value for key, value in shape["readiness_check"].items() if key != "command"}
            shape["readiness_check"] = check | rng.choice((File(http="/ready"), File(tcp=True)))

    if "http" in file.get("scale", ()):
        del file["scale"]["http"]
        file["scale"] |= rng.choice(SCALE_SOURCES)


def _add_checkpoint(group: File) -> None:
    """The group itself is the seed, so that no other choice of the day changes."""
    rng = random.Random(repr(group))
    if rng.random() < CHECKPOINT_CHANCE and group.get("instances", 1) <= MAX_CHECKPOINT_INSTANCES:
        group["checkpoint"] = "out"
        group |= rng.choice(({}, {"checkpoint_wait": "2m"}))


def _use_items(rng: random.Random, group: File) -> None:
    group["each"] = ITEMS
    group.update(rng.choice(OF_A_SWEEP))
    if "idle_limit" not in group and rng.random() < 0.7:
        group["shell"] = " ".join([*group.pop("command"), rng.choice(SHELL_TAILS)])


def draw_draft(rng: random.Random, file: File) -> File:
    """Return an earlier version of the file, which usually has one mistake."""
    draft = copy.deepcopy(file)
    table, key = rng.choice([(table, key) for table in _tables_in(draft) for key in table])
    match rng.choice(
        ("default memory", "misspelt", "forgotten", "mistyped", "wrong", "wrong", "misplaced", "misplaced")
    ):
        case "default memory":
            for shape in draft.get("task", [draft]):
                shape.pop("mem", None)
        case "misspelt":
            table[key[:-1]] = table.pop(key)
        case "forgotten":
            del table[key]
        case "mistyped":
            table[key] = rng.choice(MISTYPED_VALUES)
        case "wrong":
            table[key] = rng.choice(WRONG_VALUES.get(type(table[key]), MISTYPED_VALUES))
        case _:
            misplaced = rng.choice(list(MISPLACED_KEYS))
            table[misplaced] = MISPLACED_KEYS[misplaced]
    return draft


def _tables_in(value: object) -> Iterator[File]:
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for inner in value:
            yield from _tables_in(inner)
