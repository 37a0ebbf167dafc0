"""The Docker containerizer over a pretended engine: the conformance suite of all, and what is its own."""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.isolation.docker import container_thread
from mesos_actor.isolation.docker.containerizer import DockerContainerizer
from mesos_actor.isolation.docker.engine import EngineImage
from mesos_actor.isolation.docker.saved_states import COMPLETE_MARKER, load_states
from mesos_actor.isolation.launcher.output_note import WARNINGS_NAME
from mesos_actor.isolation.mount_table import Mount
from mesos_actor.isolation.pipeline.fetch import Downloads
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import (
    STDIN,
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    FileData,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    RecoverContainers,
    UpdateContainer,
    WriteFile,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, SecretUse, TaskLimits, Uri, Volume
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.checkpoint_launches import with_checkpoint
from tests.isolation.conformance import *  # noqa: F403 - the same promises, kept by this one too
from tests.isolation.docker.pretended_engine import PretendedContainer, PretendedEngine

A, B = ContainerId("a.000000000001"), ContainerId("b.000000000002")
SPEC = ContainerSpec("app", "docker")
MakeLaunch = Callable[..., LaunchContainer]


@pytest.fixture
def engine() -> Iterator[PretendedEngine]:
    with subprocess.Popen(("sleep", "1000")) as main_process:  # of its own: usage counts the children, too
        yield PretendedEngine(main_process.pid)
        main_process.kill()


@pytest.fixture
def make_launch(request: pytest.FixtureRequest) -> MakeLaunch:
    """As the suite's, in a container of Docker."""
    from tests.isolation.benches import launch

    def make(container_id: str, command: Command, **fields: Any) -> LaunchContainer:
        container = command.container or SPEC
        return launch(container_id, msgspec.structs.replace(command, container=container), **fields)

    return make


@pytest.fixture
def bench(real_bench: type[Any], engine: PretendedEngine, tmp_path: Path) -> Iterator[Any]:
    class DockerBench(real_bench):
        commands = {
            "ignores TERM": Command(("ignores-term",)),
            "signal 9": Command(("signal-9",)),
            "no such program": Command(("no-such-program",)),
        }

        forgotten: tuple[str, ...] = ()

        def send(self, *messages: object) -> None:
            self.forgotten += tuple(one.container_id for one in messages if isinstance(one, ForgetContainer))
            real_bench.send(self, *messages)

        def drop_agent(self) -> None:
            def are_removed() -> bool:
                names = [one.name for one in list(engine.containers.values())]
                return not any(container_id in name for container_id in self.forgotten for name in names)

            self.until(are_removed, "the removals")  # they run on threads, and closing would cancel them
            self.do(self.port.close)

        def wait_for_file(self, path: Path, content: str = "") -> str:
            return "ready" if content == "ready" else str(real_bench.wait_for_file(self, path, content))

        def close(self) -> None:
            engine.away = False
            for container in list(engine.containers.values()):
                container.end(0)
            self.do(self.port.close)
            self.loop.close()

    found = DockerBench(
        tmp_path / "agent",
        lambda path: DockerContainerizer(
            path,
            engine=lambda: engine,
            exit_repeat_us=200_000,
            pause_s=0.01,
            volume_roots=(str(tmp_path / "allowed"),),
        ),
    )
    try:
        yield found
    finally:
        found.close()


def only(engine: PretendedEngine) -> PretendedContainer:
    (container,) = engine.containers.values()
    return container


def test_forgotten_container_is_removed_from_the_engine(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("true",))))
    bench.expect(ContainerExited, A)
    assert only(engine).engine_id == "pretended-1"
    bench.send(ForgetContainer(A))

    bench.until(lambda: not engine.containers, "the removal")


def test_secrets_are_mounted_from_memory_for_any_user_of_the_image(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    uses = (SecretUse("db", variable="DB"), SecretUse("db", path="conf/password"))
    launch = make_launch(A, Command(("true",), secrets=("db",), secret_uses=uses))
    bench.send(msgspec.structs.replace(launch, secrets=(SecretValue("db", b"swordfish"),)))
    bench.expect(ContainerExited, A)

    parameters = only(engine).parameters
    mounts = {one["Target"]: Path(one["Source"]) for one in parameters["HostConfig"]["Mounts"] if one["ReadOnly"]}
    directory = mounts["/run/secrets"]
    try:
        assert mounts["/mnt/mesos/sandbox/conf/password"].read_bytes() == b"swordfish"
        assert [one.stat().st_mode & 0o777 for one in (directory.parent, directory, directory / "db")] == [
            0o700,
            0o755,
            0o444,
        ]
        assert {"DB=swordfish", "MESOS_ACTOR_SECRETS=/run/secrets"} <= set(parameters["Env"])
    finally:
        shutil.rmtree(directory.parents[1])


def test_standard_input_arrives_once_and_in_order(bench: Any, make_launch: MakeLaunch) -> None:
    """In place of the suite's test: the one promise that this containerizer does not keep, and says so."""
    launch = make_launch(A, Command(("sleep", "1"), input=True))
    bench.send(launch)
    bench.expect(ContainerStarted, A)
    bench.send(WriteFile(A, launch.framework_id, STDIN, 0, b"x"))

    answer = bench.expect(FileData)
    assert answer.size_bytes == 0
    assert answer.closed is True
    assert "containers of type docker have an empty standard input" in answer.error


@pytest.mark.parametrize("network", ["own", "none", "host"])
def test_only_a_network_that_is_closed_elsewhere_and_open_here_gets_a_warning(
    bench: Any, make_launch: MakeLaunch, network: str
) -> None:
    launch = make_launch(A, Command(("true",)))
    assert launch.command.container is not None
    container = replace(launch.command.container, network=network)
    bench.send(replace(launch, command=replace(launch.command, container=container)))
    bench.expect(ContainerExited, A)

    assert (bench.sandbox(A) / WARNINGS_NAME).exists() == (network == "own")


def test_output_is_whole_before_the_exit_is_reported(bench: Any, make_launch: MakeLaunch) -> None:
    bench.send(make_launch(A, Command(("echo", "hello"))))
    bench.expect(ContainerExited, A)

    assert (bench.sandbox(A) / "stdout").read_bytes() == b"hello"
    assert (bench.sandbox(A) / "stderr").read_bytes() == b"err"


def test_output_is_never_written_through_a_link_that_the_task_made(
    bench: Any, make_launch: MakeLaunch, tmp_path: Path
) -> None:
    (tmp_path / "victim").write_text("kept")
    bench.sandbox(A).mkdir(parents=True)
    (bench.sandbox(A) / "stdout").symlink_to(tmp_path / "victim")
    bench.send(make_launch(A, Command(("echo", "hello"))))
    bench.expect(ContainerExited, A)

    assert (tmp_path / "victim").read_text() == "kept"
    assert (bench.sandbox(A) / "stderr").read_bytes() == b"err"
    assert any(event == "log_not_kept" for event, _ in bench.inbox.logged)


def test_limits_are_the_engines_and_change_live(bench: Any, make_launch: MakeLaunch, engine: PretendedEngine) -> None:
    limits = TaskLimits(cpus_milli=500, mem_bytes=64 << 20, pids=9)
    bench.send(make_launch(A, Command(("sleep", "1")), limits=limits))
    bench.expect(ContainerStarted, A)
    host = only(engine).parameters["HostConfig"]
    assert host["CpuQuota"] == 50_000
    assert host["Memory"] == 64 << 20
    assert host["PidsLimit"] == 9

    bench.send(UpdateContainer(A, Resources(), TaskLimits(cpus_milli=1_500)))
    bench.until(lambda: host["CpuQuota"] == 150_000, "the update")
    assert host["MemorySwap"] == -1
    assert host["PidsLimit"] == -1
    bench.send(UpdateContainer(A, Resources(), TaskLimits(io_weight=5)))
    assert [fields["text"] for event, fields in bench.inbox.logged if event == "update_refused"] == [
        "limits: io_weight is 5, which Docker Engine cannot keep; leave it out, or use container.type 'linux'"
    ]


def test_limits_that_come_while_it_is_prepared_are_kept(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))), UpdateContainer(A, Resources(), TaskLimits(cpus_milli=1_500)))
    bench.expect(ContainerStarted, A)

    bench.until(lambda: only(engine).parameters["HostConfig"].get("CpuQuota") == 150_000, "the update")


def test_limit_that_the_engine_cannot_keep_fails_the_launch(bench: Any, make_launch: MakeLaunch) -> None:
    bench.send(make_launch(A, Command(("true",)), limits=TaskLimits(io_weight=5)))

    failed = bench.expect(ContainerFailed, A)
    assert failed.reason == "spawn"
    assert "io_weight is 5" in failed.text


def test_oom_is_reported(bench: Any, make_launch: MakeLaunch) -> None:
    bench.send(msgspec.structs.replace(make_launch(A, Command(("oom",))), resources=Resources.parse("mem:64")))

    exited = bench.expect(ContainerExited, A)
    assert exited.signal == 9
    assert exited.limitation == "memory"
    assert exited.text == "out of memory: it went past its limit of 67108864 bytes"


@pytest.mark.parametrize(
    ("spec", "reason", "text"),
    [
        (ContainerSpec("nowhere", "docker"), "fetch", "image: manifest for docker.io/library/nowhere:latest not found"),
        (ContainerSpec("remote", "docker", pull="never"), "fetch", "is not on this host, and 'pull' is 'never'"),
        (ContainerSpec("oci:/x"), "spawn", "Docker Engine loads docker-archive: tarballs only"),
        (ContainerSpec("mesos-actor.invalid/team-image:1"), "fetch", "is the agent's own"),
        (ContainerSpec(), "spawn", "container.image: is empty"),
        (ContainerSpec("docker-archive:/nothing"), "spawn", "/nothing: cannot open: No such file"),
        (ContainerSpec("docker-archive:x"), "spawn", "x in the task's sandbox: cannot open: No such file"),
        (ContainerSpec("app", volumes=(Volume("/etc", "/e"),)), "sandbox", "this agent lets tasks use"),
    ],
)
def test_an_invalid_launch_fails(
    bench: Any, make_launch: MakeLaunch, spec: ContainerSpec, reason: str, text: str
) -> None:
    bench.send(make_launch(A, Command(("true",), container=spec)))

    failed = bench.expect(ContainerFailed, A)
    assert failed.reason == reason
    assert text in failed.text


def test_task_brings_its_image(bench: Any, make_launch: MakeLaunch, engine: PretendedEngine, tmp_path: Path) -> None:
    (tmp_path / "app.tar").write_bytes(b"an image")
    command = Command(
        ("true",), uris=(Uri(str(tmp_path / "app.tar")),), container=ContainerSpec("docker-archive:app.tar")
    )
    bench.send(make_launch(A, command))

    bench.expect(ContainerExited, A)
    assert engine.loaded == [b"an image"]


def test_uri_that_is_not_there_fails_the_launch(bench: Any, make_launch: MakeLaunch) -> None:
    bench.send(make_launch(A, Command(("true",), uris=(Uri("/nothing"),))))

    assert bench.expect(ContainerFailed, A).reason == "fetch"


def test_downloads_are_cached_for_their_principal_only(bench: Any, make_launch: MakeLaunch) -> None:
    launch = make_launch(A, Command(("true",), uris=(Uri("http://host/file", cache=True),)))
    with patch.object(Downloads, "open", side_effect=FetchError("no network")) as download:
        bench.send(replace(launch, principal="eve"))
        bench.expect(ContainerFailed, A)

    assert download.call_args.args[4] == "eve"


@pytest.mark.parametrize(("pull", "pulled"), [("missing", 1), ("always", 2)])
def test_pull_policy(bench: Any, make_launch: MakeLaunch, engine: PretendedEngine, pull: str, pulled: int) -> None:
    for container_id in (A, B):
        bench.send(make_launch(container_id, Command(("true",), container=ContainerSpec("remote", pull=pull))))
        bench.expect(ContainerExited, container_id)

    assert engine.pulled == ["docker.io/library/remote:latest"] * pulled


def test_tarball_is_loaded(bench: Any, make_launch: MakeLaunch, engine: PretendedEngine, tmp_path: Path) -> None:
    (tmp_path / "x.tar").write_bytes(b"saved")
    spec = ContainerSpec(f"docker-archive:{tmp_path}/x.tar")
    bench.send(make_launch(A, Command(("true",), container=spec)))
    bench.expect(ContainerExited, A)

    assert engine.loaded == [b"saved"]
    assert only(engine).parameters["Image"] == "loaded:1"


def test_a_team_cannot_load_a_tarball(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine, tmp_path: Path
) -> None:
    (tmp_path / "x.tar").write_bytes(b"saved")
    launch = make_launch(A, Command(("true",), container=ContainerSpec(f"docker-archive:{tmp_path}/x.tar")))
    bench.send(msgspec.structs.replace(launch, private=True, principal="lars"))

    assert "use a registry" in bench.expect(ContainerFailed, A).text
    assert engine.loaded == []


def test_a_jobs_zone_is_given_by_name_with_its_file(bench, make_launch, engine) -> None:
    env = {"MESOS_ACTOR_TIME_ZONE": "Europe/Berlin"}
    bench.send(make_launch(A, Command(("true",), env=env, container=ContainerSpec("app"))))
    bench.expect(ContainerExited, A)

    parameters = only(engine).parameters
    mount = parameters["HostConfig"]["Mounts"][1]
    assert "TZ=Europe/Berlin" in parameters["Env"]
    assert mount["Target"] == "/usr/share/zoneinfo/Europe/Berlin"
    assert Path(mount["Source"]).read_bytes().startswith(b"TZif")


def test_volume_is_given_with_its_links_resolved(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine, tmp_path: Path
) -> None:
    (tmp_path / "allowed" / "real").mkdir(parents=True)
    (tmp_path / "allowed" / "out").symlink_to("/etc")
    (tmp_path / "link").symlink_to(tmp_path / "allowed" / "real")
    good = ContainerSpec("app", volumes=(Volume(str(tmp_path / "link"), "/data", True),))
    bench.send(make_launch(A, Command(("true",), container=good)))
    bench.expect(ContainerExited, A)

    assert only(engine).parameters["HostConfig"]["Mounts"][1] == {
        "Type": "bind",
        "Source": str(tmp_path / "allowed" / "real"),
        "Target": "/data",
        "ReadOnly": True,
    }
    (tmp_path / "allowed").chmod(0o777)
    refusals = {"out": "this agent lets tasks use", "missing": "does not exist on this host", "real": "could replace"}
    for name, text in refusals.items():
        bad = ContainerSpec("app", volumes=(Volume(str(tmp_path / "allowed" / name), "/data"),))
        bench.send(replace(make_launch(name, Command(("true",), container=bad)), team_name="lab"))
        assert text in bench.expect(ContainerFailed, name).text


@pytest.mark.parametrize(("mode", "is_refused"), [(0o755, False), (0o1777, False), (0o775, True), (0o757, True)])
def test_a_directory_that_others_can_write_makes_the_paths_below_it_changeable(
    tmp_path: Path, mode: int, is_refused: bool
) -> None:
    (volume := tmp_path / "shared" / "data" / "sub").mkdir(parents=True)
    (tmp_path / "shared" / "data").chmod(0o755)
    (tmp_path / "shared").chmod(mode)

    assert container_thread._changeable_parent(volume) == (tmp_path / "shared" if is_refused else None)
    assert container_thread._changeable_parent(tmp_path / "shared") is None


def test_a_task_is_told_that_its_volume_shows_no_automounts(
    bench: Any, make_launch: MakeLaunch, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = tmp_path / "allowed" / "data"
    data.mkdir(parents=True)
    mounts = [Mount(str(data), "autofs", "rw,indirect")]
    monkeypatch.setattr("mesos_actor.isolation.docker.container_thread.read_mounts", lambda: mounts)

    spec = ContainerSpec("app", volumes=(Volume(str(data), "/data"),))
    bench.send(make_launch(A, Command(("true",), container=spec)))
    bench.expect(ContainerExited, A)

    assert f"{data} will not show what autofs mounts" in (bench.sandbox(A) / ".warnings").read_text()


def test_a_named_volume_must_exist_with_its_driver(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    for container, name, driver in ((A, "dags", "local"), ("missing", "logs", ""), ("other", "dags", "nfs")):
        spec = ContainerSpec("app", "docker", (Volume("", "/d", name=name, driver=driver),))
        bench.send(make_launch(container, Command(("true",), container=spec)))
        bench.expect(ContainerExited if container == A else ContainerFailed, container)

    mount = {"Type": "volume", "Source": "dags", "Target": "/d", "ReadOnly": False}
    assert only(engine).parameters["HostConfig"]["Mounts"][1] == mount


def test_engine_that_is_away_fails_launches_and_is_asked_again(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))))
    bench.expect(ContainerStarted, A)
    engine.away = True
    bench.restart_agent()
    bench.send(RecoverContainers((A,)), make_launch(B, Command(("true",))))

    failed = bench.expect(ContainerFailed, B)
    assert "the engine cannot be reached" in failed.text
    assert failed.reason == "host"
    engine.away = False
    assert [c.container_id for c in bench.expect(ContainersRecovered).containers] == [A]


def test_a_recovery_needs_no_engine_and_leftovers_go_when_it_is_back(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))))
    bench.expect(ContainerStarted, A)
    labels = only(engine).parameters["Labels"] | {"mesos-actor.container": "never-started"}
    leftover = engine.create("leftover", {"Labels": labels, "HostConfig": {}})
    bench.send(make_launch(B, Command(("true",))))
    bench.expect(ContainerExited, B)
    engine.away = True
    bench.restart_agent()
    bench.send(RecoverContainers((A, B)))

    running, finished = bench.expect(ContainersRecovered).containers
    assert running.running is True
    assert finished.exit_status == 0
    engine.away = False
    bench.until(lambda: leftover not in engine.containers, "the removal")
    bench.send(KillContainer(A, 0))
    assert bench.expect(ContainerExited, A).signal == 9


@pytest.mark.parametrize("missing", [COMPLETE_MARKER, "*/*.state"])
def test_saved_states_that_may_lack_a_container_are_not_used(bench: Any, make_launch: MakeLaunch, missing: str) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))))
    bench.expect(ContainerStarted, A)
    assert load_states(bench.work_dir)
    (path,) = bench.work_dir.glob(missing)
    path.unlink()

    assert load_states(bench.work_dir) is None


def test_container_that_somebody_else_removed_is_told_as_unknown(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))))
    bench.expect(ContainerStarted, A)
    engine.remove(only(engine).engine_id)

    exited = bench.expect(ContainerExited, A)
    assert exited.exit_status is None
    assert exited.signal is None
    assert "somebody removed the container" in exited.text


def test_containers_of_another_agent_are_left_alone(bench: Any, engine: PretendedEngine) -> None:
    labels = {"mesos-actor.container": A, "mesos-actor.agent": "another"}
    engine.create("other", {"Labels": labels, "HostConfig": {}, "Cmd": ["sleep"]})
    bench.restart_agent()
    bench.send(RecoverContainers(()))
    bench.expect(ContainersRecovered)

    assert list(engine.containers) == ["pretended-1"]


def test_container_that_was_made_but_never_started_is_removed(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("sleep", "1"))))
    bench.expect(ContainerStarted, A)
    only(engine).status = "created"
    bench.restart_agent()
    bench.send(RecoverContainers((A,)))

    assert bench.expect(ContainersRecovered).containers == ()
    bench.until(lambda: not engine.containers, "the removal")


def test_image_decides_the_signal_and_kill_follows(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    bench.send(make_launch(A, Command(("ignores-term",))))
    bench.expect(ContainerStarted, A)
    container = only(engine)
    bench.send(KillContainer(A, 20))
    bench.expect(ContainerExited, A)

    assert container.signals == ["SIGTERM", "SIGKILL"]


def test_an_image_that_was_pulled_with_a_secret_is_not_for_others(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    engine.password = "right"
    tries = [
        ("ads", b"me:right", "missing", True, 1),
        ("ads", b"me:right", "never", True, 1),
        ("ads", b"me:wrong", "missing", False, 1),
        ("web", b"", "missing", False, 1),
        ("web", b"", "never", False, 1),
        ("web", b"you:right", "missing", True, 2),
    ]
    for number, (team, login, pull, runs, pulls) in enumerate(tries):
        name, spec = f"c.{number:012}", ContainerSpec("remote", pull=pull, pull_secret="login" if login else "")
        launch = make_launch(name, Command(("true",), container=spec))
        bench.send(replace(launch, team_name=team, pull_secret=SecretValue("login", login) if login else None))
        bench.expect(ContainerExited if runs else ContainerFailed, name)
        assert len(engine.pulled) == pulls


def test_a_refused_login_takes_no_image_of_the_operator_away(
    bench: Any, make_launch: MakeLaunch, engine: PretendedEngine
) -> None:
    launch = make_launch(A, Command(("true",), container=ContainerSpec("app", pull="always", pull_secret="login")))
    bench.send(replace(launch, pull_secret=SecretValue("login", b"me:wrong")))
    bench.expect(ContainerFailed, A)
    bench.send(make_launch(B, Command(("true",))))
    bench.expect(ContainerExited, B)


def test_a_checkpoint_is_refused_by_name(bench: Any, make_launch: MakeLaunch) -> None:
    bench.send(with_checkpoint(make_launch(A, Command(("ignores-term",)))))

    assert bench.expect(ContainerFailed, A).text.startswith("checkpoint: Docker Engine cannot apply it")


def test_an_images_data_needs_a_volume_if_the_launch_says_so(
    bench: Any, engine: PretendedEngine, make_launch: MakeLaunch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        engine, "inspect_image", lambda name: EngineImage(name, has_command=True, data_paths=("/data",))
    )
    strict = msgspec.structs.replace(SPEC, requires_volumes=True)

    bench.send(make_launch(A, Command(("sleep", "1000"), container=strict)))
    assert 'ephemeral = ["/data"]' in bench.expect(ContainerFailed, A).text

    lenient = msgspec.structs.replace(strict, ephemeral=("/data",))
    bench.send(make_launch(B, Command(("sleep", "1000"), container=lenient)))
    bench.expect(ContainerStarted, B)
