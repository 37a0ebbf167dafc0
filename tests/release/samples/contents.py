"""What a sample holds: one of everything, put there by the release's own commands and Python API.

Samples that exist never change. So when a release stores something new, add a step for the releases from that one on,
and leave the names and values of the other steps alone: `test_samples.py` looks for them in every sample.
"""

import re
from typing import Any

import tomli_w

from mesos_actor.protocol.releases import Release
from tests.cluster.real_cluster import until
from tests.isolation.images.image_files import archive, blobs_of, link, member, sha
from tests.release.samples.machine import AGENTS, MASTER, Machine

TEN_YEARS = "3650d"
"""The longest that settings let anything be kept. Ten years after a sample was made, its ended jobs expire."""
REGISTRY = "127.0.0.1:5000"
LARGE_ITEMS = [f"{index} " + "large " * 10_000 for index in range(10)]
"""Together more than the 512 KiB of one chunk of a submission."""
TALLY_STEPS = 5_000
"""Each step is an entry in the registry's log, and a snapshot comes after this many entries."""
FIRST_WITH_CHECKPOINTS = Release(0, 7)

TEAMS = """
[teams.lab]
members = ["ann", "robot"]
users = [":agent"]
guarantee = "cpus:1"
limit = "cpus:64"
each_user = "cpus:32"
weight = 2.5

[people.olga]
rights = ["view", "hosts"]

[roles."lab/course"]
limit = "cpus:2"
default_time = "1h"
max_time = "2d"
"""
SMALL = "--cpus 0.1 --mem 32"
FIRST_OF_TWO_FAILS = {"name": "pair", "instances": 2, "max_running": 1, "shell": "test $MESOS_ACTOR_INDEX = 1"}
"""A group of tasks that leaves `mem` and `max_failures` to the defaults, and shows both when it runs."""


def fill(machine: Machine, release: Release) -> None:
    """Start a cluster, and fill it. The master and `AGENTS` still run afterwards."""
    start_cluster(machine)
    add_actor_and_snapshot(machine)
    add_people(machine)
    add_results_of_a_removed_host(machine)
    add_plans_for_hosts(machine, release)
    add_service(machine)
    add_cron_jobs(machine)
    add_ended_batches(machine)
    add_held_batches(machine)
    add_slurm_jobs(machine)
    add_image(machine)
    machine.shell("python /srv/programs/visitor.py")
    if release >= FIRST_WITH_CHECKPOINTS:
        add_interrupted_training(machine)


def fill_sparsely(machine: Machine) -> None:
    """Start a cluster of 0.3 with the agent north, and let it run one job and hold one."""
    start_master(machine)
    write_agent_settings(machine, "north", 5051, keys="operator")
    machine.start("north")
    machine.cli("wait " + machine.cli(f"submit --name finished {SMALL} -- echo done"))
    machine.cli(f"submit --name held --hold {SMALL} -- echo released")


def write_settings(machine: Machine, name: str, settings: dict[str, Any]) -> None:
    common = {"masters": [MASTER], "advertise": "127.0.0.1", "work_dir": f"/srv/work/{name}"}
    path = machine.directory / f"etc/{name}.toml"
    path.parent.mkdir(exist_ok=True)
    path.write_text(tomli_w.dumps(common | settings))


def write_agent_settings(machine: Machine, name: str, port: int, keys: str) -> None:
    settings = {
        "as": "agent",
        "hostname": name,
        "port": port,
        "key_dir": f"/srv/keys/{keys}",
        "isolation": "process",
        "resources": "cpus:8;mem:8192;disk:1024;ports:[31000-31099]",
        "attributes": f"rack:{name}",
        "volume_roots": ["/usr"],
        "insecure_registries": [REGISTRY],
        "agent": {"gc_delay": TEN_YEARS},
    }
    write_settings(machine, name, settings)


def start_master(machine: Machine, **ages: str) -> None:
    settings = {"as": "master", "port": 5050, "key_dir": "/srv/keys/operator", "http": True, "master": ages}
    write_settings(machine, "master", settings)
    machine.cli("init")
    machine.start("master", options=["--initialize"])


def invite(machine: Machine, whom: str) -> str:
    """The token of a new invitation."""
    return re.search(r"mesos-actor join (\S+)", machine.cli(f"invite {whom}"))[1]


def apply(machine: Machine, definition: dict[str, Any], options: str = "") -> None:
    machine.cli(f"apply - {options}", user="ann", stdin=tomli_w.dumps(definition))


def start_cluster(machine: Machine) -> None:
    start_master(machine, registry_max_age=TEN_YEARS, history_max_age=TEN_YEARS, results_max_age=TEN_YEARS)
    for port, name in enumerate(AGENTS, start=5051):
        add_agent(machine, name, port)
    machine.cli("cordon spare --reason 'a loud fan'")  # so tasks run on north


def add_agent(machine: Machine, name: str, port: int) -> None:
    write_agent_settings(machine, name, port, keys=name)
    machine.cli(f"join {invite(machine, 'agent')} --no-start --config /srv/etc/{name}.toml", user=name)
    machine.start(name)


def add_actor_and_snapshot(machine: Machine) -> None:
    """The actor's writes make the registry take a snapshot. That comes early, so that all later steps have to be read
    from the commands in the log."""
    machine.shell("python /srv/programs/spawn_tally.py")
    for _ in range(TALLY_STEPS // 500):  # one command for all steps would outlast our patience
        machine.shell("python /srv/programs/ask_tally.py 500")
    until(lambda: any(machine.directory.glob("work/master/master/registry/snapshot*")), "a snapshot")


def add_people(machine: Machine) -> None:
    machine.cli("apply -", stdin=TEAMS)
    machine.cli(f"join {invite(machine, 'user ann')}", user="ann")
    machine.shell("mesos-actor init --http robot > /srv/keys/robot.secret")
    machine.cli("secret set password", user="ann", stdin="swordfish")


def add_results_of_a_removed_host(machine: Machine) -> None:
    add_agent(machine, "leaver", 5059)
    options = f"--name saved {SMALL} --constraint rack==leaver --output-file saved.txt"
    machine.cli(f"submit {options} --shell -- 'echo saved log; echo saved file > saved.txt'", user="ann")
    await_end(machine, "saved")

    machine.cli("drain leaver --mark-gone --watch")
    machine.stop("leaver")
    machine.shell("rm -r /srv/work/leaver /srv/keys/leaver /srv/etc/leaver.toml")


def await_end(machine: Machine, name: str) -> None:
    """Unlike `wait`, leave the job's output files where they are."""
    until(lambda: name in [job["name"] for job in machine.json("jobs --state finished")], f"the end of {name}")


def add_plans_for_hosts(machine: Machine, release: Release) -> None:
    reserve = "reserve" if release == Release(0, 4) else "reservation add"
    machine.cli(f"{reserve} spare 'cpus:1;mem:64' --role lab/course --label purpose=exam")
    machine.cli("maintenance schedule spare --start 2126-01-01T00:00 --duration 2h")

    commands = {"launch": "false", "terminate": "true"}
    pool = {"name": "rented", "resources": "cpus:8;mem:8192", "max": 1, "commands": commands}
    machine.cli("apply -", stdin=tomli_w.dumps(pool))


def add_service(machine: Machine) -> None:
    """The service serves its volume by HTTP. Only its first version writes there."""
    # Without a job on the first ports, a service that has forgotten its ports would get the same ones by chance.
    machine.cli(f"submit --name cancelled {SMALL} --ports 5 -- sleep 999")
    until(lambda: [task["state"] for task in machine.json("tasks cancelled")] == ["RUNNING"], "the taken ports")

    serve = "exec /usr/bin/python3 -m http.server --bind 127.0.0.1 --directory data $PORT_HTTP"
    service = {
        "name": "store",
        "cpus": 0.1,
        "ports": ["http", "admin"],
        "volume": {"name": "data", "size": 16},
        "labels": {"purpose": "sample"},
        "shutdown_delay": 0,
    }
    apply(machine, service | {"shell": f"echo kept in the volume > data/note.txt; {serve}"}, "--wait")
    apply(machine, service | {"shell": serve}, "--wait")
    machine.cli("cancel cancelled")


def add_cron_jobs(machine: Machine) -> None:
    """The clock starts no run in a test: one job is suspended, and the other is due for ten seconds in four years."""
    cron = {"name": "leap-day", "schedule": "0 3 29 2 *", "time_zone": "Europe/Berlin", "starting_deadline": "10s"}
    task = {"name": "report", "cpus": 0.1, "mem": 32}
    apply(machine, cron | {"task": [task | {"shell": "echo first version"}]})
    machine.cli("cron trigger leap-day", user="ann")
    machine.cli("wait leap-day", user="ann")
    apply(machine, cron | {"task": [task | {"shell": "echo second version"}]})

    apply(machine, {"name": "cron-defaults", "schedule": "0 0 29 2 *", "task": [FIRST_OF_TWO_FAILS]})
    machine.cli("cron suspend cron-defaults", user="ann")


def add_ended_batches(machine: Machine) -> None:
    machine.shell("mkdir project; echo from the workdir > project/input.txt; echo 'echo from the sent file' > sent.sh")

    options = f"--name finished {SMALL} --instances 2 --workdir project --output-file result.txt=result-%a.txt"
    line = "echo log of $MESOS_ACTOR_INDEX; (echo $MESOS_ACTOR_INDEX; cat input.txt) > result.txt"
    machine.cli(f"submit {options} --shell -- '{line}'", user="ann")
    await_end(machine, "finished")

    machine.cli(f"submit --name direct {SMALL} --stdout direct.txt -- echo straight to a file", user="ann")
    machine.cli("wait direct", user="ann")

    line = "test $MESOS_ACTOR_INDEX = 0 -o -e /srv/home/repaired && sh sent.sh"
    options = f"--name failed {SMALL} --instances 2 --max-running 1 --uri sent.sh"
    machine.cli(f"submit {options} --shell -- '{line}'", user="ann")
    assert machine.attempt("mesos-actor wait failed", user="ann").status == 1


def add_held_batches(machine: Machine) -> None:
    line = "sh sent.sh; echo $COLOUR $PASSED; cat $MESOS_ACTOR_SECRETS/password"
    options = f"--name held --hold {SMALL} --uri sent.sh --env COLOUR=green --env PASSED --secret password"
    machine.shell(f"PASSED=along mesos-actor submit {options} --shell -- '{line}'", user="ann")
    machine.cli(f"submit --name dependent --after held {SMALL} -- echo after held", user="ann")

    machine.shell("echo from the held workdir > project/input.txt")
    machine.cli(f"submit --name held-workdir --hold {SMALL} --workdir project -- cat input.txt", user="ann")
    machine.shell("rm -r project sent.sh")  # from now on only the cluster has them

    task = {
        "name": "item",
        "cpus": 0.1,
        "mem": 32,
        "each": LARGE_ITEMS,
        "shell": 'echo "$MESOS_ACTOR_ITEM" | sha256sum',
    }
    apply(machine, {"name": "large", "hold": True, "task": [task]})
    apply(machine, {"name": "defaults", "hold": True, "task": [FIRST_OF_TWO_FAILS]})


def add_slurm_jobs(machine: Machine) -> None:
    machine.cli("slurm install /srv/bin")
    script = '#!/bin/sh\necho "$SLURM_JOB_NAME $COLOUR"\nsrun echo a step\n'
    sbatch = "COLOUR=blue sbatch --mem 128 --output %x.out"
    machine.shell(f"{sbatch} --job-name slurm-ended --wait", user="ann", stdin=script)
    machine.shell(f"{sbatch} --job-name slurm-held --hold", user="ann", stdin=script)


def add_image(machine: Machine) -> None:
    """Pull an image from a registry that is gone afterwards. The image takes its programs from the host's /usr."""
    links = [link(name, f"usr/{name}") for name in ("bin", "lib", "lib64")]
    manifest, blobs = blobs_of([archive(member("usr"), member("note.txt", b"from the image\n"), *links)])
    repository = machine.directory / "tmp/registry/v2/tiny"
    for folder in ("blobs", "manifests"):
        (repository / folder).mkdir(parents=True)
    for digest, blob in blobs.items():
        (repository / "blobs" / digest).write_bytes(blob)
    (repository / "manifests" / sha(manifest)).write_bytes(manifest)

    serve = "python -m http.server --bind 127.0.0.1 --directory /srv/tmp/registry 5000"
    machine.spawn("registry", serve.split())
    until(lambda: machine.attempt(f"python /srv/programs/get.py http://{REGISTRY}/v2/").status == 0, "the registry")

    image = f"{REGISTRY}/tiny@{sha(manifest)}"
    (machine.home / "image.txt").write_text(image)
    machine.cli(f"run --name image {SMALL} --image {image} --volume /usr:/usr:ro -- /bin/cat /note.txt")


def add_interrupted_training(machine: Machine) -> None:
    line = "if [ -e out/step ]; then echo from step $(cat out/step); else echo 7 > out/step; echo saved; sleep 999; fi"
    machine.cli(f"submit --name training {SMALL} --checkpoint out --shell -- '{line}'", user="ann")
    until(lambda: "saved" in machine.attempt("mesos-actor logs training").out, "the checkpoint")

    machine.cli("hold training", user="ann")
    machine.cli("requeue training", user="ann")
    until(lambda: machine.json("show training")["job"]["progress"]["running"] == 0, "the interruption")
