"""A member's cluster with a private registry, and one way to start a line of shell through each front end."""

import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any, NamedTuple

import mesos_actor
from mesos_actor import InvalidInput
from mesos_actor.features.jobs.specs import front_ends
from mesos_actor.features.jobs.specs.options import JOB_KEYS
from mesos_actor.features.jobs.summary import has_ended, kind_of
from mesos_actor.protocol.messages.records import TaskRecord
from mesos_actor.runtime.store import connect_to_read
from mesos_actor.transport.codec import decode_record
from tests.cluster.members import UNIX_USER, invite
from tests.cluster.real_cluster import FIRST_PORT, H2_PORTS, MESOS_ACTOR, ROOT, Cluster, until
from tests.features.workers.shell.wheels import write_wheel
from tests.isolation.images.fake_registry import Registry
from tests.isolation.images.image_files import archive, blobs_of, link, member

Keys = dict[str, Any]
"""A job's keys side by side, with `container.image` for the key `image` of the table `container`."""
Program = str | list[str]
"""The value of `shell`, or that of `command`."""

PYTHON_FOLDERS = sorted({"/usr", str(ROOT), sys.prefix, sys.base_prefix})
"""The image is nearly empty, and mounts these to have a shell and this Python."""


class Lab:
    """Two hosts with different GPUs. `shared` is a folder that the tasks see too."""

    def __init__(self, cluster: Cluster, registry: Registry, shared: Path) -> None:
        self.cluster = cluster
        self.registry = registry
        self.shared = shared
        self.image = f"{registry.host}/team/app:v1"
        self._numbers = itertools.count()
        self._write_files()
        registry.token = "token"
        registry.user = ("ann", "secret")
        self.push("1")

        cluster.start_master(env={"MESOS_ACTOR_MAIL_PROGRAM": str(shared / "mail")})
        roots = ("--volume-roots", ",".join([*PYTHON_FOLDERS, str(shared)]))
        for name, card, port in (("h1", "t4;gpu_mem:16384", FIRST_PORT), ("h2", "a100;gpu_mem:40960", H2_PORTS[0])):
            resources = f"cpus:4;mem:4096;disk:4096;gpus:1;licence:1;ports:[{port}-{port + 19}]"
            cluster.start_agent(name, *roots, "--attributes", f"gpu:{card}", resources=resources)

        users = f"{UNIX_USER},daemon"
        cluster.ok("access", "set", "@ads", "--members", "alice", "--roles", "ads,ads/web,ads/short", "--users", users)
        member_env = invite(cluster, "alice")
        for name, value in (("login", "ann:secret"), ("token", "sesame")):
            command = [*MESOS_ACTOR, "secret", "set", name, "--role", "ads"]
            subprocess.run(command, input=value, text=True, env=cluster.environment(), check=True)
        cluster.ok("time-limit", "set", "--role", "ads/short", "--default", "2s", "--max", "2h")
        cluster.ok("slurm", "install", str(cluster.directory / "bin"))
        cluster.user_env = member_env
        self.access: dict[str, Any] = {"masters": cluster.masters, "key_dir": member_env["MESOS_ACTOR_KEY_DIR"]}

    def _write_files(self) -> None:
        (self.cluster.directory / "code/inner").mkdir(parents=True)
        self.cluster.write_file("code/inner/model", "weights")
        self.cluster.write_file("code/queue.py", "raise ImportError('a worker must not import this')")
        self.cluster.write_file("code/tqdm.py", "ORIGIN = 'workdir'")
        self.cluster.write_file("words", "pear")
        self.cluster.write_file("settings.env", "FROM_FILE=read")
        self.cluster.write_file("runs.csv", "rate,seed\n0.1,7\n")
        self.cluster.write_file("night.sh", "#SBATCH -c 4")
        self.shared.chmod(0o777)
        write_wheel(self.shared)
        (self.shared / "set").write_text("faces")
        (self.shared / "mail").write_text(f'#!/bin/sh\necho "$@" >>{self.shared}/mails')
        (self.shared / "enter").write_text('#!/bin/sh\nENTERED=yes exec "$@"')
        for program in ("mail", "enter"):
            (self.shared / program).chmod(0o755)

    def push(self, version: str) -> None:
        """Move the image's tag to an image whose file `/version` has this text."""
        links = [link(name, f"usr/{name}") for name in ("bin", "lib", "lib64")]
        code = [member(f"app/{name}.py", b"ORIGIN = 'image'") for name in ("queue", "tqdm", "baked")]
        layer = archive(*links, *code, member("version", version.encode()))
        manifest, blobs = blobs_of([layer], Env=["PATH=/bin"], WorkingDir="/app")
        self.registry.blobs |= blobs
        self.registry.tags = {"v1": manifest}

    def image_keys(self) -> Keys:
        """The private image, with the data folder at `/data`."""
        volumes = [f"{folder}:{folder}:ro" for folder in PYTHON_FOLDERS] + [f"{self.shared}:/data:ro"]
        return {"container.image": self.image, "container.pull_secret": "login", "container.volumes": volumes}

    @contextlib.contextmanager
    def start(self, way: str, line: str, keys: Keys) -> Iterator[Trial]:
        """Run `line`, in which `say KEY TEXT` reports something, until the block ends. Raises InvalidInput."""
        trial = Trial(self, f"{way}{next(self._numbers)}")
        with trial.cleanup, contextlib.chdir(self.cluster.directory):
            trial.cleanup.callback(trial.cancel)
            line = f'say() {{ echo "{trial.name}:$*"; }}; {line}'
            WAYS[way].start(trial, _as_words(line) if "container.entrypoint" in keys else line, keys)
            yield trial


class Trial:
    """What can be seen of one job."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.cluster = lab.cluster
        self.name = name
        self.warnings = ""
        self.cleanup = contextlib.ExitStack()
        self.read_error: Callable[[], str] = lambda: " ".join(task["message"] for task in self.tasks())
        """What the user is told about the end of the work."""

    def said(self, key: str) -> list[str]:
        """The texts of `say KEY TEXT` in all its tasks, sorted."""
        prefix = f"{self.name}:{key} "
        logs = self.cluster.directory.glob(f"h?/agent/sandboxes/{self.job()['framework_id']}/*/stdout")
        lines = [line for log in logs for line in log.read_text().splitlines()]
        return sorted(line.removeprefix(prefix) for line in lines if line.startswith(prefix))

    def _jobs(self) -> list[Any]:
        return [
            job for name in (self.name, f"actors-{self.name}") for job in self.cluster.rows("frameworks", name=name)
        ]

    def job(self) -> dict[str, Any]:
        """Its row; for a cron job, that of the run."""
        found: dict[str, Any] = until(lambda: [job for job in self._jobs() if kind_of(job) != "cron"], "a job")[0]
        return found

    def tasks(self) -> list[dict[str, Any]]:
        return self.cluster.rows("tasks", framework_id=self.job()["framework_id"])

    def show(self, command: str) -> str:
        """What `mesos-actor COMMAND JOB` prints, on one line."""
        ended = self.cluster.cli(command, str(self.job()["number"]))
        return " ".join((ended.out + ended.err).split())

    def task(self) -> mesos_actor.Task:
        """Its main task, as its agent has stored it."""
        return until(lambda: list(self._stored_tasks()), "a stored task")[0]

    def _stored_tasks(self) -> Iterator[mesos_actor.Task]:
        framework_id = self.job()["framework_id"]
        for path in self.cluster.directory.glob("h?/agent/state.sqlite3"):
            with contextlib.closing(connect_to_read(path)) as database:
                rows = database.execute("SELECT record FROM kept WHERE key LIKE 'task/%'").fetchall()
            for record in (decode_record(data) for (data,) in rows):
                if isinstance(record, TaskRecord) and record.framework_id == framework_id and not record.task.sidecar:
                    yield record.task

    def command(self) -> Any:
        """The command that its agent has launched: its own, or its worker's."""
        task = self.task()
        return task.executor.command if task.executor else task.command

    def cancel(self) -> None:
        for job in self._jobs():
            if not has_ended(job):
                self.cluster.cli("cancel", str(job["number"]))


# -- the front ends --------------------------------------------------------------------------------------------------

OPTIONS = {
    "constraints": "constraint",
    "uris": "uri",
    "secrets": "secret",
    "packages": "package",
    "limits": "limit",
    "rlimits": "rlimit",
    "custom_resources": "resource",
    "output": "output-limit",
    "output_files": "output-file",
    "container.volumes": "volume",
    "container.type": "container-type",
    "container.read_only_root": "read-only",
    **{f"container.{key}": key for key in ("image", "network", "publish", "pull", "pull_secret", "entrypoint")},
}
"""The options that are not named like their keys."""


def _as_words(program: Program) -> list[str]:
    return ["/bin/sh", "-c", program] if isinstance(program, str) else program


def _as_key(program: Program) -> Keys:
    return {"shell" if isinstance(program, str) else "command": program}


def _as_toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {_as_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_as_toml, value)) + "]"
    return json.dumps(value)


def _words(trial: Trial, command: str, line: Program, keys: Keys) -> list[str]:
    known = re.findall(r"^  (?:-., )?(--[\w-]+)", trial.cluster.ok(command, "--help"), re.MULTILINE)
    words = [command, "--name", trial.name]
    for key, value in keys.items():
        option = "--" + OPTIONS.get(key, key).replace("_", "-")
        if option not in known:
            words += ["--key", f"{key}={_as_toml(value)}"]
        elif value is True or key == "each":
            words.append(option)
        elif key == "env":  # the option takes its value as typed, and so needs no escape
            words += [f"--env={name}={item.replace('{{ "{{" }}', '{{')}" for name, item in value.items()]
        elif isinstance(value, dict):
            words += [f"{option}={name}:{item}" for name, item in value.items()]
        elif isinstance(value, list):
            words += [f"{option}={item}" for item in value]
        else:
            words.append(f"{option}={'2099-01-01T00:00' if key == 'start_at' else value}")
    words += ["--shell", "--", line] if isinstance(line, str) else ["--", *line]
    return [*words, ":::", *keys["each"]] if "each" in keys else words


def _nested(keys: Keys) -> dict[str, Any]:
    nested: dict[str, Any] = {}
    for key, value in keys.items():
        outer, _, name = key.rpartition(".")
        table = nested.setdefault(outer, {}) if outer else nested
        table[name] = value
    return nested


def _split(keys: Keys, *more: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the keys of the job, which include `more`, and those of its task."""
    of_task = _nested(keys)
    of_job = {key: of_task.pop(key) for key in (*JOB_KEYS, *more) if key in of_task}
    return of_job, of_task


def _type(trial: Trial, *words: str) -> None:
    ended = trial.cluster.cli(*words)
    trial.warnings += ended.err
    if ended.status:
        raise InvalidInput(ended.err)


def _run(trial: Trial, line: Program, keys: Keys) -> None:
    process = trial.cluster.spawn_cli(*_words(trial, "run", line, keys))
    until(lambda: not process.is_alive() or trial.cluster.rows("frameworks", name=trial.name), "run has begun")
    if not trial.cluster.rows("frameworks", name=trial.name):
        raise InvalidInput(process.ended().err)
    trial.read_error = process.err


def _submit(trial: Trial, line: Program, keys: Keys) -> None:
    _type(trial, *_words(trial, "submit", line, keys))


def _apply(trial: Trial, file: dict[str, Any]) -> None:
    _type(trial, "apply", trial.cluster.write_file("job.json", json.dumps(file | {"name": trial.name})))


def _batch(trial: Trial, line: Program, keys: Keys, **timing: object) -> None:
    of_job, of_task = _split(keys)
    _apply(trial, of_job | timing | {"task": [of_task | {"name": "t"} | _as_key(line)]})


def _cron(trial: Trial, line: Program, keys: Keys) -> None:
    notices = {"notify_every_run": True} if "notify" in keys else {}
    _batch(trial, line, keys, schedule="0 0 29 2 *", **notices)
    _type(trial, "cron", "trigger", trial.name)


def _service(trial: Trial, line: Program, keys: Keys) -> None:
    _apply(trial, _nested(keys) | _as_key(line) | {"shutdown_delay": 0})


def _jobs(trial: Trial, line: Program, keys: Keys) -> None:
    mesos_actor.Jobs(**trial.lab.access).submit(line, name=trial.name, **_nested(keys))


def _commands(trial: Trial, line: Program, keys: Keys) -> None:
    of_job, of_task = _split(keys, "workdir")
    commands = trial.cleanup.enter_context(mesos_actor.Commands(name=trial.name, **trial.lab.access, **of_job))
    if keys.keys() & {"start_timeout", "placement"}:
        commands.start_gang([line, line], **of_task)
    else:
        done = commands.start(line, **of_task).done
        trial.read_error = lambda: done.result().message if done.done() else ""


def _python_for(keys: Keys) -> str | None:
    return sys.executable if "container.image" in keys else None


def _calls(trial: Trial, line: Program, keys: Keys) -> None:
    pool = mesos_actor.ClusterExecutor(name=trial.name, python=_python_for(keys), **trial.lab.access, **_nested(keys))
    trial.cleanup.callback(pool.shutdown)
    trial.cleanup.callback(pool.kill_workers)
    future: Future[Any] = pool.submit(lambda words: os._exit(subprocess.call(words)), _as_words(line))
    trial.read_error = lambda: str(future.exception()) if future.done() else ""


def _actors(trial: Trial, line: Program, keys: Keys) -> None:
    words = _as_words(line)

    class Shell(mesos_actor.Actor):
        def on_start(self) -> None:
            self.process = subprocess.Popen(words)

    of_job, of_task = _split(keys, "workdir")
    actors = mesos_actor.Cluster(namespace=trial.name, python=_python_for(keys), **trial.lab.access, **of_job)
    actor = trial.cleanup.enter_context(actors).spawn(Shell, **of_task)
    trial.read_error = lambda: actors.info(actor).reason


class Way(NamedTuple):
    """How a user reaches a front end."""

    front_end: front_ends.FrontEnd
    start: Callable[[Trial, Program, Keys], None]

    def refusal(self, key: str) -> str:
        """Why the front end refuses the key; empty if it takes the key."""
        return next((reason for keys, reason in self.front_end.refusals.items() if key in keys.split()), "")


WAYS = {
    "run": Way(front_ends.RUN, _run),
    "submit": Way(front_ends.BATCH, _submit),
    "batch": Way(front_ends.BATCH, _batch),
    "cron": Way(front_ends.CRON, _cron),
    "service": Way(front_ends.SERVICE, _service),
    "jobs": Way(front_ends.BATCH, _jobs),
    "commands": Way(front_ends.COMMANDS, _commands),
    "calls": Way(front_ends.CALLS, _calls),
    "actors": Way(front_ends.ACTORS, _actors),
}
