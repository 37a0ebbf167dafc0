"""What any release has stored opens in this one: each sample answers as it did, and all that it holds can be used.

`samples/contents.py` says how each thing came into the samples.
"""

import hashlib
import json

import pytest

from mesos_actor import __version__
from mesos_actor.protocol.releases import THIS, Release
from tests.cluster.real_cluster import until
from tests.release.samples import answers
from tests.release.samples.archives import OLDEST, sampled_releases, unpack
from tests.release.samples.contents import FIRST_WITH_CHECKPOINTS, LARGE_ITEMS, SMALL, TALLY_STEPS
from tests.release.samples.machine import AGENTS, MASTER, booted

MIB = 1 << 20
FIRST_TO_KEEP_PORTS = FIRST_TO_NOTE_INODES = Release(0, 6)


def test_every_release_has_a_sample():
    last = THIS.minor - 1 if ".dev" in __version__ else THIS.minor
    expected = {Release(THIS.major, minor) for minor in range(OLDEST.minor, last + 1)}

    assert expected - set(sampled_releases()) == set(), "make it with: python -m tests.release.samples.fill"


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.usefixtures("possible_machine")
@pytest.mark.parametrize(
    ("release", "source"),
    [
        *((release, "directories") for release in sampled_releases()),
        *(pytest.param(release, "backup", marks=pytest.mark.thorough) for release in sampled_releases()[:-1]),
        (sampled_releases()[-1], "backup"),
    ],
    ids=str,
)
def test_sample_opens_whole(release, source, tmp_path):
    is_restored = source == "backup"

    with booted(unpack(release, tmp_path)) as machine:
        recorded = json.loads((tmp_path / "answers.json").read_text())
        if is_restored:
            restore(machine)
        else:
            machine.start("master", *AGENTS, options=["--moved"])
        answers.await_equal(machine, recorded, release, is_restored=is_restored)

        machine.cli("finish-upgrade")
        use_keys(machine)
        use_service(machine, recorded, release)
        read_results(machine, release)
        run_held_batches(machine)
        run_jobs_with_defaults(machine, release)
        rerun_failed_batch(machine)
        run_slurm_job(machine)
        run_cron_job(machine)
        run_cached_image(machine)
        resume_framework(machine)
        if release >= FIRST_WITH_CHECKPOINTS:
            resume_training(machine)
        if not is_restored:
            use_what_no_backup_has(machine)
        ask_actor(machine, is_restored)


def restore(machine):
    """The master's disk is lost, and the agents have theirs."""
    machine.shell("rm -r /srv/work/master")
    machine.cli("registry import /srv/backup.json --work-dir /srv/work/master --config /srv/etc/master.toml")
    machine.start("master")
    machine.start(*AGENTS, options=["--moved"])
    machine.cli("release --restored")


def output_of(machine, job):
    """Wait until a job of ann's has finished, and return what it has printed."""
    return machine.shell(f"mesos-actor wait {job} >&2; mesos-actor logs {job}", user="ann")


def use_keys(machine):
    assert machine.cli("access role", user="ann") == "lab\n"

    get = f"python /srv/programs/get.py http://{MASTER}/master/state"
    assert "store" in [job["name"] for job in json.loads(machine.shell(f"{get} /srv/keys/robot.secret"))["frameworks"]]
    assert "401" in machine.attempt(get).err


def use_service(machine, recorded, release):
    (before,) = recorded["endpoints store"]
    (now,) = until(lambda: machine.json("endpoints store"), "the service's instance")
    if release >= FIRST_TO_KEEP_PORTS:
        assert now["ports"] == before["ports"]

    get = f"python /srv/programs/get.py http://{now['address']}/note.txt"
    assert until(lambda: machine.attempt(get).out, "the service's answer") == "kept in the volume\n"


def read_results(machine, release):
    machine.cli("wait finished", user="ann")
    for index in (0, 1):
        assert (machine.home / f"result-{index}.txt").read_text() == f"{index}\nfrom the workdir\n"
        assert f"log of {index}\n" in machine.cli("logs finished", user="ann")

    machine.cli("files cp finished input.txt copied", user="ann")
    assert [path.read_text() for path in machine.home.glob("copied/*/input.txt")] == ["from the workdir\n"] * 2

    for job, printed in (("direct", "straight to a file\n"), ("slurm-ended", "slurm-ended blue\na step\n")):
        if release < FIRST_TO_NOTE_INODES:
            assert output_of(machine, job) == printed
        else:  # the unpacked file is a copy of the one that the task wrote
            refusal = machine.attempt(f"mesos-actor logs {job}").err
            assert f"directly to /srv/home/{job}." in refusal
            assert "the file of that name here is another one" in refusal


def run_held_batches(machine):
    machine.cli("release held large", user="ann")

    assert output_of(machine, "held").splitlines() == ["from the sent file", "green along", "swordfish"]
    assert output_of(machine, "dependent") == "after held\n"

    printed = output_of(machine, "large")
    digests = [hashlib.sha256(f"{item}\n".encode()).hexdigest() for item in LARGE_ITEMS]
    assert [digest for digest in digests if digest not in printed] == []


def run_jobs_with_defaults(machine, release):
    """In 0.4 a task had 128 MiB, and one failure ended its batch. Later it has its cpu's share, and the rest go on."""
    expected = [("FAILED", 1024 * MIB), ("FINISHED", 1024 * MIB)]
    if release == Release(0, 4):
        expected = [("FAILED", 128 * MIB)]

    machine.cli("release defaults", user="ann")
    machine.cli("cron trigger cron-defaults", user="ann")
    for name in ("defaults", "cron-defaults"):
        (job,) = machine.json(f"wait {name}", user="ann")
        assert job["job_state"] == "failed"
        assert ends_of(machine, job) == expected, name


def ends_of(machine, job):
    """The state and the memory of each task of an ended job, once the history has them."""

    def ends():
        tasks = machine.json(f"tasks {job['number']}")
        if all(task.get("ended_us") for task in tasks):
            return sorted((task["state"], task["mem_bytes"]) for task in tasks)
        return []

    return until(ends, f"the tasks of {job['name']}")


def rerun_failed_batch(machine):
    (machine.home / "repaired").touch()
    rerun = machine.cli("submit --again failed", user="ann").strip()

    machine.cli(f"wait {rerun}", user="ann")
    assert machine.cli("logs failed.1", user="ann") == "from the sent file\n"


def run_slurm_job(machine):
    machine.cli("slurm install /srv/bin")
    assert machine.shell("sacct -nPX -S 2020-01-01 --name slurm-ended -o State", user="ann") == "COMPLETED\n"

    machine.shell("scontrol release $(squeue -h --name slurm-held -o %i)", user="ann")
    machine.cli("wait slurm-held", user="ann")
    assert (machine.home / "slurm-held.out").read_text() == "slurm-held blue\na step\n"


def run_cron_job(machine):
    machine.cli("cron trigger leap-day", user="ann")
    assert output_of(machine, "leap-day") == "second version\n"


def run_cached_image(machine):
    image = (machine.home / "image.txt").read_text()
    options = f"{SMALL} --image {image} --pull never --volume /usr:/usr:ro"
    assert machine.cli(f"run {options} -- /bin/cat /note.txt") == "from the image\n"


def resume_framework(machine):
    first_id, second_id = machine.shell("python /srv/programs/visitor.py").split()
    assert second_id == first_id


def resume_training(machine):
    machine.cli("release training", user="ann")
    assert output_of(machine, "training").endswith("from step 7\n")


def use_what_no_backup_has(machine):
    assert output_of(machine, "saved") == "saved log\n"
    assert (machine.home / "saved.txt").read_text() == "saved file\n"

    machine.cli("release held-workdir", user="ann")
    assert output_of(machine, "held-workdir") == "from the held workdir\n"


def ask_actor(machine, is_restored):
    if is_restored:  # a backup has the actor's state, and not its module
        machine.shell("python /srv/programs/spawn_tally.py")
    assert int(machine.shell("python /srv/programs/ask_tally.py 1")) == 2 * (TALLY_STEPS + 1)
