"""What a launch is for Docker Engine, and what an end is for us."""

from typing import Any

import pytest

from mesos_actor.isolation.docker.spec import (
    ENGINE_FIELDS,
    EngineState,
    agent_key,
    create_parameters,
    engine_limits,
    engine_name,
    engine_ulimits,
    engine_update,
    exited_of,
    spec_of,
    volume_error,
)
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.values import (
    UNLIMITED,
    Command,
    ContainerSpec,
    HugePages,
    PortMapping,
    RLimit,
    TaskLimits,
    Volume,
)
from mesos_actor.protocol.resources.bundle import Resources

# What Docker Engine is asked to keep, and what is refused because it cannot.

MIB = 1 << 20


@pytest.mark.parametrize(
    ("resources", "limits", "found"),
    [
        (
            "cpus:0.5;mem:64",
            TaskLimits(),
            {"CpuShares": 512, "Memory": 64 * MIB, "MemorySwap": 64 * MIB, "PidsLimit": 9},
        ),
        ("cpus:0.001;mem:1", TaskLimits(pids=UNLIMITED), {"CpuShares": 2, "Memory": 32 * MIB, "MemorySwap": 32 * MIB}),
        (
            "cpus:1;mem:64",
            TaskLimits(cpus_milli=1_500, mem_bytes=128 * MIB, pids=20),
            {
                "CpuShares": 1_024,
                "CpuPeriod": 100_000,
                "CpuQuota": 150_000,
                "Memory": 128 * MIB,
                "MemorySwap": 128 * MIB,
                "PidsLimit": 20,
            },
        ),
        ("cpus:1;mem:64", TaskLimits(mem_bytes=UNLIMITED, cpus_milli=UNLIMITED), {"CpuShares": 1_024, "PidsLimit": 9}),
    ],
)
def test_requests_and_limits(resources: str, limits: TaskLimits, found: dict[str, int]) -> None:
    assert engine_limits(Resources.parse(resources), limits, 9) == found


def test_update_takes_back_what_is_not_limited_any_more() -> None:
    assert engine_update(Resources.parse("cpus:1;mem:64"), TaskLimits(mem_bytes=UNLIMITED)) == {
        "CpuShares": 1_024,
        "CpuQuota": -1,
        "MemorySwap": -1,
        "PidsLimit": -1,
    }


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        (TaskLimits(cpus_milli=1_000, cpus_burst_us=5), "limits: cpus_burst_us is 5, which Docker Engine cannot keep"),
        (TaskLimits(mem_high_bytes=MIB), "limits: mem_high_bytes is 1048576, which"),
        (TaskLimits(hugetlb=(HugePages(2 * MIB, 0),)), "limits: hugetlb is set, which Docker Engine cannot keep"),
        (
            TaskLimits(mem_swap_bytes=5),
            "limits: mem_swap_bytes is 5, which Docker Engine keeps beside a limit on memory",
        ),
        (TaskLimits(io_reads=5), "limits: io_reads is 5, and the sandbox's disk has no device node to name"),
        (TaskLimits(io_weight=10), "leave it out, or use container.type 'linux'"),
    ],
)
def test_limits_that_the_engine_cannot_enforce_are_refused(limits: TaskLimits, text: str) -> None:
    with pytest.raises(CommandError, match=text):
        engine_limits(Resources.parse("cpus:1"), limits)


@pytest.mark.parametrize(("swap", "both"), [(None, 64 * MIB), (0, 64 * MIB), (MIB, 65 * MIB), (UNLIMITED, -1)])
def test_swap_is_told_together_with_memory(swap: int | None, both: int) -> None:
    found = engine_limits(Resources.parse("mem:64"), TaskLimits(mem_swap_bytes=swap))

    assert found == {"Memory": 64 * MIB, "MemorySwap": both}


def test_rates_name_the_disk_and_stay_as_they_were_at_the_launch() -> None:
    limits = TaskLimits(io_read_bytes=1, io_write_bytes=2, io_reads=3, io_writes=4)

    assert engine_limits(Resources(), limits, disk="/dev/vda") == {
        "BlkioDeviceReadBps": [{"Path": "/dev/vda", "Rate": 1}],
        "BlkioDeviceWriteBps": [{"Path": "/dev/vda", "Rate": 2}],
        "BlkioDeviceReadIOps": [{"Path": "/dev/vda", "Rate": 3}],
        "BlkioDeviceWriteIOps": [{"Path": "/dev/vda", "Rate": 4}],
    }
    assert not any(name.startswith("Blkio") for name in engine_update(Resources(), limits))


def test_a_field_that_is_not_declared_for_the_engine_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    assert set(Command.__struct_fields__) >= ENGINE_FIELDS
    monkeypatch.setattr("mesos_actor.isolation.docker.spec.ENGINE_FIELDS", ENGINE_FIELDS - {"cwd"})

    assert spec_of(Command((), container=ContainerSpec("busybox")))
    with pytest.raises(CommandError, match="cwd: Docker Engine cannot apply it; leave it out, or use"):
        spec_of(Command((), container=ContainerSpec("busybox"), cwd="/srv"))


def test_a_umask_is_refused() -> None:
    with pytest.raises(CommandError, match="umask: Docker Engine cannot apply it"):
        spec_of(Command((), container=ContainerSpec("busybox"), umask=0))


def test_limits_of_processes_are_ulimits() -> None:
    rlimits = (RLimit("nofile", 1, 2), RLimit("core", UNLIMITED, UNLIMITED))

    assert engine_ulimits(rlimits) == [
        {"Name": "nofile", "Soft": 1, "Hard": 2},
        {"Name": "core", "Soft": -1, "Hard": -1},
    ]
    with pytest.raises(CommandError, match="rlimits: 'as' is not a limit that Docker Engine sets; leave it out"):
        engine_ulimits((RLimit("as", 1, 1),))
    with pytest.raises(CommandError, match="rlimits: there is no resource limit 'x'"):
        engine_ulimits((RLimit("x", 1, 1),))


A = ContainerId("a.1")


def parameters(command: Command, resources: str = "", **options: Any) -> dict[str, Any]:
    launch = LaunchContainer(A, FrameworkId("f"), command, Resources.parse(resources) if resources else Resources())
    return create_parameters(launch, "app:1", "/w/sandbox", "key", {"X": "extra"}, **options)


def test_everything_at_once() -> None:
    spec = ContainerSpec("app:1", volumes=(Volume("/srv", "/data", True),), network="none", read_only_root=True)
    env = {"A": "1", "MESOS_SANDBOX": "no"}
    command = Command(("serve", "-x"), env=env, user="1000:5", container=spec, rlimits=(RLimit("core", 0, -1),))

    assert parameters(command, "cpus:0.5;mem:64;pids:20") == {
        "Image": "app:1",
        "Cmd": ["serve", "-x"],
        "User": "1000:5",
        "Env": ["A=1", "X=extra", "MESOS_SANDBOX=/mnt/mesos/sandbox", "MESOS_CONTAINER_ID=a.1"],
        "Labels": {
            "mesos-actor.container": "a.1",
            "mesos-actor.framework": "f",
            "mesos-actor.agent": "key",
        },
        "OpenStdin": False,
        "Tty": False,
        "HostConfig": {
            "NetworkMode": "none",
            "Mounts": [
                {"Type": "bind", "Source": "/w/sandbox", "Target": "/mnt/mesos/sandbox", "ReadOnly": False},
                {"Type": "bind", "Source": "/srv", "Target": "/data", "ReadOnly": True},
            ],
            "ReadonlyRootfs": True,
            "ShmSize": 64 << 20,
            "RestartPolicy": {"Name": "no"},
            "CpuShares": 512,
            "Memory": 64 << 20,
            "MemorySwap": 64 << 20,
            "PidsLimit": 20,
            "Ulimits": [{"Name": "core", "Soft": 0, "Hard": -1}],
        },
    }


@pytest.mark.parametrize(("entrypoint", "told"), [(None, None), ((), [""]), (("/app", "-v"), ["/app", "-v"])])
def test_entrypoint(entrypoint: tuple[str, ...] | None, told: list[str] | None) -> None:
    body = parameters(Command(("x",), container=ContainerSpec("app:1", entrypoint=entrypoint)))

    assert body.get("Entrypoint") == told
    assert body["Cmd"] == ["x"]


def test_hostname_and_dropped_capabilities() -> None:
    spec = ContainerSpec("app:1", hostname="db", dropped_capabilities=("cap_net_raw", "SYS_ADMIN"))
    body = parameters(Command(("x",), container=spec))

    assert body["Hostname"] == "db"
    assert body["HostConfig"]["CapDrop"] == ["NET_RAW"]


def test_ports_are_published_on_the_engines_bridge() -> None:
    ports = (PortMapping(31_000, 80), PortMapping(31_001, 80), PortMapping(31_000, 53, "udp", "10.0.0.7"))
    command = Command(("x",), container=ContainerSpec("app:1", network="bridge", ports=ports), fixed_ports=(31_001,))
    body = parameters(command, "cpus:1;ports:[31000-31001]")

    assert body["HostConfig"]["NetworkMode"] == "bridge"
    assert body["ExposedPorts"] == {"80/tcp": {}, "53/udp": {}}
    assert body["HostConfig"]["PortBindings"] == {
        "80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "31000"}, {"HostIp": "", "HostPort": "31001"}],
        "53/udp": [{"HostIp": "10.0.0.7", "HostPort": "31000"}],
    }
    assert "MESOS_ACTOR_PORTS=31000:80/tcp,31001:80/tcp,31000:53/udp" in body["Env"]
    with pytest.raises(CommandError, match="'host_port' 31001 is not among the 'ports' resources"):
        parameters(command, "cpus:1;ports:[31000-31000]")


@pytest.mark.parametrize(
    ("command", "found"),
    [
        (Command((), container=ContainerSpec("app")), {}),
        (Command(("x",), container=ContainerSpec("app")), {"Cmd": ["x"]}),
        (
            Command(("a b",), True, container=ContainerSpec("app")),
            {"Entrypoint": ["/bin/sh", "-c"], "Cmd": ["a b"]},
        ),
    ],
)
def test_what_is_run(command: Command, found: dict[str, Any]) -> None:
    body = parameters(command)

    assert {key: body[key] for key in ("Entrypoint", "Cmd") if key in body} == found
    assert "Memory" not in body["HostConfig"]


def test_small_requests_are_raised_to_what_works() -> None:
    host = parameters(Command(("x",), container=ContainerSpec("app")), "cpus:0.001;mem:1")["HostConfig"]

    assert host["CpuShares"] == 2
    assert host["Memory"] == 32 << 20


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (Command(("x",)), "container.image: is empty"),
        (Command(("x",), container=ContainerSpec("app", network="x")), "container: 'network' must be one of"),
        (Command(("x",), container=ContainerSpec("app"), env={"a=b": "c"}), "env: 'a=b' cannot be set"),
    ],
)
def test_invalid_containers_are_refused(command: Command, text: str) -> None:
    with pytest.raises(CommandError, match=text):
        parameters(command)


def test_a_task_that_is_kept_off_the_hosts_network_must_name_another() -> None:
    command = Command(("x",), container=ContainerSpec("app", network="bridge"))
    launch = LaunchContainer(A, FrameworkId("f"), command, Resources(), replaces_host_network=True)
    with pytest.raises(CommandError, match="set the network 'bridge' and publish its ports"):
        create_parameters(launch, "app:1", "/w/sandbox", "key", {})


def test_volumes_are_the_operators_decision() -> None:
    for path, allowed in (("/srv", True), ("/srv/x", True), ("/srvx", False), ("/", False)):
        assert (volume_error(Volume(path, "/d"), ["/srv"]) is None) == allowed
    assert volume_error(Volume("/x", "/d"), ["/"]) is None
    assert volume_error(Volume("/x", "/d"), []) == "volume: this agent lets tasks use no directory at all, not '/x'"


@pytest.mark.parametrize(
    ("state", "exited"),
    [
        (EngineState("e", "exited"), ContainerExited(A, exit_status=0)),
        (EngineState("e", "exited", exit_code=3), ContainerExited(A, exit_status=3)),
        (EngineState("e", "exited", exit_code=128), ContainerExited(A, exit_status=128)),
        (EngineState("e", "exited", exit_code=143), ContainerExited(A, signal=15)),
        (EngineState("e", "exited", exit_code=255), ContainerExited(A, exit_status=255)),
        (EngineState("e", "exited", exit_code=-1), ContainerExited(A, text="the engine tells the exit status -1")),
        (
            EngineState("e", "exited", exit_code=137, oom=True),
            ContainerExited(A, signal=9, text="out of memory: it went past its limit", limitation="memory"),
        ),
    ],
)
def test_exit_codes_are_translated(state: EngineState, exited: ContainerExited) -> None:
    assert exited_of(A, state) == exited


def test_names_in_the_engine_are_of_one_agent_and_one_container() -> None:
    key = agent_key("/var/lib/agent")
    names = {engine_name(k, ContainerId(c)) for k in (key, agent_key("/other")) for c in ("a/b", "a-b", "x" * 500)}

    assert len(names) == 6
    assert engine_name(key, ContainerId("a/b")).startswith("mesos-actor-a-b-")
    assert max(map(len, names)) < 100


def test_a_teams_container_gains_no_privileges() -> None:
    command = Command(("true",), container=ContainerSpec("app:1"))
    launch = LaunchContainer(A, FrameworkId("f"), command, Resources(), private=True)

    assert create_parameters(launch, "app:1", "/s", "key", {})["HostConfig"]["SecurityOpt"] == ["no-new-privileges"]


def test_a_team_cannot_choose_a_user_because_the_engines_users_are_the_hosts() -> None:
    command = Command(("x",), user="999:999", container=ContainerSpec("app:1", user="root", init=True))
    of_team = LaunchContainer(A, FrameworkId("f"), command, Resources(), private=True, team_name="ads")

    body = parameters(command)
    assert body["User"] == "root"
    assert body["HostConfig"]["Init"] is True
    with pytest.raises(CommandError, match="as its Unix user"):
        create_parameters(of_team, "app:1", "/w/sandbox", "key", {})
