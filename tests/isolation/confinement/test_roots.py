"""Containers with roots, volumes and namespaces of their own, as an agent without cgroups makes them."""

import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from mesos_actor.isolation.confinement import isolator
from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.images.unpack import unpack_here
from mesos_actor.isolation.linux import container_isolators
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ForgetContainer,
    ImageFacts,
    KillContainer,
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Uri, Volume
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import RealBench
from tests.isolation.confinement.needs import NEEDS_IMAGES
from tests.isolation.exec_sessions.port_bench import DESCRIBE, RunningTask
from tests.isolation.images.image_files import archive, link, member, tar_of, write_layout

pytestmark = [NEEDS_IMAGES, pytest.mark.slow]
BUSYBOX = "/usr/bin/busybox"
TOOLS = ("sh", "id", "ls", "cat", "mount", "sleep", "env", "touch", "hostname", "ps", "mknod", "chroot")


class RootBench(RealBench):
    """With one image, and one directory that may be a volume."""

    def __init__(self, work_dir: Path) -> None:
        self.serial = 0
        #: Fetched for each container.
        self.uris: tuple[Uri, ...] = ()
        self.files = work_dir.parent / "files"
        self.files.mkdir(parents=True)
        (self.files / "data").mkdir()
        (self.files / "data" / "note").write_text("from the host")
        (self.files / "secret").symlink_to("/etc")
        base = self.base = archive(
            member("bin"),
            member("bin/busybox", Path(BUSYBOX).read_bytes(), mode=0o755),
            *(link(f"bin/{tool}", "busybox") for tool in TOOLS),
            member("etc"),
            member("etc/passwd", b"root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\n"),
            member("etc/group", b"root:x:0:\nann:x:1000:\nstaff:x:50:ann\n"),
            member("tmp", mode=0o1777),
            member("gone", b"of the lower layer"),
        )
        top = archive(member(".wh.gone", b""), member("marker", b"image", mode=0o644))
        layout = write_layout(
            work_dir.parent / "image",
            [base, top],
            packed=False,
            Env=["A=image", "B=image", "PATH=/bin"],
            Cmd=["/bin/sh", "-c", "echo of the image"],
            WorkingDir="/data/here",
            User="ann",
        )
        self.image = f"oci:{layout}:v1"
        #: What a working directory in each of these links of the image must not reach.
        self.outside = work_dir.parent / "outside"
        self.outside.mkdir()
        links = archive(
            member("opt"),
            member("opt/app"),
            member("opt/app/note", b"behind the link"),
            link("app", "opt/app"),
            link("host", str(self.outside)),
            link("up", "../../../.." + str(self.outside)),
        )
        layouts = {
            name: write_layout(work_dir.parent / name, [base, links], packed=False, WorkingDir=f"/{name}/new")
            for name in ("app", "host", "up")
        }
        self.linked = {name: f"oci:{layout}:v1" for name, layout in layouts.items()}

        accounts = archive(
            member("dev/null", type=tarfile.CHRTYPE, devmajor=1, devminor=3),
            link("etc/passwd", "/lib/accounts"),
            link("lib", "usr/lib"),
            member("usr/lib/accounts", b"bob:x:7:8::/home/bob:"),
        )
        across = archive(member("lib/more", b"beside them\n"), link("seen", "marker", hard=True))
        layout = write_layout(
            work_dir.parent / "across", [base, top, accounts, across], packed=False, User="bob:", Env=["PATH=/bin"]
        )
        self.across = f"oci:{layout}"

        def make(path: Path) -> ProcessContainerizer:
            config = ContainerizerConfig(
                work_dir=path,
                executor_environment=lambda _: {},
                volume_roots=(str(self.files),),
                settings=ContainerSettings(disk_watch_interval_ms=100),
            )
            isolators = container_isolators(config, has_cgroups=False)
            return ProcessContainerizer(
                path, launcher_idle_s=5, exit_repeat_us=400_000, isolators=isolators, isolates_all=False
            )

        super().__init__(work_dir, make)

    def run(self, script: str, spec: ContainerSpec, user: str = "", env: dict[str, str] | None = None) -> ContainerId:
        self.serial += 1
        name = ContainerId(f"c.{self.serial:012}")
        argv = ("/bin/sh", "-c", script) if script else ()
        command = Command(argv, user=user, env=env or {}, container=spec, uris=self.uris)
        self.send(LaunchContainer(name, FrameworkId("c1-0001"), command, Resources.of(cpus=0.1, mem=64)))
        return name

    def said(self, script: str, spec: ContainerSpec, user: str = "", env: dict[str, str] | None = None) -> str:
        """What it wrote, when it ended well; forgotten then."""
        name = self.run(script, spec, user, env)
        exited = self.expect(ContainerExited, name)
        out, err = ((self.sandbox(name) / stream).read_text() for stream in ("stdout", "stderr"))
        assert exited.exit_status == 0, (exited, out, err)
        self.send(ForgetContainer(name))
        return out

    def refused(self, spec: ContainerSpec, user: str = "") -> str:
        return self.expect(ContainerFailed, self.run("true", spec, user)).text

    def roots(self) -> list[str]:
        return sorted(path.name for path in (self.work_dir / "roots").iterdir())


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RootBench]:
    # A helper process for each layer would be slow. test_unpack.py shows that both unpack the same.
    with patch("mesos_actor.isolation.confinement.isolator.unpack_in_helper", unpack_here):
        made = RootBench(tmp_path_factory.mktemp("roots") / "agent")
        yield made
    made.send(RecoverContainers(()))
    made.until(lambda: made.roots() == [], f"nothing is left: {made.roots()}")
    made.close()


@pytest.fixture
def bench(machine: RootBench) -> Iterator[RootBench]:
    yield machine
    print("launcher:", (machine.work_dir / "launcher" / "launcher.log").read_text())
    shutil.rmtree(machine.work_dir / "sandboxes", ignore_errors=True)


def test_image_says_what_runs_where_and_as_whom(bench: RootBench) -> None:
    assert bench.said("", ContainerSpec(image=bench.image)) == "of the image\n"
    script = (
        "id; pwd; echo $A $B $HOME $MESOS_SANDBOX; ls /; cat /marker; echo; echo x > $MESOS_SANDBOX/made; ls -d $PWD"
    )
    found = bench.said(script, ContainerSpec(image=bench.image), env={"B": "task"}).splitlines()

    assert found[0] == "uid=1000(ann) gid=1000(ann) groups=50(staff)"
    assert found[1:3] == ["/data/here", "image task /home/ann /mnt/mesos/sandbox"]
    assert "gone" not in found
    assert {"bin", "dev", "etc", "marker", "proc", "sys", "tmp"} <= set(found)
    assert found[-1] == "/data/here"


def test_working_directory_behind_a_link_of_the_image_is_made_inside_and_hides_nothing(bench: RootBench) -> None:
    for name, image in bench.linked.items():
        found = bench.said("busybox readlink -f .; cat /app/note", ContainerSpec(image=image), user="root")
        place = "/opt/app/new" if name == "app" else f"{bench.outside}/new"
        assert found == f"{place}\nbehind the link"
    assert list(bench.outside.iterdir()) == []


@pytest.mark.thorough
def test_image_whose_layers_meet_in_links(bench: RootBench) -> None:
    """A linked /etc/passwd, a file below what is a link in another layer, a hard link to a file of another layer."""
    script = "id; cat /usr/lib/more /seen; echo x > /dev/null; echo; ls /lib/"

    found = bench.said(script, ContainerSpec(image=bench.across)).splitlines()

    assert found == ["uid=7(bob) gid=8", "beside them", "image", "accounts", "more"]


@pytest.mark.thorough
def test_image_that_the_task_brings_and_that_has_a_layer_twice(bench: RootBench) -> None:
    """An empty layer is in many images several times; overlayfs takes no directory twice."""
    layers = [b"", bench.base, b"", archive(member("new", b"")), b""]
    layout = write_layout(bench.files / "twice", layers, packed=False, Cmd=["/bin/ls", "/"])
    (bench.files / "app.tar").write_bytes(tar_of(layout))
    bench.uris = (Uri(str(bench.files / "app.tar")),)
    try:
        assert "new" in bench.said("", ContainerSpec(image="oci-archive:app.tar")).split()
        own = ContainerSpec(image="oci-archive:app.tar", entrypoint=("/bin/ls", "/etc"), network="own")
        assert bench.said("", own).split() == ["group", "hosts", "passwd"]
        assert "missing.tar in the task's sandbox" in bench.refused(ContainerSpec(image="oci-archive:missing.tar"))
    finally:
        bench.uris = ()


def test_image_gets_name_files_its_volumes_and_its_stop_signal(bench: RootBench) -> None:
    layers = [bench.base, archive(link("etc/hosts", "../run/missing/hosts"))]
    layout = write_layout(bench.files / "server", layers, packed=False, StopSignal="SIGUSR1", Volumes={"/var/data": {}})
    script = "sleep 1000 & trap 'kill -9 $!; wait $!; exit $?' USR1; cat /etc/hosts; ls -d /var/data; echo up; wait"
    name = bench.run(script, ContainerSpec(image=f"oci:{layout}", network="own"))
    assert {"localhost", "/var/data"} <= set(bench.wait_for_file(bench.sandbox(name) / "stdout", "\nup\n").split())
    bench.send(KillContainer(name, 200_000))

    assert bench.expect(ContainerExited, name).exit_status == 128 + 9  # the child got no signal but its parent's
    bench.send(ForgetContainer(name))


def test_server_below_a_shell_gets_the_grace_period(bench: RootBench) -> None:
    save = "while kill -0 $PPID; do sleep 0.1; done; sleep 0.3; echo saved; exit"
    script = f"sh -c 'trap \"{save}\" TERM; echo up; while :; do sleep 0.2; done'; true"
    name = bench.run(script, ContainerSpec(image=bench.image))
    bench.wait_for_file(bench.sandbox(name) / "stdout", "up")
    bench.send(KillContainer(name, 200_000))

    assert bench.expect(ContainerExited, name).signal == 15
    assert (bench.sandbox(name) / "stdout").read_text() == "up\nsaved\n"
    bench.send(ForgetContainer(name))


def test_what_is_written_to_the_root_is_its_own_and_goes(bench: RootBench) -> None:
    spec = ContainerSpec(image=bench.image)
    assert "made" in bench.said("touch /made; ls /", spec, user="root").split()
    assert "made" not in bench.said("ls /", spec, user="root").split()
    bench.until(lambda: bench.roots() == [], f"what they wrote is gone: {bench.roots()}")
    assert str(bench.work_dir / "roots") not in Path("/proc/mounts").read_text()


def test_container_sees_no_process_no_mount_and_no_right_of_the_host(bench: RootBench) -> None:
    for spec in (ContainerSpec(), ContainerSpec(image=bench.image)):
        script = (
            "export PATH=/bin:/usr/bin; ls /proc | grep -c '^[0-9]'; "
            "mount -t tmpfs x /tmp 2>/dev/null && echo mounted; "
            "mknod /tmp/disk b 8 0 2>/dev/null && cat /tmp/disk >/dev/null 2>&1 && echo read; "
            "kill -0 1 2>/dev/null; cat /proc/self/status | grep -E 'NoNewPrivs|Seccomp:'"
        )
        found = bench.said(script.replace("grep", "busybox grep"), spec, user="root").split()
        assert int(found[0]) < 8
        assert found[1:] == ["NoNewPrivs:", "1", "Seccomp:", "2"], found


def test_container_has_its_hostname_and_lacks_its_dropped_capabilities(bench: RootBench) -> None:
    spec = ContainerSpec(image=bench.image, hostname="db", dropped_capabilities=("ALL",))
    script = "cat /proc/sys/kernel/hostname; busybox grep -cw db /etc/hosts; busybox grep CapBnd /proc/self/status"
    assert bench.said(script, spec, user="root").split() == ["db", "1", "CapBnd:", "0" * 16]


def test_volumes_are_those_that_the_operator_allows(bench: RootBench) -> None:
    data = str(bench.files / "data")
    for read_only, expected in ((False, "from the host\nwritten\n"), (True, "from the host\n")):
        spec = ContainerSpec(image=bench.image, volumes=(Volume(data, "/in/here", read_only),))
        script = "cat /in/here/note; echo; touch /in/here/new 2>/dev/null && echo written; true"
        assert bench.said(script, spec, user="root").replace("\n\n", "\n") == expected
    assert (bench.files / "data" / "new").exists()
    allowed = str(bench.files)
    assert f"'/etc' is not allowed on this agent, which allows what is in: {allowed}" in bench.refused(
        ContainerSpec(image=bench.image, volumes=(Volume("/etc", "/in"),))
    )
    link = ContainerSpec(image=bench.image, volumes=(Volume(str(bench.files / "secret"), "/in"),))
    assert "secret" in bench.refused(link)


def test_network_and_root_are_as_asked_for(bench: RootBench) -> None:
    none = ContainerSpec(image=bench.image, network="none", read_only_root=True)
    script = "cat /proc/net/dev | busybox grep -c :; touch /x 2>/dev/null || echo read-only; touch $MESOS_SANDBOX/y"
    assert bench.said(script, none, user="root").split() == ["1", "read-only"]


@pytest.mark.parametrize("network", ["none", "own"])
def test_a_closed_network_has_a_loopback_that_is_up_and_nothing_else(bench: RootBench, network: str) -> None:
    script = "busybox ls /sys/class/net; cat /sys/class/net/lo/carrier"
    assert bench.said(script, ContainerSpec(image=bench.image, network=network), user="root").split() == ["lo", "1"]


def test_the_type_docker_needs_no_engine(bench: RootBench) -> None:
    assert bench.said("echo hello", ContainerSpec(bench.image, "docker"), user="root").split() == ["hello"]


def test_an_invalid_container_is_refused_and_leaves_nothing(bench: RootBench) -> None:
    assert "no-such-layout" in bench.refused(ContainerSpec(image="oci:/no-such-layout:v1"))
    assert "passwd has no user 'nobody-here'" in bench.refused(ContainerSpec(image=bench.image), user="nobody-here")
    with_named_volume = ContainerSpec(bench.image, "docker", (Volume("", "/d", name="dags"),))
    assert "'dags' needs Docker Engine" in bench.refused(with_named_volume)
    bench.until(lambda: bench.roots() == [], f"nothing is left: {bench.roots()}")


def test_container_survives_its_agent_and_leftovers_go(bench: RootBench) -> None:
    name = bench.run("echo up; sleep 1000", ContainerSpec(image=bench.image))
    bench.expect(ContainerStarted, name)
    (bench.work_dir / "roots" / "left.000000000000").mkdir()
    bench.restart_agent()
    bench.send(RecoverContainers((name,)))
    (found,) = bench.expect(ContainersRecovered).containers
    assert found.running
    bench.until(lambda: bench.roots() == [name], f"only what lives is left: {bench.roots()}")
    bench.send(KillContainer(name, 0))
    assert bench.expect(ContainerExited, name).signal == 9
    bench.send(ForgetContainer(name))
    bench.until(lambda: bench.roots() == [], f"nothing is left: {bench.roots()}")


def test_exec_shares_the_image_user_namespaces_and_privileges_of_its_task(bench: RootBench) -> None:
    script = "".join(f'{tool}() {{ busybox {tool} "$@"; }}; ' for tool in ("sort", "grep", "readlink")) + DESCRIBE
    spec = ContainerSpec(image=bench.image, network="own")
    command = Command((f"{script}; sleep 1000",), shell=True, user="ann", container=spec)
    task = RunningTask(bench, command, "described")

    assert task.run(script) == (task.output, 0)

    assert all(text in task.output for text in ("50(staff)", "A=image", "Seccomp:\t2", "marker", "net:["))
    bench.send(KillContainer(task.name, 0))
    bench.expect(ContainerExited, task.name)
    bench.send(ForgetContainer(task.name))


@pytest.mark.parametrize("is_copied", [False, True])
def test_writes_to_the_image_count_towards_the_disk_but_the_image_does_not(bench: RootBench, is_copied: bool) -> None:
    name = ContainerId(f"full-{is_copied}")
    script = "for file in /tmp/a $MESOS_SANDBOX/b; do head -c 700000 /dev/urandom >$file; done; sleep 1000"
    command = Command((script,), shell=True, container=ContainerSpec(bench.across if is_copied else bench.image))
    bench.send(LaunchContainer(name, FrameworkId("c1-0001"), command, Resources.of(disk=1)))

    exited = bench.expect(ContainerExited, name)
    bench.send(ForgetContainer(name))
    assert exited.limitation == "disk"
    assert 1_024 < int(exited.text.partition("in use ")[2].split()[0]) < 1_600


def test_the_agent_hears_of_the_images_check_and_data_also_after_its_restart(bench: RootBench, tmp_path: Path) -> None:
    layers = [bench.base, archive(member("real"), link("linked", "real"))]
    volumes: dict[str, object] = {path: {} for path in ("/lost", "/linked/below", "/cache/")}
    healthcheck = {"Test": ["CMD-SHELL", "true"], "Interval": 5 * 10**9}
    layout = write_layout(tmp_path / "db", layers, packed=False, Volumes=volumes, Healthcheck=healthcheck)
    mounts = tuple(Volume(str(bench.files / "data"), path) for path in ("/real", "/lost/below"))
    name = bench.run("sleep 1000", ContainerSpec(f"oci:{layout}", volumes=mounts, ephemeral=("/cache",)))

    image = bench.expect(ContainerStarted, name).image
    assert image is not None and image.check is not None
    assert image.unmounted_paths == ("/lost",)
    assert image.check.argv == ("/bin/sh", "-c", "true")
    assert image.check.interval_ms == 5_000

    bench.restart_agent()
    bench.send(RecoverContainers((name,)))
    assert [found.image for found in bench.expect(ContainersRecovered).containers] == [image]

    unchecked = bench.run("true", ContainerSpec(f"oci:{layout}", healthcheck=False, read_only_root=True))
    assert bench.expect(ContainerStarted, unchecked).image == ImageFacts()
    bench.send(RecoverContainers(()))
    bench.expect(ContainersRecovered)
    bench.until(lambda: bench.roots() == [], "nothing is left")


def image_with_link(machine: RootBench, folder: Path, name: str, target: str) -> ContainerSpec:
    layer = archive(member("elsewhere"), link(name, target))
    return ContainerSpec(f"oci:{write_layout(folder / 'image', [machine.base, layer], packed=False)}")


@pytest.mark.parametrize("name", ["proc", "sys", "dev"])
@pytest.mark.parametrize("without", ["isolator", "mounts"])
def test_an_image_cannot_choose_where_the_kernels_files_are_mounted(
    machine: RootBench, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, without: str
) -> None:
    """The agent and the launcher each refuse the image by themselves."""
    if without == "isolator":
        monkeypatch.setattr(isolator, "KERNEL_DIRECTORIES", ())
    else:
        monkeypatch.setattr(isolator, "fields_of", None)  # nothing reaches the launcher

    refusal = machine.refused(image_with_link(machine, tmp_path, name, "/elsewhere"))
    assert f"the image's /{name} is a symbolic link" in refusal


@pytest.mark.parametrize("path", ["/proc", "/sys", "/dev"])
def test_no_link_leads_a_volume_over_the_kernels_files(machine: RootBench, tmp_path: Path, path: str) -> None:
    image = image_with_link(machine, tmp_path, "data", path).image
    spec = ContainerSpec(image, volumes=(Volume(str(machine.files / "data"), "/data"),))

    assert f"a link leads a volume or the sandbox to {path}" in machine.refused(spec)


def test_a_layer_that_empties_the_root_hides_the_links_below(machine: RootBench, tmp_path: Path) -> None:
    """The agent must check the same root that the launcher mounts."""
    below = archive(member("elsewhere"), link("proc", "/elsewhere"))
    layers = [below, archive(member(".wh..wh..opq", b"")), machine.base]
    spec = ContainerSpec(f"oci:{write_layout(tmp_path / 'image', layers, packed=False)}")

    assert machine.said("test -e /elsewhere || echo gone", spec) == "gone\n"
