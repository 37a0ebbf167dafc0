"""A team's images in real containers. The team's Unix user is `nobody`."""

import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import image_identity, isolator
from mesos_actor.isolation.confinement.id_ranges import FIRST_ID
from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.images.unpack import unpack_here
from mesos_actor.isolation.pipeline.command import owner_of
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import ContainerExited, KillContainer, LaunchContainer
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import (
    Command,
    ContainerSpec,
    GroupVolume,
    OutputFile,
    OutputLimit,
    SecretUse,
    Volume,
)
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import FRAMEWORK, RealBench, launch
from tests.isolation.checkpoint_launches import (
    ADD_STEP,
    READ_STEP,
    WRITE_STEP,
    check_attempts_share_the_folder,
    check_the_folder_is_handed_on,
)
from tests.isolation.confinement.needs import BUSYBOX, NEEDS_IMAGES
from tests.isolation.exec_sessions.port_bench import DESCRIBE, RunningTask
from tests.isolation.images.image_files import archive, link, member, write_layout

pytestmark = NEEDS_IMAGES
TEAM = pwd.getpwnam("nobody").pw_uid
SECRETS = (SecretValue("db", b"swordfish\n"),)
VOLUME = BoundVolume(VolumeDirectory("ads", "data", "1"), "/var/lib/data")


class TeamBench(RealBench):
    """With a persistent volume, the host's directory `shared`, and images that start as root and as `app`."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self.serial = 0
        self.shared = top / "shared"
        self.shared.mkdir()
        self.volume = directory_of(top / "work", VOLUME.directory)
        self.volume.mkdir(mode=0o700, parents=True)

        layer = archive(
            member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755),
            link("bin/sh", "bin/busybox", hard=True),
            member("etc/passwd", b"root:x:0:0::/:/bin/sh\napp:x:472:472::/:/bin/sh\n"),
            member("etc/group", b"root:x:0:\napp:x:472:"),
            member("home/app", uid=472, gid=472, mode=0o2700),
            member("srv/static/site.css", b"styles", uid=472, gid=472, mode=0o600),
            link("srv/static/latest", "site.css"),
        )
        for user in ("root", "app"):
            write_layout(top / user, [layer], packed=False, User=user, WorkingDir="/srv/new")
        super().__init__(top / "work", self._containerizer)

    def _containerizer(self, path: Path) -> ProcessContainerizer:
        root = isolator.RootIsolator(path, [str(self.shared)])
        return ProcessContainerizer(path, launcher_idle_s=5, isolators=[root])

    def command(self, script: str, starts_as: str = "root", **of_container: Any) -> Command:
        spec = ContainerSpec(f"oci:{self.top / starts_as}", network="own", volumes=(Volume(str(self.shared), "/host"),))
        return Command((script,), shell=True, user="nobody", container=replace(spec, **of_container))

    def run(self, script: str, starts_as: str = "root", **fields: Any) -> list[str]:
        """The words that the script prints. Each of its commands must succeed."""
        self.serial += 1
        name = ContainerId(f"c{self.serial}")
        command = self.command(f"set -e; {script}\necho done", starts_as)
        self.send(LaunchContainer(name, FRAMEWORK, command, Resources.of(mem=200), private=True, **fields))
        self.expect(ContainerExited, name)

        words = (self.sandbox(name) / "stdout").read_text().split()
        assert words[-1:] == ["done"], (self.sandbox(name) / "stderr").read_text()
        return words[:-1]


@pytest.fixture
def team(monkeypatch: pytest.MonkeyPatch) -> Iterator[TeamBench]:
    monkeypatch.setattr(isolator, "unpack_in_helper", unpack_here)
    top = Path(tempfile.mkdtemp(dir="/tmp"))  # other users cannot enter pytest's directories
    top.chmod(0o711)
    bench = TeamBench(top)
    yield bench
    bench.close()
    for directory in ((bench.work_dir / "secrets").resolve(), top):
        shutil.rmtree(directory, ignore_errors=True)  # the containerizer's cleanup may still be removing files


@pytest.mark.parametrize("is_copied", [False, True])
def test_an_entry_point_prepares_its_files_and_drops_to_its_own_user(
    team: TeamBench, monkeypatch: pytest.MonkeyPatch, is_copied: bool
) -> None:
    if is_copied:
        monkeypatch.setattr(image_identity, "layer_mapping_error", lambda _: "Invalid argument")
    script = """stat -c %u / /bin/sh /srv /srv/new /var/lib /etc/hosts; stat -c %u:%a /home/app
        mkdir /var/lib/data/own; chown app /var/lib/data/own; echo given >$MESOS_SANDBOX/given
        su app -c 'set -e; cat /run/secrets/db $MESOS_SANDBOX/given; touch $MESOS_SANDBOX/made /var/lib/data/own/rows
            httpd -p 80; grep CapEff /proc/self/status >/dev/stdout'"""

    words = team.run(script, secrets=SECRETS, volumes=(VOLUME,))

    assert words == [*"000000", "472:2700", "swordfish", "given", "CapEff:", "0" * 16]
    assert (team.sandbox("c1") / "given").stat().st_uid == TEAM
    assert (team.volume / "own/rows").stat().st_uid >= FIRST_ID
    assert not is_copied or "images_copied" in dict(team.inbox.logged)
    assert ("only with Linux 5.19" in str(team.inbox.messages)) == is_copied
    for private in (team.sandbox("c1") / "given", team.volume / "own", team.work_dir / "secrets/c1/files/db"):
        assert private.exists()
        for user, group in ((472, 472), (1_000, pwd.getpwuid(TEAM).pw_gid)):
            assert subprocess.call(["test", "-e", private], user=user, group=group, extra_groups=[]) == 1


@pytest.mark.parametrize("starts_as", ["root", "app"])
def test_an_image_without_zone_files_is_in_its_jobs_zone(team: TeamBench, starts_as: str) -> None:
    command = replace(team.command("date -d @0 +%H:%M", starts_as), env={"MESOS_ACTOR_TIME_ZONE": "Asia/Kolkata"})
    name = ContainerId("zone")

    team.send(LaunchContainer(name, FRAMEWORK, command, Resources.of(mem=200), private=True))
    team.expect(ContainerExited, name)

    assert (team.sandbox(name) / "stdout").read_text() == "05:30\n"


def test_its_root_has_the_teams_rights_on_the_host_and_no_more(
    team: TeamBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_group(user: str) -> Owner:
        account = owner_of(user)
        assert account is not None
        return account._replace(groups=(*account.groups, 4_242))

    monkeypatch.setattr(image_identity, "owner_of", with_group)
    for name, owner, group in (("roots", 0, 0), ("others", 472, 472), ("groups", 0, 4_242)):
        (team.shared / name).write_text(f"{name}\n")
        (team.shared / name).chmod(0o640)
        os.chown(team.shared / name, owner, group)
    attempts = (
        *("cat /host/roots", "cat /host/others", "su app -c 'cat /host/others'", "chown 0 /host/groups"),
        *("touch /host/new", "mknod /disk b 7 0", "unshare -U true", "umount /host", "ip link set lo down"),
        *("cat /proc/1/environ", "kill -0 1", "mkdir /sys/fs/cgroup/own", "hostname other"),
    )
    script = "".join(f"if {attempt}; then echo {attempt}; fi; " for attempt in attempts)

    assert team.run(f"{script} cat /host/groups; su app -c 'cat /host/groups'") == ["groups", "groups"]


def test_a_volume_stays_usable_whichever_user_the_next_version_starts_as(team: TeamBench) -> None:
    rows = team.volume / "rows"
    rows.touch(0o600)
    os.chown(rows, TEAM, pwd.getpwuid(TEAM).pw_gid)  # as a task without an image has left it
    append = "id -u >>/var/lib/data/rows; stat -c %U /var/lib/data /home/app; cp /run/secrets/db $MESOS_SANDBOX"

    for starts_as, first in (("app", ":"), ("root", "chown -R app:app /var/lib/data"), ("root", ":"), ("app", ":")):
        assert team.run(f"{first}; {append}", starts_as, volumes=(VOLUME,), secrets=SECRETS) == ["app", "app"]

    assert rows.read_text().split() == ["472", "0", "0", "472"]


@pytest.mark.parametrize("order", [("root", "app"), ("app", "root")])
def test_a_user_owns_its_data_whether_the_image_names_it_or_drops_to_it(
    team: TeamBench, order: tuple[str, str]
) -> None:
    append = "umask 077; cd /var/lib/data; mkdir -p own; echo row >>own/rows"
    scripts = {"app": append, "root": f"su app -c '{append}'"}

    for starts_as in order:
        team.run(scripts[starts_as], starts_as, volumes=(VOLUME,))

    assert (team.volume / "own/rows").read_text() == "row\nrow\n"


@pytest.mark.parametrize("starts_as", ["root", "app"])
def test_a_session_is_confined_like_its_task_also_after_a_restart(team: TeamBench, starts_as: str) -> None:
    command = team.command(f"{DESCRIBE}; exec sleep 1000", starts_as)
    command = replace(command, secret_uses=(SecretUse("db", variable="PASSWORD"),))
    task = RunningTask(team, command, "described", private=True, secrets=SECRETS)
    inbox = team.inbox
    team.restart_agent()
    inbox.messages = team.inbox.messages  # where the port `exec` answers

    assert "PASSWORD=swordfish" in task.output
    assert task.run(DESCRIBE) == (task.output, 0)
    if starts_as == "root":
        assert task.run("su app -c 'true </dev/stdin 2>/dev/stderr && echo open >/dev/stdout'") == ("open\n", 0)


def test_a_container_is_what_images_expect(team: TeamBench) -> None:
    script = """df -m /dev/shm | awk 'END {print $2}'; grep -x $$ /sys/fs/cgroup/cgroup.procs | wc -l; hostname -i
        echo first >&2; echo second >/dev/stderr; seq 100000 >/dev/stdout"""

    assert team.run(script) == ["200", "1", "127.0.1.1", *map(str, range(1, 100_001))]
    assert (team.sandbox("c1") / "stderr").read_text() == "first\nsecond\n"


def test_an_image_waits_for_an_attached_reader(team: TeamBench) -> None:
    script = "echo first >&2; su app -c 'echo second >/dev/stderr'; timeout 1 head -c 9000000 /dev/zero"
    command = replace(team.command(script), output=OutputLimit(64 << 10, 2, is_attached=True))

    team.send(LaunchContainer(ContainerId("c"), FRAMEWORK, command, Resources(), private=True))
    team.expect(ContainerExited, "c")

    assert (team.sandbox("c") / "stderr").read_text().startswith("first\nsecond\n")
    assert (team.sandbox("c") / "stdout").stat().st_size < 2 << 20


def test_an_output_file_on_a_shared_directory_can_be_opened_again_too(team: TeamBench) -> None:
    (team.shared / "marker").mkdir()
    (team.shared / "marker/batch").touch()
    for directory in (team.shared, team.shared / "marker"):
        os.chown(directory, TEAM, -1)
    log = OutputFile(streams=("stdout", "stderr"), directory="/host", name="log", marker="marker", receipt="receipt")
    command = replace(team.command("echo first; su app -c 'echo second >/dev/stderr'"), output_files=(log,))

    team.send(LaunchContainer(ContainerId("c"), FRAMEWORK, command, Resources(), private=True))
    team.expect(ContainerExited, "c")

    assert (team.shared / "log").read_text() == "first\nsecond\n"
    assert (team.sandbox("c") / ".stdout.direct").read_text().endswith(" /host/log")
    assert (team.sandbox("c") / "stderr").read_text() == ""


def test_the_input_can_be_opened_after_dropping_root(team: TeamBench) -> None:
    command = replace(team.command("su app -c 'true </dev/stdin'"), input=True)
    team.send(launch("c", command, private=True))

    assert team.expect(ContainerExited, "c").exit_status == 0


def test_an_init_step_can_give_a_groups_volume_to_the_images_user(team: TeamBench) -> None:
    for name, script in (("init", "chown app /www && chmod 700 /www"), ("main", "su app -c 'touch /www/index'")):
        command = replace(team.command(script), group_volumes=(GroupVolume("www", "/www"),))
        team.send(launch(name, command, private=True, group_container="main"))

        assert team.expect(ContainerExited, name).exit_status == 0


def test_a_host_without_user_namespaces_says_so() -> None:
    program = "from mesos_actor.isolation.confinement import entry; entry.enter({'id_mapping': {'owner': 0}})"
    script = 'echo 0 >/proc/sys/user/max_user_namespaces; exec "$0" -c "$1"'
    done = subprocess.run(
        ["unshare", "-Ur", "sh", "-c", script, sys.executable, program], capture_output=True, check=False
    )

    assert b"SpawnError: a team's task needs a user namespace" in done.stderr


@pytest.mark.parametrize("is_copied", [False, True])
@pytest.mark.parametrize("starts_as", ["root", "app"])
def test_a_new_volume_has_the_images_files_with_their_owners(
    team: TeamBench, monkeypatch: pytest.MonkeyPatch, starts_as: str, is_copied: bool
) -> None:
    if is_copied:
        monkeypatch.setattr(image_identity, "layer_mapping_error", lambda _: "Invalid argument")
    volumes = (replace(VOLUME, path="/srv/static"),)
    script = "cd /srv/static; stat -c %U site.css latest; echo ' more' >>latest; cat site.css"

    assert team.run(script, starts_as, volumes=volumes) == ["app", "root", "styles", "more"]
    assert team.run(script, starts_as, volumes=volumes) == ["app", "root", "styles", "more", "more"]


@pytest.mark.parametrize(("user", "ids"), [("991:992", "991:992"), ("app", "472:472"), ("root", "0:0")])
def test_a_chosen_user_is_the_teams_on_the_host(team: TeamBench, user: str, ids: str) -> None:
    command = team.command("echo $(id -u):$(id -g) >$MESOS_SANDBOX/ids", "app", user=user)
    team.send(launch("c", command, private=True))
    team.expect(ContainerExited, "c")

    written = team.sandbox("c") / "ids"
    assert written.read_text() == f"{ids}\n"
    assert written.stat().st_uid == TEAM


@pytest.mark.parametrize("stop_signal", [None, "TERM"])
def test_the_command_as_process_1_logs_is_entered_and_stops(team: TeamBench, stop_signal: str | None) -> None:
    script = "trap 'exit 7' TERM; echo I am $$ >/proc/1/fd/1; while :; do sleep 0.05; done"
    task = RunningTask(team, replace(team.command(script, init=False), stop_signal=stop_signal), "I am", private=True)

    assert task.output == "I am 1\n"
    assert task.run("ls /proc/1/fd") == ("0\n1\n2\n", 0)
    team.send(KillContainer(task.launch.container_id, 600_000))
    assert team.expect(ContainerExited, task.launch.container_id).exit_status == 7


@pytest.mark.parametrize("starts_as", ["root", "app"])
def test_each_user_of_an_image_can_go_on_in_its_checkpoint_folder(team: TeamBench, starts_as: str) -> None:
    check_attempts_share_the_folder(team, team.command(ADD_STEP, starts_as))


@pytest.mark.parametrize("writer", ["root", "app", ""])
@pytest.mark.parametrize("reader", ["root", "app", ""])
def test_a_step_reads_what_one_with_another_image_has_handed_on(team: TeamBench, writer: str, reader: str) -> None:
    def launch(name, script, starts_as):
        command = team.command(script, starts_as)
        command = command if starts_as else replace(command, container=None)
        return LaunchContainer(ContainerId(name), FRAMEWORK, command, Resources.of(mem=200), private=True)

    check_the_folder_is_handed_on(team, launch("writer", WRITE_STEP, writer), launch("reader", READ_STEP, reader))
