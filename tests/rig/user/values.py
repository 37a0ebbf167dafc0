"""What stories are made of. A story has one value of each factor, and the first value of a factor is the plain one.

New values find faults, and more seeds do not. So add a value for each new option, and each fault that a person finds.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple


class Value(NamedTuple):
    """What a value adds to the job. The shell expands $KIT, $LEDGER and the story's other variables in it."""

    options: str = ""
    """For `run` and `submit`."""
    keys: Mapping[str, Any] = {}
    """The same for a job file and for Python."""
    proof: str = ""
    """A line for the shell that succeeds in a task if the value has had its effect."""
    sbatch: str = ""


def _acts(names: str) -> dict[str, Value]:
    """Return values that leave the job as it is, and only change what happens in the plot."""
    return dict.fromkeys(names.split(), Value())


ITEMS = ["lr=0.1", "data/a b.csv", "7"]
_IMAGE_OPTIONS = "--image docker-archive:$KIT/image.tar --volume $LEDGER:$LEDGER --cwd ."
_IMAGE = {"image": "docker-archive:$KIT/image.tar", "volumes": ["$LEDGER:$LEDGER"]}

FACTORS: dict[str, dict[str, Value]] = {
    "fault": _acts("calm history-only drain agent-killed leader-killed host-removed leader-killed-later"),
    "front_end": _acts("submit apply python run cron sbatch service calls actors"),
    "shape": {
        "three": Value("--instances 3", {"instances": 3}, sbatch="--array 0-2"),
        "one": Value(),
        "array": Value("--array 2-8:3", {"array": "2-8:3"}, sbatch="--array 2-8:3"),
        "each": Value("--each", {"each": ITEMS}, 'test -n "$MESOS_ACTOR_ITEM"'),
        "gang": Value("--instances 2 --gang", {"instances": 2, "gang": True}),
        "steps": Value(keys={"instances": 2}),
    },
    "fate": {
        **_acts("success bug forgotten-package cancel cancel-one"),
        "flaky": Value("--retries 1", {"retries": 1}),
        "checkpoint": Value("--requeues 2", {"requeues": 2}),
        "slow": Value("--time-limit 10s", {"time_limit": "10s"}),
    },
    "code": {
        "script": Value("--uri task.sh", {"uris": ["task.sh"]}),
        "nested-script": Value("--uri src/task.sh", {"uris": ["src/task.sh"]}),
        "large-script": Value("--uri task.sh", {"uris": ["task.sh"]}),
        "tree": Value("--uri src/", {"uris": ["src/"]}),
        "archive": Value("--uri src.tgz#extract", {"uris": ["src.tgz#extract"]}),
        "workdir": Value("--workdir src", {"workdir": "src"}),
    },
    "surroundings": {
        "bare": Value(),
        "image": Value(_IMAGE_OPTIONS, {"container": _IMAGE, "cwd": "."}, "test ! -e /usr"),
        "sealed-image": Value(
            f"{_IMAGE_OPTIONS} --read-only --network none --container-type linux",
            {"container": _IMAGE | {"read_only_root": True, "network": "none", "type": "linux"}, "cwd": "."},
            "grep -q ' / [a-z]* ro,' /proc/mounts && ! grep -q eth0 /proc/net/dev",
        ),
        "entrypoint": Value(
            f"{_IMAGE_OPTIONS} --entrypoint /bin/env", {"container": _IMAGE | {"entrypoint": ["/bin/env"]}, "cwd": "."}
        ),
        "all-variables": Value("--env-all", proof='test "$WORD" = sesame'),
        "terminal": Value("--terminal", {"terminal": True}, "test -t 0"),
        "package": Value("--package requirements.txt", {"packages": ["requirements.txt"]}, "python -c 'import solver'"),
        "secret": Value("--secret word", {"secrets": ["word"]}, 'grep -q sesame "$MESOS_ACTOR_SECRETS/word"'),
        "variable": Value("--env WORD", {"pass_env": ["WORD"]}, 'test "$WORD" = sesame'),
        "credential": Value("--credential", {"credential": True}, 'test -n "$MESOS_ACTOR_MASTERS"'),
        "port": Value("--ports 1", {"ports": 1}, 'test -n "$PORT0"'),
        "umask": Value("--key umask=027", {"umask": "027"}, 'test "$(umask)" = 0027'),
        "rlimit": Value("--rlimit nofile:500:500", {"rlimits": {"nofile": 500}}, 'test "$(ulimit -n)" = 500'),
    },
    "setting": {
        "defaults": Value(),
        "sized": Value(
            "--mem 200MiB --disk 100MiB --resource licenses:1",
            {"mem": "200MiB", "disk": "100MiB", "custom_resources": {"licenses": 1}},
        ),
        "placed": Value(
            "--placement spread --constraint isolation==process",
            {"placement": "spread", "constraints": ["isolation==process"]},
        ),
        "modest": Value("--priority -5 --preemptible", {"priority": -5, "preemptible": True}),
        "explicit": Value("--role ads --user nobody", {"role": "ads", "user": "nobody"}),
        "tolerant": Value("--max-failures 2 --no-reuse", {"max_failures": 2, "reuse_container": False}),
        "watched": Value("--health-cmd true --idle-limit 1h", {"health_check": {"shell": "true"}, "idle_limit": "1h"}),
        "resumable": Value(
            "--checkpoint saved --checkpoint-wait 1h",
            {"checkpoint": "saved", "checkpoint_wait": "1h"},
            "mkdir -p saved && echo step >>saved/steps",
        ),
        "abrupt": Value("--stop-signal HUP --kill-grace 1s", {"stop_signal": "HUP", "kill_grace": "1s"}),
        "shell-line": Value("--shell"),
        "one-by-one": Value("--max-running 1", {"max_running": 1}),
        "short-logs": Value("--output-limit 1MiB:2", {"output": "1MiB:2"}),
        "warned": Value(
            "--time-limit 1h --warn-before 3599s --warn-signal WINCH",
            {"time_limit": "1h", "warn_before": "3599s", "warn_signal": "WINCH"},
        ),
        "init": Value(keys={"init": [{"name": "prepare", "shell": "echo prepared"}]}),
        "sidecar": Value(keys={"sidecar": [{"name": "watch", "shell": "echo watching; exec sleep 900"}]}),
    },
    "output": {
        "no-files": Value(),
        "stdout": Value("--stdout out/%a.txt", {"stdout": "out/%a.txt"}, sbatch="-o out/%a.txt -e out/%a.err"),
        "joined-log": Value(
            "--stdout out/%a.txt --stderr out/%a.txt",
            {"stdout": "out/%a.txt", "stderr": "out/%a.txt"},
            sbatch="-o out/%a.txt",
        ),
        "file": Value("--output-file result=out/%a.txt", {"output_files": ["result=out/%a.txt"]}),
        "folder": Value("--output-file results=out/%a", {"output_files": ["results=out/%a"]}),
    },
    "place": _acts("laptop shared-folder"),
    "name": _acts("plain-name dotted-name spaced-name"),
    "namesake": _acts("unique earlier-job later-job teammate"),
    "start": {
        "at-once": Value(),
        "held": Value("--hold --nice 3", {"hold": True, "nice": 3}, sbatch="--hold"),
        "delayed": Value("--start-at 2099-01-01T00:00", {"start_at": 4_070_908_800}, sbatch="--begin now+1hour"),
        "owned": Value("--parent $other", {"parent": "$other"}),
        "after": Value("--after $other", {"after": ["$other"]}, sbatch="--dependency afterok:$other"),
    },
    "meanwhile": _acts("nothing follow early-wait requeue update exec"),
    "repair": _acts("again suggested corrected from-python twice withdrawn in-parts"),
    "fetch": _acts("here elsewhere after-repair by-teammate"),
    "address": _acts("by-number by-name"),
    "sequel": _acts("no-sequel successor definition"),
}
VALUES = {name: value for values in FACTORS.values() for name, value in values.items()}


class Conflict(NamedTuple):
    """No story has one of `these` with one of `those`. A factor's name stands for all its values but the plain one."""

    these: str
    those: str
    reason: str


CONFLICTS = (
    Conflict("submit run python sbatch", "steps", "only a file has several groups"),
    Conflict("submit run", "init sidecar", "these have no option"),
    Conflict("apply cron service calls actors", "variable", "only a command passes variables"),
    Conflict("apply python cron service calls actors", "all-variables shell-line", "these are options only"),
    Conflict("run", "start repair fetch sequel follow early-wait requeue cancel-one later-job", "a run is attended"),
    Conflict("cron", "start output fetch name earlier-job later-job", "a cron job lasts, and saves no files"),
    Conflict("sbatch", "code surroundings setting each gang file folder spaced-name owned", "Slurm has other options"),
    Conflict("sbatch", "flaky checkpoint slow forgotten-package repair fetch definition", "Slurm has other rules"),
    Conflict(
        "service calls actors",
        "shape output name start meanwhile repair fetch sequel earlier-job later-job "
        "forgotten-package cancel cancel-one flaky checkpoint slow modest tolerant watched one-by-one warned "
        "resumable",
        "these are for batches",
    ),
    Conflict("service", "teammate", "the services of a team share their names"),
    Conflict("calls actors", "port terminal placed abrupt init sidecar explicit", "workers lack these"),
    Conflict("calls actors forgotten-package", "image sealed-image entrypoint", "the image has no Python"),
    Conflict("success flaky checkpoint", "repair after-repair", "there is nothing to repair"),
    Conflict("forgotten-package", "repair package", "the package is the repair"),
    Conflict("shell-line", "entrypoint", "a shell line runs /bin/sh, so it is refused beside an entrypoint"),
    Conflict("slow", "requeue update exec package warned", "the time limit would race with these"),
    Conflict("cancel cancel-one slow", "twice", "the rerun would only wait"),
    Conflict("one-by-one", "gang exec", "these need the last instance to run beside the first"),
    Conflict("all-variables", "from-python", "Python passes variables only by name"),
    Conflict("gang", "watched tolerant", "a gang is idle, and fails, only as a whole"),
    Conflict("sealed-image", "sidecar", "the sidecar would have to name its task's network too"),
    Conflict("gang steps", "in-parts", "the instances depend on each other"),
    Conflict("history-only", "repair", "the history has no files, so only the whole command can rerun"),
    Conflict("later-job", "shared-folder sbatch early-wait", "the later job would rightly keep the files"),
    Conflict("variable all-variables", "definition", "a definition has no passed variables"),
)

WITHOUT_VALUE = {
    "--no-env": "it is how every job file runs; tests/cluster/twins compares the two",
    "--masters --key-dir --context --insecure --timeout --failover-timeout": "they say how to reach the cluster",
    "--gpus --gpu-mem": "the hosts have no GPUs",
    "--limit --revocable --revocable-cpus": "the tasks have no cgroups",
    "--exclusive": "the stories of a wave share the hosts, and wait for each other",
    "--interactive": "the user's scripts have no terminal to type into",
    "--pull --pull-secret": "the hosts have no registry of images; the scenario `day` has one",
    "--publish": "the hosts have no bridge",
    "--again --indexes --dry-run": "the repairs and the suggested commands have them",
    "--from-scratch": "no story loses the host of a checkpoint",
    "--json": "it changes only how `submit` prints the number",
    "--table --lines --var": "the client turns them into the items and texts that the stories have",
    "--notify": "the hosts have no mail server",
}
"""The options of `run` and `submit` that no value has, with the reason."""
