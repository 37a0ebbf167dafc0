"""Each key of a batch and of its task, with a value and the effect of that value.

Rows that do not disturb each other share a scene, which is one job. Most effects are seen by the task or in the
commands' output. An effect that needs cgroups, a bridge or minutes is followed as far as the agent's stored launch:
from there on all front ends are one, and the tests of isolation take over.
"""

import os
import signal
from collections.abc import Callable
from operator import attrgetter
from typing import Any, NamedTuple

from mesos_actor.features.calls.lane_tasks import LANE_TASK
from mesos_actor.features.jobs.summary import has_ended
from tests.cluster.front_ends.lab import Lab, Trial
from tests.cluster.real_cluster import until

WAIT = "while :; do sleep 1 & wait $!; done"


class Row(NamedTuple):
    """With `key` set to `value`, `observe` comes to return `expected`. The task first runs `probe`."""

    key: str
    value: Any
    """Or a function that returns the value for a `Lab`."""
    observe: Callable[[Trial], object]
    expected: object = True
    probe: str = ""


class Scene(NamedTuple):
    """Its first row is its subject: a front end that refuses that key does not play the scene."""

    rows: list[Row]
    line: str = WAIT


def prints(key: str, value: Any, probe: str, *texts: str) -> Row:
    """A row whose tasks print these texts, one each, when they run `probe`."""
    return Row(key, value, lambda trial: trial.said(key), list(texts), f'say {key} "$({probe})"; ')


def holds(key: str, value: Any, resource: str, amount: float) -> Row:
    return Row(key, value, lambda trial: trial.task().resources.scalar(resource) / 1_000, amount)


def launches(key: str, value: Any, field: str, expected: object) -> Row:
    return Row(key, value, lambda trial: attrgetter(field)(trial.command()), expected)


def shows(key: str, value: Any, command: str, text: str) -> Row:
    return Row(key, value, lambda trial: text if text in (shown := trial.show(command)) else shown, text)


def hosts(trial: Trial) -> list[str]:
    return sorted(task["hostname"] for task in trial.tasks())


def states_of_attempts(trial: Trial) -> list[str]:
    """A call that ends quickly may make its executor open a lane. A lane that closes again is no attempt."""
    tasks = trial.tasks()
    lanes = [task for task in tasks if task["task_id"].startswith(LANE_TASK) and task["state"] == "FINISHED"]
    return [task["state"] for task in tasks if task not in lanes]


def ends(trial: Trial) -> list[int] | None:
    """The exit statuses of the tasks of a job that has ended."""
    job: Any = trial.job()
    return [int(task["message"].split()[-1]) for task in trial.tasks()] if has_ended(job) else None


def fetches(key: str, value: Any, name: str, text: str) -> Row:
    def read(trial: Trial) -> str:
        trial.show("wait")
        path = trial.cluster.directory / f"{name}-{trial.job()['framework_id']}"
        return path.read_text() if path.exists() else ""

    return Row(key, value, read, text)


def held_job(lab: Lab) -> str:
    return lab.cluster.ok("submit", "--name", "held", "--hold", "--", "true").strip()


def ends_with_parent(trial: Trial) -> bool:
    job: Any = trial.job()
    trial.cluster.cli("cancel", job["labels"]["mesos-actor/parent"])
    return has_ended(job)


def was_mailed(trial: Trial) -> bool:
    trial.cancel()
    mails = trial.lab.shared / "mails"
    return mails.exists() and any("ann@lab" in line and trial.name in line for line in mails.read_text().splitlines())


def after_kill(trial: Trial) -> list[str]:
    if trial.said("ready") and not trial.said("signal"):
        trial.cancel()
    return trial.said("signal")


def is_given_up(trial: Trial) -> bool:
    """Take the task and its launcher away, so that nobody knows the exit status, as after a power cut."""
    (pid,) = until(lambda: trial.said("pid"), "the task runs")
    os.kill(trial.cluster.all_processes.launcher_pid(hosts(trial)[0]), signal.SIGKILL)
    os.kill(int(pid), signal.SIGKILL)
    return until(lambda: "max_agent_losses" in trial.show("why") + trial.read_error(), "it is given up")


def volume_of_store(lab: Lab) -> list[str]:
    file = 'name = "store"\ncpus = 0.1\nshell = "echo rows >data/table; sleep 9999"\nconstraints = ["hostname==h1"]\n'
    lab.cluster.ok("apply", "--wait", lab.cluster.write_file("store.toml", file + 'volume = {name = "data", size = 1}'))
    return ["store.data.0:borrowed"]


def of_image(key: str) -> Callable[[Lab], Any]:
    return lambda lab: lab.image_keys()[key]


def has_workers(trial: Trial) -> bool:
    return bool(trial.cluster.rows("tasks", framework_name=f"helpers-{trial.job()['number']}", state="RUNNING"))


SCENES = {
    "process": Scene(
        [
            holds("cpus", 0.25, "cpus", 0.25),
            holds("mem", "0.5GiB", "mem", 512),
            holds("disk", "100M", "disk", 100),
            holds("custom_resources", {"licence": 1}, "licence", 1),
            prints("ports", 2, "echo ${PORT1:+two}", "two"),
            prints("rlimits", {"nofile": 999}, "ulimit -n", "999"),
            prints("env", {"MODE": 'a {{ "{{" }} b }}'}, "echo $MODE", "a {{ b }}"),
            prints("env_file", "settings.env", "echo $FROM_FILE", "read"),
            prints("secret_env", {"TOKEN": "token"}, "echo $TOKEN", "sesame"),
            prints("credential", True, '"$MESOS_ACTOR_PYTHON" -m mesos_actor jobs >/dev/null; echo $?', "0"),
            prints("workdir", "code", "cat $MESOS_SANDBOX/inner/model", "weights"),
            prints("cwd", "inner", "ls", "model"),
            prints("uris", ["words"], "cat ../words", "pear"),
            prints("template", [{"path": "made", "text": "{{ 6 * 7 }}"}], "cat ../made", "42"),
            prints("user", "daemon", "id -un", "daemon"),
            prints("umask", "027", "umask", "0027"),
            launches("output", "1MiB:3", "output.files", 3),
            launches("oom_kill", "process", "oom_kill", "process"),
            launches("reuse_container", False, "fresh_container", True),
            Row("idle_limit", "1h", lambda trial: trial.task().idle_limit_ms, 3_600_000),
            Row("kill_grace", "1500ms", lambda trial: trial.task().kill_grace_ms, 1_500),
            Row("readiness_check", {"shell": "true", "delay": 0}, lambda trial: trial.tasks()[0]["healthy"]),
        ]
    ),
    "job": Scene(
        [
            Row("role", "ads/web", lambda trial: [task["role"] for task in trial.tasks()], ["ads/web"]),
            prints("terminal", True, "test -t 0 && echo yes", "yes"),
            Row("priority", -3, lambda trial: trial.job()["labels"].get("mesos-actor/priority"), "-3"),
            Row("preemptible", True, lambda trial: "mesos-actor/preemptible" in trial.job()["labels"]),
            Row("nice", 7, lambda trial: trial.job()["labels"].get("mesos-actor/nice"), "7"),
            Row("failover_timeout", "2h", lambda trial: trial.job()["failover_timeout_ms"], 7_200_000),
            Row("service", [{"name": "helpers", "shell": "sleep 9999"}], has_workers),
            Row("parent", held_job, ends_with_parent),
        ]
    ),
    "private-image": Scene(
        [
            prints("container.image", of_image("container.image"), "ls /version", "/version"),
            launches("container.pull_secret", "login", "pull_secret", "login"),
            prints("container.volumes", of_image("container.volumes"), "cat /data/set", "faces"),
            prints("secrets", ["token"], "cat $MESOS_ACTOR_SECRETS/token", "sesame"),
            prints("container.hostname", "box", "uname -n", "box"),
            prints("container.read_only_root", True, "touch /new 2>&1 | grep -o Read-only", "Read-only"),
            prints("container.dropped_capabilities", ["ALL"], "grep -c 'CapBnd:.0*$' /proc/self/status", "1"),
            launches("container.user", "0", "container.user", "0"),
            launches("container.type", "linux", "container.type", "linux"),
            launches("container.pull", "always", "container.pull", "always"),
            launches("container.init", True, "container.init", True),
            launches("container.healthcheck", False, "container.healthcheck", False),
            launches("container.ephemeral", ["/cache"], "container.ephemeral", ("/cache",)),
            prints("container.entrypoint", ["/data/enter"], "echo $ENTERED", "yes"),
        ]
    ),
    "network": Scene([prints("container.network", "none", "grep -c : /proc/net/dev", "1")]),
    "publish": Scene(
        [
            shows("container.publish", ["81:80"], "why", "port 81"),
            shows("container.network", "bridge", "why", "port 81"),
        ]
    ),
    "lost-host": Scene([Row("max_agent_losses", 1, is_given_up)], "say pid $$; exec sleep 9999"),
    "packages": Scene(
        [
            prints(
                "packages",
                lambda lab: ["--no-index", f"--find-links {lab.shared}", "solver"],
                "python -c 'import solver'; echo $?",
                "0",
            )
        ]
    ),
    "sidecars": Scene(
        [
            prints("init", [{"name": "first", "shell": "echo before >both/init"}], "cat both/init", "before"),
            prints(
                "sidecar",
                [{"name": "side", "shell": "echo beside >both/side; sleep 9999", "group_volumes": ["both"]}],
                "until grep -s . both/side; do sleep 0.1; done",
                "beside",
            ),
            prints("group_volumes", ["both"], "echo both/*", "both/init both/side"),
        ]
    ),
    "mounts": Scene([prints("mounts", volume_of_store, "cat borrowed/table", "rows")]),
    # A task may land on the right host by chance, but not on both.
    "first-host": Scene([Row("constraints", ["hostname==h1"], hosts, ["h1"])]),
    "second-host": Scene([Row("constraints", ["hostname==h2"], hosts, ["h2"])]),
    "small-gpu": Scene([Row("gpu_model", "t4", hosts, ["h1"]), prints("gpus", 1, "echo $CUDA_VISIBLE_DEVICES", "0")]),
    "large-gpu": Scene([Row("gpu_mem", "24GiB", hosts, ["h2"]), prints("gpus", 1, "echo $CUDA_VISIBLE_DEVICES", "0")]),
    "exclusive": Scene([holds("exclusive", True, "cpus", 4)]),
    "limits": Scene([shows("limits", {"pids": 50}, "why", "limits")]),
    "revocable": Scene([shows("revocable", True, "why", "revocable")]),
    "hold": Scene([shows("hold", True, "why", "release")]),
    "start-at": Scene([shows("start_at", 4_070_952_000, "why", "It starts later")]),
    "after": Scene([shows("after", lambda lab: [held_job(lab)], "why", "It waits for job")]),
    "time-limit": Scene([Row("time_limit", "2s", lambda trial: "time limit" in trial.read_error())]),
    "warning": Scene(
        [
            Row("warn_before", "10m", lambda trial: attrgetter("warning.before_ms")(trial.task()), 600_000),
            Row("warn_signal", "HUP", lambda trial: attrgetter("warning.signal")(trial.task()), 1),
            Row("time_limit", "1h", lambda trial: trial.task().max_completion_ms, 3_600_000),
        ]
    ),
    "stop": Scene(
        [Row("stop_signal", "USR2", after_kill, ["USR2"])], f"trap 'say signal USR2; exit' USR2; say ready now; {WAIT}"
    ),
    "notify": Scene([Row("notify", "ann@lab", was_mailed)]),
    "unhealthy": Scene(
        [
            Row(
                "health_check",
                {"shell": "false", "delay": 0, "grace": 0, "consecutive_failures": 1},
                lambda trial: any("Health check failed" in task["message"] for task in trial.tasks()),
            )
        ]
    ),
    "retries": Scene([Row("retries", 1, states_of_attempts, ["FAILED"] * 2)], "false"),
    "requeues": Scene([Row("requeues", 2, ends, [75, 75, 75])], "exit 75"),
    "checkpoint": Scene(
        [
            Row("checkpoint", "out", ends, [75, 7]),
            Row("checkpoint_wait", "1h", ends, [75, 7]),
            Row("requeues", 1, ends, [75, 7]),
        ],
        "test -e out/saved && exit 7; touch out/saved; exit 75",
    ),
    "files": Scene(
        [
            fetches("stdout", "out-%j", "out", "1\n"),
            fetches("stderr", "err-%j", "err", "2\n"),
            fetches("output_files", ["made=made-%j"], "made", "3\n"),
        ],
        "echo 1; echo 2 >&2; echo 3 >made",
    ),
    "spread": Scene(
        [prints("instances", 2, "echo $MESOS_ACTOR_INDEX", "0", "1"), Row("placement", "spread", hosts, ["h1", "h2"])]
    ),
    "pack": Scene(
        [
            Row("placement", "pack", lambda trial: hosts(trial) in (["h1", "h1"], ["h2", "h2"])),
            prints("instances", 2, "echo $MESOS_ACTOR_INDEX", "0", "1"),
        ]
    ),
    "each": Scene(
        [
            prints("each", ["a", "b"], "echo $MESOS_ACTOR_ITEM", "b"),
            prints("indexes", [1], "echo $MESOS_ACTOR_INDEX", "1"),
        ]
    ),
    "table": Scene([prints("table", "runs.csv", "echo {seed}", "7")]),
    "array": Scene(
        [
            prints("array", "5-7", "echo $MESOS_ACTOR_INDEX", "5"),
            Row("max_running", 1, ends, [1]),
            Row("max_failures", 0, ends, [1]),
        ],
        "false",
    ),
    "gang": Scene(
        [
            prints("start_timeout", "1h", "echo started", "started", "started"),
            prints("gang", True, "echo $RANK", "0", "1"),
            prints("instances", 2, "echo $WORLD_SIZE", "2", "2"),
        ]
    ),
}
