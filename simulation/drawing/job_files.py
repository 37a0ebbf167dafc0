"""Generates random files of batches, services, cron jobs and pools, as users would write them.

Each key belongs to a *feature*, and each day enables only some features (swarm testing). So the few keys that a fault
needs come together far more often than if every file could have every key. Most days also have a *theme*: a few
features that real clusters use together, which that day uses heavily, and beside which it has few others.
"""

import math
import random
from collections.abc import Sequence
from typing import Any, NamedTuple

File = dict[str, Any]

FEATURES = {
    "quotas": 0.25,
    "time limits": 0.45,
    "gangs": 0.3,
    "exclusive": 0.25,
    "gpus": 0.25,
    "priorities": 0.35,
    "preemptible": 0.3,
    "order": 0.3,
    "failures": 0.25,
    "short tasks": 0.12,
    "long tasks": 0.15,
    "single tasks": 0.15,
    "backlog": 0.08,
    "indexes": 0.15,
    "ports": 0.3,
    "relations": 0.35,
    "other resources": 0.15,
    "helpers": 0.1,
    "workers": 0.12,
    "cron": 0.1,
    "services": 0.65,
    "scaling": 0.35,
    "every host": 0.2,
    "volumes": 0.08,
    "updates": 0.5,
    "checks": 0.15,
    "orders": 0.3,
    "drains": 0.25,
    "ephemeral hosts": 0.15,
    "pools": 0.25,
}
"""Each feature of job files -> the share of the days without a theme that enable it."""


class Theme(NamedTuple):
    """A profile for random workloads: a kind of cluster, and the features that its users rely on. A simulated day draws
    one number from each tuple.
    """

    features: set[str]
    lasting_hosts: tuple[int, ...] = (1, 2, 2, 3)
    cpus: tuple[int, ...] = (2, 2, 4)
    """The choices for the cpus of each permanent host."""
    batches: tuple[int, ...] = (2, 3, 4, 5)
    services: tuple[int, ...] = (1, 1, 2)
    """The choices for the number of services, if the day has that feature."""
    fault_counts: tuple[int, ...] = (0, 0, 1)
    one_user_share: float = 0.15
    """The share of its days on which all jobs are one user's, so that her own order decides."""


THEMES = {
    "queue": Theme({"time limits", "single tasks"}, (1, 1, 2), batches=(8, 12), one_user_share=0.9),
    "teams": Theme({"quotas", "long tasks"}, (1, 2), batches=(5, 8), one_user_share=0),
    "urgent batches": Theme(
        {"priorities", "single tasks", "gangs"}, (1, 1, 2), cpus=(4,), batches=(8, 12), one_user_share=0.8
    ),
    "urgent services": Theme(
        {"priorities", "ports", "relations", "services"}, (2, 2, 3), services=(2, 3), one_user_share=0.8
    ),
    "releases": Theme({"services", "updates", "backlog"}, (2,), cpus=(2, 4), batches=(2, 3), services=(1, 2, 3)),
    "elastic work": Theme({"scaling", "gpus"}),
    "whole hosts": Theme({"every host", "exclusive", "gangs"}, batches=(2, 3)),
    "outages": Theme({"long tasks", "time limits"}, (2, 3), batches=(2, 3), fault_counts=(1, 2, 2)),
    "spot hosts": Theme({"services", "ephemeral hosts"}, (0, 1), batches=(1, 2), services=(1, 2)),
    "cloud": Theme({"pools", "long tasks"}, (0, 0, 1), batches=(2, 3)),
}
"""The themes from which a day draws, by name."""
NO_THEME = Theme(set(), fault_counts=(0, 0, 1, 1, 1, 2))
"""The profile of a day without a theme."""
THEME_SHARE = 0.85
"""The share of the days that have a theme."""
BESIDE_THEME = (0, 0.2, 0.6)
"""The factors by one of which a day with a theme multiplies the share of each other feature."""
FIXED_PORT = 1_050
"""The port that tasks request by number, so that they contend for it."""
LICENCE = "licences"
"""The name of the custom resource that some hosts have."""
ENDLESS_S = 1_000_000
"""The duration of a command that outlasts every run."""
SERVICE_SIZES = ((1, 1), (1, 1), (2, 1), (1, 2), (2, 2), (0.5, 3), (0.25, 4), (1, 3))
"""The choices for a service's size: the cpus of an instance, and the number of instances."""
GPU_WISHES: tuple[File, ...] = ({"gpu_model": "a100"}, {"gpu_mem": "16GiB"}, {"gpu_mem": "24GiB"})
"""The choices for the keys with which a task selects its GPUs. GPUS_BY_RACK in runs/trial.py says what the
hosts have.
"""
LONG_S = 300
"""The duration of a long task."""
BACKLOG_S = 900
"""The total work of a long array, in seconds of one cpu."""


class Owner(NamedTuple):
    """The owner of a randomly generated job: a user, and the role in which the user works."""

    user: str
    role: str


OWNERS = (Owner("ann", "a"), Owner("ann", "a"), Owner("al", "a"), Owner("bo", "b"), Owner("bo", "b"))
"""The choices for a job's owner. A repeated owner is drawn more often."""


class Dice:
    """The source of the random choices for one simulated day, with that day's theme and enabled features."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        #: For details that are drawn without changing any other choice of the day.
        self.aside = random.Random(hash(rng.getstate()[1]))
        self.theme = rng.choice(list(THEMES.values())) if rng.random() < THEME_SHARE else NO_THEME
        rarity = 1 if self.theme is NO_THEME else rng.choice(BESIDE_THEME)
        by_chance = {name for name, share in FEATURES.items() if rng.random() < share * rarity}
        self.features = self.theme.features | by_chance
        self.owners = OWNERS[:1] if rng.random() < self.theme.one_user_share else OWNERS

    def has(self, feature: str, chance: float = 1) -> bool:
        """Whether the day has the feature, and it is used this time."""
        assert feature in FEATURES
        if feature in self.theme.features:
            chance = math.sqrt(chance)
        return feature in self.features and self.rng.random() < chance

    def one_of[T](self, *choices: T) -> T:
        return self.rng.choice(choices)

    def some(self, feature: str, chance: float, **choices: Sequence[Any]) -> File:
        """Return some of the given keys, each drawn with probability `chance` and with one of its values, if the day
        has the feature.
        """
        return {key: self.rng.choice(values) for key, values in choices.items() if self.has(feature, chance)}


def command(seconds: float, status: int = 0, ignores_term: bool = False) -> list[str]:
    """A command that the simulated hosts understand; see `run_of`."""
    return ["sim-task", str(seconds), str(status), *(["ignores-term"] if ignores_term else [])]


def _shape(dice: Dice, name: str, seconds: float, status: int = 0) -> File:
    """The keys that batches and services share."""
    shape: File = {"name": name, "command": command(seconds, status, dice.rng.random() < 0.25), "mem": 32}
    shape["kill_grace"] = dice.one_of(2, 5)
    shape |= dice.some("gpus", 0.25, gpus=[1])
    if "gpus" in shape and dice.aside.random() < 0.5:
        shape |= dice.aside.choice(GPU_WISHES)
    shape |= dice.some("ports", 0.4, ports=[1, {"http": FIXED_PORT}, {"http": FIXED_PORT}])
    shape |= dice.some("ports", 0.02, container=[{"network": "bridge", "publish": [f"{FIXED_PORT + 1}:80"]}])
    shape |= dice.some("relations", 0.15, placement=["pack", "spread"])
    shape |= dice.some("failures", 0.15, max_agent_losses=[1, 5])
    shape |= dice.some(
        "other resources", 0.25, mem=[1_500], disk=[600], custom_resources=[{LICENCE: 1}], limits=[{"pids": 100}]
    )
    if dice.has("relations", 0.5):
        relations = ("hostname:UNIQUE", "rack:UNIQUE", "rack:UNIQUE", "rack:MAX_PER:2", "rack:GROUP_BY", "rack:CLUSTER")
        shape["constraints"] = [dice.one_of(*relations, "rack==a", "rack!=a")]
    check = {"command": ["true"], "timeout": "1s", "consecutive_failures": 2}
    if "checks" in dice.features:
        check["delay"] = dice.aside.choice(("1s", "12s"))  # an instance that is slow to get ready
    shape |= dice.some("checks", 0.4, health_check=[check | {"grace": "3s"}], readiness_check=[check])
    if "container" in shape:
        return shape  # its helpers would have to name its network
    helper = {"name": "helper", "cpus": 0.1, "mem": 8}
    shape |= dice.some(
        "helpers",
        0.3,
        sidecar=[[helper | {"command": command(ENDLESS_S)}]],
        init=[[helper | {"name": "first", "command": command(1)}]],
    )
    return shape


class _Size(NamedTuple):
    """The amount of work in one group of tasks."""

    seconds: int
    instances: int
    cpus: int


def _size(dice: Dice) -> _Size:
    if dice.has("backlog", 0.5):
        seconds = dice.one_of(20, 45)
        return _Size(seconds, BACKLOG_S // seconds, cpus=1)
    if dice.has("long tasks", 0.3):
        return _Size(LONG_S, dice.one_of(1, 1, 2), dice.one_of(1, 1, 2))
    if dice.has("single tasks", 0.55):
        return _Size(dice.one_of(15, 30, 60, 150), 1, dice.one_of(1, 1, 1, 2, 2))

    seconds = dice.one_of(3, 15, 30, 60, 150)
    return _Size(seconds, dice.one_of(1, 1, 3, 6, 12 if seconds < 60 else 2), dice.one_of(1, 1, 1, 2, 4))


def _group(dice: Dice, name: str) -> File:
    seconds, instances, cpus = _size(dice)
    status = dice.one_of(1, 1, 75) if dice.has("failures", 0.35) else 0
    group = _shape(dice, name, seconds, status)
    group |= {"cpus": cpus, "instances": instances}
    group |= dice.some("failures", 0.4, retries=[1, 2], requeues=[1])
    group |= dice.some("exclusive", 0.25, exclusive=[True])
    group |= dice.some("drains", 0.15, output_files=[[f"result={name}-%j-%a"]])
    if dice.has("time limits", 0.55):
        group["time_limit"] = dice.one_of(seconds + 10, seconds + 10, 3 * seconds + 10, max(2, seconds // 2))
        group |= dice.some("time limits", 0.1, warn_before=[1])
        if seconds % 4 == 1:  # a trainer, which exits with 0 when it is warned
            group |= {"warn_before": 1, "warn_signal": "TERM"}
            group["command"].insert(3, "saves")

    if dice.has("gangs", 0.2):
        group |= {"gang": True, "instances": dice.one_of(2, 3), "cpus": dice.one_of(1, 1, 2)}
        group |= dice.some("gangs", 0.2, start_timeout=["40s"])
        if group.pop("constraints", None):
            group["constraints"] = ["hostname:UNIQUE"]
        return group

    if "time limits" in dice.features and dice.aside.random() < 0.05:
        group["idle_limit"] = "20s"
        group["command"] += dice.aside.choice([[], ["idles"]])

    group |= dice.some("order", 0.3, max_running=[1, 2])
    group |= dice.some("failures", 0.3, max_failures=[1, 5])
    if dice.has("short tasks", 0.5):
        group |= {"command": command(0.02), "instances": 80, "cpus": 1}
    elif dice.has("indexes", 0.6):
        del group["instances"]
        group |= dice.one_of({"array": "10-16:3"}, {"each": ["x", "y"]}, {"instances": 5, "indexes": [0, "3-4"]})
    elif status and dice.aside.random() < 0.6:
        group |= _sweep(dice.aside)
    return group


def _sweep(rng: random.Random) -> File:
    """The keys of a group of which only the first few instances fail."""
    failing = rng.choice((1, 9, 10))
    keys: File = {"instances": 14, "command": [*command(3, status=1), f"succeeds-from={failing}"]}
    if rng.random() < 0.2:
        keys["max_failures"] = 0
    return keys


def _later_group(dice: Dice, first: File) -> File:
    """A group that waits for the first one."""
    conditions = ["finished", "finished", "ended", "failed"]
    group: File = {"name": "then", "command": command(dice.one_of(3, 15)), "mem": 32}
    if "instances" in first and "indexes" not in first and dice.rng.random() < 0.3:
        return group | {"instances": first["instances"], "after": [f"{first['name']}:same-index"]}
    return group | {"after": [f"{first['name']}:{dice.one_of(*conditions)}"]}


def batch(dice: Dice, name: str, role: str, earlier: Sequence[str], now_s: int) -> File:
    """Draw a batch. `earlier` has the names of batches that it may wait for, and `now_s` is the Unix time."""
    file: File = {"name": name, "role": role, "task": [_group(dice, "t")]}
    file |= dice.some("priorities", 0.4, priority=[-1, 1, 2])
    file |= dice.some("preemptible", 0.5, preemptible=[True])
    file |= dice.some("order", 0.15, nice=[-5, 5], hold=[True], start_at=[now_s + 30], failover_timeout=["20m"])
    if earlier:
        other = dice.one_of(*earlier)
        file |= dice.some("order", 0.15, after=[[other], [f"{other}:ended"], [f"{other}:failed"]])
        file |= dice.some("workers", 0.2, parent=[other])

    if dice.has("workers", 0.4):
        driver = {"name": "t", "command": command(dice.one_of(15, 60)), "mem": 32, "ports": 1}
        workers = {"name": f"{name}w", "command": command(ENDLESS_S), "mem": 32, "kill_grace": 2}
        scale = {"min": dice.one_of(1, 2), "max": dice.one_of(2, 6), "http": "/", "down_after": "20s"}
        return file | {"task": [driver], "service": [workers | {"scale": scale}]}
    if "output_files" in file["task"][0]:
        file["output_marker"] = "marker"  # as `submit` sets it
    if dice.has("order", 0.4):
        file["task"].append(_later_group(dice, file["task"][0]))
    return file


def cron(dice: Dice, name: str, role: str) -> File:
    """Draw a cron job that is due every minute."""
    task = {"name": "t", "command": command(dice.one_of(3, 90)), "mem": 32}
    file: File = {"name": name, "role": role, "schedule": "* * * * *", "task": [task]}
    file |= dice.some(
        "cron", 0.5, overlap=["skip", "allow", "replace", "queue"], starting_deadline=["20s"], priority=[1]
    )
    return file | dice.some("cron", 0.3, preemptible=[True], time_zone=["Asia/Kolkata"])


def _update(dice: Dice) -> File:
    table = {"start_within": "100s"}
    table |= dice.some("updates", 0.25, parallel=[2, "60%"])
    table |= dice.some("updates", 0.12, order=["stop-first"], healthy_after=["10s"], max_failures=[1])
    return table | dice.some("updates", 0.04, canary=[1], auto_rollback=[False])


def service(dice: Dice, name: str, role: str) -> File:
    """Draw a service with a fixed number of instances."""
    seconds, status = (0.1, 1) if dice.has("failures", 0.15) else (ENDLESS_S, 0)
    file = _shape(dice, name, seconds, status)
    file |= {"role": role, "update": _update(dice)}
    file |= dice.one_of(*({"cpus": cpus, "instances": count} for cpus, count in SERVICE_SIZES))
    file |= dice.some("priorities", 0.5, priority=[-1, 1, 2])
    file |= dice.some("failures", 0.3, backoff=["3s"], backoff_max=["10s"], failover_timeout=["1d"])
    file |= dice.some("updates", 0.25, min_instances=[file["instances"] - 1])
    file |= dice.some("drains", 0.2, min_instances=[0, 1], shutdown_delay=[0, "5s"])
    file |= dice.some("orders", 0.3, scale_down=["highest"])
    file |= dice.some("volumes", 0.6, volume=[{"name": "data", "size": 64}])
    if dice.rng.random() < (0.7 if dice.features & {"ephemeral hosts", "pools"} else 0.1):
        file["at_most_one"] = True
    return file


def scaling_service(dice: Dice, name: str, role: str) -> File:
    """Draw a service that grows as far as its load asks."""
    file = _shape(dice, name, ENDLESS_S) | {"role": role, "ports": 1, "update": _update(dice)}
    for key in ("gpus", "gpu_model", "gpu_mem"):
        file.pop(key, None)
    scale: File = {"min": dice.one_of(1, 1, 2), "max": dice.one_of(4, 20, 20), "down_after": "20s"}
    asked = {"http": "/", "combine": "max"} | dice.some("scaling", 0.2, per_copy=[2], interval=["10s"])
    scale |= {"cpu": 0.7} if dice.rng.random() < 0.1 else asked
    return file | {"scale": scale} | dice.some("priorities", 0.3, priority=[-1, 1])


def daemon(dice: Dice, name: str, role: str) -> File:
    """Draw a small service with an instance on every host."""
    file = {"name": name, "role": role, "command": command(ENDLESS_S), "cpus": dice.one_of(0.1, 0.5), "mem": 32}
    return file | {"every_host": True, "kill_grace": 2}


def resources(cpus: int, gpus: int = 0, licences: int = 0, disk_mib: int = 1_024) -> str:
    """The text of `--resources` for a host."""
    rare = {"gpus": gpus, LICENCE: licences}
    usual = f"cpus:{cpus};mem:4096;disk:{disk_mib};ports:[1000-1099]"
    return ";".join([usual, *(f"{name}:{amount}" for name, amount in rare.items() if amount)])


def pool(dice: Dice, name: str) -> File:
    """Draw a pool, with times that are short enough for one day."""
    file: File = {"name": name, "resources": resources(dice.one_of(2, 4)), "max": dice.one_of(1, 1, 2, 3)}
    file |= {"idle_time": "20s", "boot_timeout": "40s", "call_timeout": "5s", "list_delay": "10s"}
    file |= dice.some("pools", 0.3, lifetime=["70s", "70s", "200s"])
    file |= dice.some("pools", 0.15, min=[1], attributes=["rack:c"], isolation=["process"], priority=[1])
    file |= dice.some("pools", 0.15, start_after=["10s"], list_delay=["3s"])
    return file | {"commands": {"launch": "up", "terminate": "down"}}
