"""Private launches with containers and secrets, by a real launcher. test_teams.py in tests/cluster has plain tasks."""

import contextlib
import gc
import os
import pwd
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.process_tree import descendants_of
from mesos_actor.isolation.pipeline.records import ExecContexts
from mesos_actor.isolation.privacy import plan, probe, secret_files
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainerStarted,
    ForgetContainer,
    LaunchContainer,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, SecretUse, Uri
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.system import syscalls
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.images.image_files import archive, link, member, write_layout
from tests.isolation.privacy.colleagues import check_colleagues_are_apart
from tests.isolation.privacy.privacy_bench import Bench

BUSYBOX = Path("/usr/bin/busybox")
pytestmark = pytest.mark.skipif(not can_hide(), reason="needs mount namespaces")


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bench]:
    with tempfile.TemporaryDirectory(dir="/tmp") as top:  # other users cannot enter pytest's directories
        Path(top).chmod(0o711)
        monkeypatch.setattr(plan, "_program", lambda: (top,))  # else a task's own /tmp would hide everything
        earlier, made = set(threading.enumerate()), Bench(Path(top))
        yield made
        launcher = made.inner.launcher_pid
        made.do(made.port.close)
        made.loop.close()
        for thread in set(threading.enumerate()) - earlier:
            # `close` does not wait for a running cleanup, which writes in the directory. The pool `streams` stays.
            if not thread.daemon and not thread.name.startswith("streams"):
                thread.join()
        if launcher:
            with contextlib.suppress(ProcessLookupError):  # it ends by itself once nothing runs
                os.kill(launcher, signal.SIGKILL)
        shutil.rmtree((made.work_dir / "secrets").resolve(), ignore_errors=True)


@pytest.mark.parametrize("container", [None, ContainerSpec()])
@pytest.mark.parametrize("user", ["", "nobody"] if os.geteuid() == 0 else [""])
def test_a_task_has_its_sandbox_and_secrets_and_nothing_else_of_the_agent(
    bench: Bench, user: str, container: ContainerSpec | None
) -> None:
    script = (
        f"cat $MESOS_ACTOR_SECRETS/db {bench.keys}/key; ls .. ../../.. $MESOS_ACTOR_SECRETS/.. | grep -v :; echo >made"
    )
    first, second = bench.launch("true"), bench.launch(script, container, user)

    own_home = ["homes"] if user else []
    assert sorted(bench.output(second).split()) == ["c2", "c2", *own_home, "sandboxes", "swordfish"]
    assert (bench.work_dir / "sandboxes" / "f" / second / "made").exists()
    bench.send(ForgetContainer(second))
    assert [path.name for path in (bench.work_dir / "secrets").iterdir()] == [first]


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("means", ["user namespace", "pid namespace", "Landlock"])
def test_a_task_finds_nothing_of_a_colleagues_task(bench: Bench, monkeypatch: pytest.MonkeyPatch, means: str) -> None:
    if means != "user namespace":
        monkeypatch.setattr(plan, "can_mirror_ids", lambda: False)
    if means == "Landlock":
        monkeypatch.setattr(plan, "_may_replace_proc", lambda: False)

    check_colleagues_are_apart(bench, sees_processes=means != "Landlock")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_tasks_user_namespace_shows_the_hosts_owners_and_gives_no_rights(bench: Bench) -> None:
    (closed := bench.work_dir.with_name("closed")).mkdir(0o700)
    script = "id -un; stat -c %U /etc/passwd; grep -E '^Cap(Prm|Eff|Amb)' /proc/self/status | cut -f2 | sort -u"
    assert bench.output(bench.launch(script, None, "nobody")).split() == ["nobody", "root", "0" * 16]

    # The launcher's child enters this directory after it has joined the namespace.
    refused = start(bench, "refused", Command(("true",), user="nobody", cwd=str(closed)))
    assert "Permission denied" in bench.expect(ContainerFailed, refused).text


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_login_of_the_tasks_user_cannot_join_its_namespace_and_become_root(bench: Bench) -> None:
    name = bench.launch("echo ready; exec sleep 100", None, "nobody")
    pid = bench.expect(ContainerStarted, name).pid
    bench.wait_for_file(bench.work_dir / "sandboxes" / "f" / name / "stdout", "ready")

    with closed_after(os.open(f"/proc/{pid}/ns/user", os.O_RDONLY)) as namespace:  # a task could pass this on
        join = ("nsenter", f"--user=/proc/self/fd/{namespace}", "true")
        as_login = subprocess.run(join, user="nobody", pass_fds=[namespace], capture_output=True, check=False)
        as_root = subprocess.run(join, pass_fds=[namespace], check=False)
    os.kill(pid, signal.SIGKILL)

    assert as_root.returncode == 0
    assert b"Operation not permitted" in as_login.stderr


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_agent_notices_a_host_that_allows_no_user_namespace_with_all_ids() -> None:
    ask = (sys.executable, "-c", f"from {probe.__name__} import can_mirror_ids; print(can_mirror_ids())")

    assert probe.can_mirror_ids()
    assert subprocess.check_output(("unshare", "--map-root-user", *ask)) == b"False\n"


def test_a_secret_is_also_in_its_variable_and_file_but_on_no_disk(bench: Bench) -> None:
    uses = (SecretUse("db", variable="DB"), SecretUse("db", path="password"))
    command = Command(('test "$DB" = "$(cat password)" && echo ${#DB}',), True, secrets=("db",), secret_uses=uses)
    name, secrets = ContainerId("c"), (SecretValue("db", b"swordfish"),)
    bench.send(LaunchContainer(name, FrameworkId("f"), command, Resources(), private=True, secrets=secrets))

    assert bench.output(name) == "9\n"
    files = (path for path in bench.work_dir.rglob("*") if path.is_file() and not path.is_symlink())
    assert not [path for path in files if b"swordfish" in path.read_bytes()]


@pytest.mark.parametrize(("problem", "found"), [(None, ""), ("no namespaces", "the key")])
def test_a_clients_task_is_private_without_a_table_if_the_host_can(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, problem: str | None, found: str
) -> None:
    if problem is not None:
        monkeypatch.setattr(secret_files, "hiding_error", lambda _: problem)
    command = Command(("cat", f"{bench.keys}/key"))
    bench.send(LaunchContainer(ContainerId("c"), FrameworkId("f"), command, Resources(), prefers_private=True))

    assert bench.output(ContainerId("c")) == found


def start(bench: Bench, name: str, command: Command) -> ContainerId:
    bench.send(LaunchContainer(ContainerId(name), FrameworkId("f"), command, Resources(), private=True))
    return ContainerId(name)


def test_no_link_of_proc_leads_a_launch_to_a_hidden_directory(bench: Bench) -> None:
    shutil.copy("/bin/true", bench.keys / "program")
    held = [f"/proc/self/fd/{number}" for number in range(3, 30)]
    commands = [Command(("cat", "key"), cwd=cwd) for cwd in (f"/proc/{os.getpid()}/root{bench.keys}", *held)]

    for number, command in enumerate((*commands, *(Command((f"{path}/program",)) for path in held))):
        bench.expect(ContainerFailed, start(bench, f"p{number}", command))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_working_directory_on_the_host_is_entered_only_if_the_user_could(bench: Bench) -> None:
    (inner := bench.work_dir.with_name("closed") / "open").mkdir(parents=True)

    def command(name: str) -> ContainerId:
        return start(bench, name, Command(("true",), user="nobody", container=ContainerSpec(), cwd=str(inner)))

    bench.expect(ContainerExited, command("allowed"))
    inner.parent.chmod(0o700)
    assert "Permission denied" in bench.expect(ContainerFailed, command("refused")).text
    inner.rmdir()  # root would notice this, so the same error shows that root never looks
    assert "Permission denied" in bench.expect(ContainerFailed, command("missing")).text


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_fetch_tells_nothing_about_the_content_of_a_directory_that_is_closed_to_the_task(bench: Bench) -> None:
    top = bench.work_dir.parent
    (closed := top / "closed").mkdir(0o700)
    (top / "shown").write_text("for all")
    (top / "link").symlink_to("shown")
    for directory in (closed, bench.keys):
        (directory / "file").touch()
        (directory / "directory").mkdir()
    (top / "detour").symlink_to(closed / "directory/../../shown")
    names = ("file", "directory", "missing", "file/below")
    directories = (closed, bench.keys, f"/proc/{os.getpid()}/root{top}", "/sys", "/dev/shm")

    for path in (f"{top}/detour", *(f"{directory}/{name}" for directory in directories for name in names)):
        fetched, loaded = bench.launch("true", None, "nobody", Uri(path)), ContainerSpec(f"oci-archive:{path}")
        for name in (fetched, bench.launch("true", loaded, "nobody")):
            assert bench.expect(ContainerFailed, name).text.endswith("the task's user may not read it"), path
    missing = bench.launch("true", None, "nobody", Uri(f"{top}/missing"))
    assert "No such file" in bench.expect(ContainerFailed, missing).text
    assert bench.output(bench.launch("cat link", None, "nobody", Uri(f"{top}/link"))) == "for all"


def test_a_key_directory_that_a_task_has_moved_is_not_shown_to_the_next(bench: Bench) -> None:
    moved = bench.keys.parent.rename(bench.keys.parent.with_name("moved")) / "keys"
    bench.keys.mkdir(parents=True)

    assert "restart the agent" in bench.expect(ContainerFailed, bench.launch(f"cat {moved}/key")).text
    assert "may not read it" in bench.expect(ContainerFailed, bench.launch("true", None, "", Uri(f"{moved}/key"))).text


@pytest.mark.skipif(os.geteuid() != 0 or not BUSYBOX.exists(), reason="needs root and a static busybox")
def test_an_image_cannot_make_a_teams_user_root(bench: Bench, tmp_path: Path) -> None:
    layer = archive(
        member("bin"),
        member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755),
        *(link(f"bin/{tool}", "busybox") for tool in ("sh", "id", "cat")),
        member("etc/passwd", b"nobody:x:0:0::/:/bin/sh\n%d:x:1:1::/:/bin/sh\n" % pwd.getpwnam("nobody").pw_uid),
    )
    layout = write_layout(tmp_path / "image", [layer], Env=["PATH=/bin"])
    archive_bytes = Path(shutil.make_archive(str(tmp_path / "image"), "tar", layout)).read_bytes()

    image, carried = ContainerSpec("oci-archive:image.tar"), Uri("image.tar", data=archive_bytes)
    name = bench.launch("id -u; cat $MESOS_ACTOR_SECRETS/db; : >made", image, "nobody", carried)
    assert bench.output(name).split() == ["0", "swordfish"]
    assert (bench.work_dir / "sandboxes" / "f" / name / "made").owner() == "nobody"

    (shadow := bench.work_dir.with_name("shadow")).touch(0o600)
    refused = bench.launch("true", image, "nobody", Uri(str(shadow)))
    assert "may not read it" in bench.expect(ContainerFailed, refused).text


def test_a_failed_pull_keeps_none_of_its_data(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    alive: weakref.WeakSet[threading.Event] = weakref.WeakSet()

    def refuse(*_: object, **__: object) -> None:
        alive.add(data := threading.Event())
        raise ImageError(f"{type(data).__name__} is no image")

    monkeypatch.setattr("mesos_actor.isolation.confinement.isolator.provide", refuse)
    gc.disable()
    try:
        assert "is no image" in bench.expect(ContainerFailed, bench.launch("true", ContainerSpec("some"))).text
        assert not alive
    finally:
        gc.enable()


def test_no_image_is_loaded_from_a_hidden_directory(bench: Bench) -> None:
    top, layers = bench.work_dir.parent, [archive(member("bin"))]
    layout = write_layout(bench.work_dir / "image", layers)
    tarball = shutil.make_archive(str(bench.keys / "image"), "tar", layout)
    (top / "link").symlink_to(layout)
    shown = write_layout(top / "shown", layers)

    def failure(image: str) -> str:  # the image has no shell, so no launch succeeds
        return bench.expect(ContainerFailed, bench.launch("true", ContainerSpec(image))).text

    for image in (f"oci:{layout}", f"oci-archive:{tarball}", f"oci:{top}/link", f"oci:/proc/self/root{layout}"):
        assert "may not read it" in failure(image)
    assert not failure(f"oci:{shown}").startswith("image:")


@pytest.mark.parametrize("container", [None, ContainerSpec()])
@pytest.mark.parametrize("user", ["", "nobody"] if os.geteuid() == 0 else [""])
def test_shared_memory_is_the_tasks_own(bench: Bench, user: str, container: ContainerSpec | None) -> None:
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as other:
        left = f"{other.name}-left"
        script = f"test ! -e {other.name} && touch {left} && cat $MESOS_ACTOR_SECRETS/db; readlink /proc/self/ns/ipc"
        script += "; cd $MESOS_ACTOR_SECRETS; touch more && echo written; chmod u+w db && echo changed"
        secret, namespace = bench.output(bench.launch(script, container, user)).split()

    assert secret == "swordfish" and not Path(left).exists()
    assert namespace != str(Path("/proc/self/ns/ipc").readlink())


@pytest.mark.parametrize("container", [None, ContainerSpec()])
@pytest.mark.parametrize("user", ["", "nobody"] if os.geteuid() == 0 else [""])
def test_temporary_files_and_processes_are_the_tasks_own(
    bench: Bench, user: str, container: ContainerSpec | None
) -> None:
    with tempfile.NamedTemporaryFile(dir="/tmp") as one, tempfile.NamedTemporaryFile(dir="/var/tmp") as other:
        made = f"{Path(one.name).name}-made"
        script = f"ls -d {one.name} {other.name} /proc/{os.getpid()} /proc/$$/fd/1; touch /tmp/{made} /var/tmp/{made}"
        seen = bench.output(name := bench.launch(script, container, user)).split()

    assert [path for path in seen if not path.endswith("/fd/1")] == [] and len(seen) == 1
    assert len(list((bench.work_dir / "sandboxes" / "f" / name).glob(f".*/{made}"))) == 2
    assert not Path("/tmp", made).exists()


@pytest.mark.parametrize("path", [".tmp", ".tmp/{top}"])
def test_no_link_in_a_sandbox_leads_its_temporary_directory_outside(bench: Bench, path: str) -> None:
    planted = bench.work_dir / "sandboxes" / "f" / "c" / path.format(top=bench.work_dir.parent.name)
    planted.parent.mkdir(parents=True)
    planted.symlink_to(bench.keys)

    bench.expect(ContainerFailed, start(bench, "c", Command(("true",))))
    assert [one.name for one in bench.keys.iterdir()] == ["key"]


def test_tasks_share_no_session_keyring(bench: Bench) -> None:
    syscalls.syscall(syscalls.SYS_KEYCTL, 1, 0)  # join a new one, as systemd does for a service
    program = f"import ctypes; print(ctypes.CDLL(None).syscall({syscalls.SYS_KEYCTL}, 0, -3, 0))"  # its serial number
    names = [bench.launch(f"{Path(sys.executable).resolve()} -S -c '{program}'") for _ in range(2)]

    assert len({int(bench.output(name)) for name in names} - {-1}) == 2


@pytest.mark.skipif(os.geteuid() != 0, reason="only a root agent starts tasks of other users")
@pytest.mark.parametrize(("user", "container"), [("", None), ("nobody", None), ("nobody", ContainerSpec())])
def test_a_teams_task_gains_no_privileges(bench: Bench, user: str, container: ContainerSpec | None) -> None:
    command = Command(("grep NoNewPrivs /proc/self/status",), shell=True, user=user, container=container)
    launch = LaunchContainer(ContainerId("c"), FrameworkId("f"), command, Resources(), private=True, team_name="lab")
    bench.send(launch)

    output = bench.output(launch.container_id)
    assert "NoNewPrivs:\t1" in output
    assert ExecContexts(bench.work_dir).read(launch.container_id).confine["no_new_privs"]  # for sessions and checks


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_disk_that_is_plugged_in_later_is_masked_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan, "_DEVICE_DIRECTORIES", (str(tmp_path), str(tmp_path / "missing")))
    monkeypatch.setattr(plan, "_SETTLED_NS", 0)
    listed_ns = tmp_path.stat().st_ctime_ns
    assert plan._block_devices() == []

    os.mknod(tmp_path / "disk", stat.S_IFBLK, os.makedev(7, 0))
    while tmp_path.stat().st_ctime_ns == listed_ns:
        tmp_path.touch()
    assert plan._block_devices() == [str(tmp_path / "disk")]


@pytest.mark.parametrize("container", [None, ContainerSpec()])
def test_a_descriptor_that_outlasts_its_task_shows_nothing_hidden(
    bench: Bench, container: ContainerSpec | None
) -> None:
    name = bench.launch("echo ready; exec sleep 100", container)
    pid = bench.expect(ContainerStarted, name).pid
    bench.wait_for_file(bench.work_dir / "sandboxes" / "f" / name / "stdout", "ready")
    command = [pid, *descendants_of(pid)][-1]

    # A task could send this to another over a socket.
    with closed_after(os.open(f"/proc/{command}/root{bench.keys.parent}", os.O_PATH)) as directory:
        os.kill(command, signal.SIGKILL)
        bench.expect(ContainerExited, name)

        assert os.access("keys", os.F_OK, dir_fd=directory)
        assert not os.access("keys/key", os.F_OK, dir_fd=directory)
