"""The isolators of confinement and devices, with a kernel that only remembers what was attached."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.isolation.confinement.hooks import run_hook
from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.devices import discovery as gpus
from mesos_actor.isolation.devices.discovery import Gpu, Node, allowed_nodes, discover
from mesos_actor.isolation.devices.filter import DEFAULT_RULES, FUSE_RULE, DeviceRule
from mesos_actor.isolation.devices.isolator import GPU_VARIABLE, DevicesIsolator, GpuInventory, NotEnoughGpus
from mesos_actor.isolation.devices.selection import GpuSelection
from mesos_actor.isolation.docker.spec import engine_limits
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.isolation.pipeline.isolator import Contribution, Isolation, IsolatorError, Limitation
from mesos_actor.isolation.pipeline.records import Assigned, ContainerRecords
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.protocol.environment import GPU_ORDER, VISIBLE_GPUS
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import NO_LIMITS, Command, ContainerSpec
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.devices.made_up_host import Host

# GPUs are found in a made-up /sys, and given out whole.


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_gpus_are_found_by_class_and_address(host: Host) -> None:
    host.gpu("0000:0b:00.0", 1)
    host.gpu("0000:03:00.0", 0, "0x030200")
    host.device("0000:00:02.0", "0x020000")  # a network card
    host.device("0000:00:03.0", "0x030000")  # no driver
    host.write("sys/bus/pci/devices/not-an-address/class", "0x030000")

    found = discover(str(host.root))

    assert [gpu.address for gpu in found] == ["0000:03:00.0", "0000:0b:00.0"]
    assert found[0] == Gpu(
        "0000:03:00.0",
        "0x1002",
        "0x73bf",
        (Node("/dev/dri/card0", 226, 0), Node("/dev/dri/renderD128", 226, 128)),
    )
    assert tuple(node.rule for node in found[1].devices) == (
        DeviceRule("c", 226, 1, "rw"),
        DeviceRule("c", 226, 129, "rw"),
    )
    assert found[1].devices[0] == Node(path="/dev/dri/card1", major=226, minor=1)


def test_nvidias_node_is_the_one_its_driver_names(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """A test may make no device nodes, so their numbers are told here."""
    numbers = {"/dev/nvidia3": (195, 3), "/dev/nvidiactl": (195, 255), "/dev/nvidia-uvm": (510, 0)}

    def node(_top: Path, path: str, _numbers: Path | None = None) -> Node | None:
        return Node(path, *numbers[path]) if path in numbers else None

    monkeypatch.setattr(gpus, "_node", node)
    for address, minor in (("0000:41:00.0", 3), ("0000:42:00.0", 4)):
        host.device(address, "0x030200", gpus.NVIDIA)
        host.write(f"proc/driver/nvidia/gpus/{address}/information", f"Model: \t H100\nDevice Minor: \t {minor}\n")

    assert discover(str(host.root)) == (
        Gpu(
            "0000:41:00.0",
            gpus.NVIDIA,
            "0x73bf",
            (Node("/dev/nvidia3", 195, 3),),
            (Node("/dev/nvidiactl", 195, 255), Node("/dev/nvidia-uvm", 510, 0)),
            warning="an image lacks NVIDIA's driver (libcuda.so.1, nvidia-smi), because no CDI file on this host "
            "describes the GPU; the host's operator must run: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml",
        ),
    )


def test_file_that_is_no_device_is_no_gpu(host: Host) -> None:
    host.device("0000:41:00.0", "0x030200", gpus.NVIDIA)
    host.write("proc/driver/nvidia/gpus/0000:41:00.0/information", "Device Minor: 0")
    host.write("dev/nvidia0")

    assert discover(str(host.root)) == ()


def test_host_without_pci_has_none(tmp_path: Path) -> None:
    assert discover(str(tmp_path)) == ()


def pool_of(count: int) -> GpuInventory:
    return GpuInventory(Gpu(f"0000:{n:02x}:00.0", "v", "d", (Node(f"/dev/dri/card{n}", 226, n),)) for n in range(count))


def addresses(found: tuple[Gpu, ...]) -> list[int]:
    return [gpu.nodes[0].minor for gpu in found]


def test_whole_gpus_are_allocated_and_released() -> None:
    pool = pool_of(4)

    assert addresses(pool.assign("a", 2)) == [0, 1]
    assert addresses(pool.assign("b", 1)) == [2]
    assert addresses(pool.assign("a", 2)) == [0, 1]
    assert addresses(pool.assign("a", 1)) == [0]
    assert addresses(pool.assign("a", 3)) == [0, 1, 3]
    pool.release("a")
    pool.release("a")
    assert len(pool.unassigned) == 3
    assert pool.held("a") == ()
    assert addresses(pool.held("b")) == [2]


def test_a_request_for_too_many_gpus_changes_nothing() -> None:
    pool = pool_of(3)
    pool.assign("a", 2)
    pool.assign("b", 1)

    with pytest.raises(NotEnoughGpus, match=r"2 GPUs wanted, 1 of 3 can be had$"):
        pool.assign("b", 2)
    assert addresses(pool.held("b")) == [2]
    with pytest.raises(InvalidInput, match="gpus: -1 is no number"):
        pool.assign("b", -1)


def test_recovery_keeps_what_is_still_there() -> None:
    pool = pool_of(2)
    zero, one, gone = "0000:00:00.0", "0000:01:00.0", "0000:ff:00.0"

    assert pool.recover({"a": [one, gone], "b": [one, zero]}) == {"a": (gone,), "b": (one,)}
    assert addresses(pool.held("a")) == [1]
    assert addresses(pool.held("b")) == [0]
    assert len(pool.unassigned) == 0


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 5)), max_size=20))
def test_no_gpu_has_two_owners_and_none_is_lost(steps: list[tuple[str, int]]) -> None:
    pool = pool_of(4)
    for name, count in steps:
        before = {other: pool.held(other) for other in "abc" if other != name}
        try:
            assert len(pool.assign(name, count)) == count
        except NotEnoughGpus:
            assert count - len(pool.held(name)) > len(pool.unassigned)
        held = [gpu.address for other in "abc" for gpu in pool.held(other)]
        assert len(held) == len(set(held)) == 4 - len(pool.unassigned)
        assert {other: pool.held(other) for other in before} == before


GPUS = tuple(
    Gpu(f"0000:0{n}:00.0", "0x1002", "0x73bf", (Node(f"/dev/dri/card{n}", 226, n),), (Node("/dev/kfd", 510, 0),))
    for n in range(2)
)
A, B = ContainerId("a"), ContainerId("b")


class Recorder:
    """Stands for the kernel and for the containerizer."""

    def __init__(self) -> None:
        self.attached: dict[str, Sequence[DeviceRule]] = {}
        self.logged: list[tuple[str, dict[str, Any]]] = []
        self.refuses = False

    def attach(self, directory: str, rules: Sequence[DeviceRule]) -> None:
        if self.refuses:
            raise CgroupError(f"{directory}: cannot attach a device filter: not permitted")
        self.attached[directory] = rules

    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        raise AssertionError((container_id, limitation))

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.logged.append((event, fields))


@pytest.fixture
def kernel() -> Recorder:
    return Recorder()


def made(kernel: Recorder, tmp_path: Path, gpus: Sequence[Gpu] = GPUS) -> DevicesIsolator:
    isolator = DevicesIsolator(lambda name: f"/cgroup/{name}", tmp_path / "gpus", (), lambda: gpus, kernel.attach)
    isolator.start(kernel)
    assert kernel.logged.pop()[0] == "gpus_found"
    return isolator


def launch(container_id: ContainerId, gpus: int = 0, container: ContainerSpec | None = None) -> LaunchContainer:
    resources = Resources.of(cpus=1, gpus=gpus)
    return LaunchContainer(container_id, FrameworkId("f"), Command(argv=("true",), container=container), resources)


def test_gpus_come_with_nodes_rules_and_a_name(kernel: Recorder, tmp_path: Path) -> None:
    isolator = made(kernel, tmp_path)

    assert isolator.prepare(launch(A), "/box") == Contribution()
    assert kernel.attached["/cgroup/a"] == (*DEFAULT_RULES, FUSE_RULE)
    contribution = isolator.prepare(launch(B, 2), "/box")
    assert (
        contribution.env == {GPU_VARIABLE: "0000:00:00.0,0000:01:00.0"} | dict.fromkeys(VISIBLE_GPUS, "0,1") | GPU_ORDER
    )
    assert [node[0] for node in contribution.confine["devices"]] == [
        "/dev/dri/card0",
        "/dev/kfd",
        "/dev/dri/card1",
    ]
    assert DeviceRule("c", 226, 1, "rw") in kernel.attached["/cgroup/b"]


def test_gpus_are_free_when_their_container_ends(kernel: Recorder, tmp_path: Path) -> None:
    isolator = made(kernel, tmp_path)
    given = isolator.prepare(launch(A, 2), "/box")
    isolator.ended(A)

    assert isolator.prepare(launch(B, 2), "/box") == given


def test_only_the_gpus_of_ended_containers_are_freed(kernel: Recorder, tmp_path: Path) -> None:
    before = made(kernel, tmp_path)
    before.prepare(launch(A, 1), "/box")
    before.prepare(launch(B, 1), "/box")
    after = made(kernel, tmp_path)

    assert after.recover((B,)) == [A]
    after.cleanup(A)
    after.cleanup(A)
    assert (
        after.prepare(launch(A, 1), "/box").env
        == {GPU_VARIABLE: "0000:00:00.0"} | dict.fromkeys(VISIBLE_GPUS, "0") | GPU_ORDER
    )
    with pytest.raises(IsolatorError, match=r"gpus: 2 GPUs wanted, 1 of 2 can be had$"):
        after.prepare(launch(A, 2), "/box")
    assert kernel.logged == []


def test_gpu_that_is_gone_after_a_restart_is_reported(kernel: Recorder, tmp_path: Path) -> None:
    made(kernel, tmp_path).prepare(launch(A, 2), "/box")

    made(kernel, tmp_path, GPUS[:1]).recover((A,))

    assert kernel.logged == [("gpus_lost", {"container": A, "gpus": "0000:01:00.0"})]


def test_a_count_names_the_container_whose_card_has_gone(kernel: Recorder, tmp_path: Path) -> None:
    isolator = made(kernel, tmp_path)
    isolator.prepare(launch(A, 1), "/box")
    isolator.prepare(launch(B, 1), "/box")
    assignments = ContainerRecords(tmp_path / "gpus", Assigned)

    assert GpuSelection(2, find=lambda: GPUS).count(assignments.peek()).stranded == ()
    assert GpuSelection(2, find=lambda: GPUS[1:]).count(assignments.peek()).stranded == (A,)


def test_refused_filter_fails_the_launch_and_gives_the_gpus_back(kernel: Recorder, tmp_path: Path) -> None:
    isolator = made(kernel, tmp_path)
    isolation = Isolation((RootIsolator(tmp_path / "root", confine_all=True), isolator))
    kernel.refuses = True

    with pytest.raises(IsolatorError, match="devices: /cgroup/a: cannot attach a device filter: not permitted"):
        isolation.prepare(launch(A, 2), "/box")
    kernel.refuses = False
    assert isolator.prepare(launch(B, 2), "/box").env
    assert [one.container_id for one in ContainerRecords(tmp_path / "gpus", Assigned).read()] == [B]


def test_contributions_of_both_are_one(kernel: Recorder, tmp_path: Path) -> None:
    root = RootIsolator(tmp_path / "root", confine_all=True)
    alone = root.prepare(launch(A, 1), "/box")

    merged = Isolation((root, made(kernel, tmp_path))).prepare(launch(A, 1), "/box")

    assert merged.confine.keys() == {*alone.confine, "devices"}


def test_running_container_keeps_its_gpus(kernel: Recorder, tmp_path: Path) -> None:
    isolator = made(kernel, tmp_path)
    isolator.prepare(launch(A, 1), "/box")

    isolator.update(A, launch(A, 1))
    with pytest.raises(IsolatorError, match="gpus: a running container keeps its 1, 2 are wanted now: launch another"):
        isolator.update(A, launch(A, 2))


def test_rules_without_sense_are_refused_at_the_start(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match=r"devices\[14\].access: 'x'"):
        DevicesIsolator(lambda _: "", tmp_path, (Node("/dev/odd", 1, 1, "x"),))


def test_only_cards_that_compute_are_given_and_integrated_graphics_last(host: Host) -> None:
    host.gpu("0000:00:02.0", 0, vendor=gpus.INTEL)
    host.gpu("0000:01:00.0", 1, vendor="0x1a03")  # ASPEED
    host.gpu("0000:02:00.0", 2, vendor=gpus.NVIDIA)  # with nouveau
    host.gpu("0000:03:00.0", 3)
    host.write("sys/bus/pci/devices/0000:03:00.0/device", "0x515e")
    host.gpu("0000:04:00.0", 4, "0x038000", gpus.INTEL)
    host.gpu("0000:05:00.0", 5, "0x120000")
    (host.root / "dev/kfd").symlink_to("/dev/null")

    found = discover(str(host.root))

    assert addresses(found) == [5, 4, 0]
    assert [gpu.shared for gpu in found] == [(Node("/dev/kfd", 1, 3),), (), ()]
    assert addresses(GpuInventory(found).assign("a", 1)) == [5]


IMAGE = ContainerSpec("cuda")
CDI = """---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- {name: all, containerEdits: {deviceNodes: [{path: /dev/nvidia0}, {path: /dev/nvidia1}]}}
- {name: "0", containerEdits: {deviceNodes: [{path: /dev/nvidia0}]}}
- {name: "1", containerEdits: {deviceNodes: [{path: /dev/nvidia1}]}}
- {name: GPU-5e1f, containerEdits: {deviceNodes: [{path: /dev/nvidia1}]}}
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  deviceNodes: [{path: /dev/nvidiactl}]
  hooks: [{hookName: createContainer, path: /bin/hook, args: [hook, update-ldcache]}]
  mounts: [{hostPath: /bin/sh, containerPath: /lib/libcuda.so.1, options: [ro, nosuid, nodev, rbind, rprivate]}]
"""


@pytest.fixture
def described(host: Host, kernel: Recorder) -> DevicesIsolator:
    """Two GPUs in a CDI file, of which one is known on the PCI bus."""
    host.write("etc/cdi/nvidia.yaml", CDI)
    host.device("0000:41:00.0", "0x030200", gpus.NVIDIA)
    host.write("proc/driver/nvidia/gpus/0000:41:00.0/information", "Device Minor: 0")
    (host.root / "dev").mkdir()
    for name, real in (("nvidia0", "null"), ("nvidia1", "zero"), ("nvidiactl", "full")):
        (host.root / "dev" / name).symlink_to(f"/dev/{real}")

    isolator = DevicesIsolator(str, host.root / "gpus", (), lambda: discover(str(host.root)), kernel.attach)
    isolator.start(kernel)
    return isolator


def test_an_image_gets_its_own_nodes_and_the_driver_once(described: DevicesIsolator, kernel: Recorder) -> None:
    assert kernel.logged == [("gpus_found", {"gpus": "0000:41:00.0, nvidia.com/gpu=1"})]
    single = described.prepare(launch(A, 1, IMAGE), "/box").confine
    assert [node[0] for node in single["devices"]] == ["/dev/nvidia0", "/dev/nvidiactl"]

    both = described.prepare(launch(A, 2, IMAGE), "/box")
    confine = both.confine
    assert confine["driver_mounts"] == [{"source": "/bin/sh", "target": "/lib/libcuda.so.1", "read_only": True}]
    assert [hook["args"] for hook in confine["hooks"]["programs"]] == [["hook", "update-ldcache"]]
    assert both.env["NVIDIA_VISIBLE_DEVICES"] == "void"
    assert described.prepare(launch(A, 2), "/box").confine.keys() == {"devices"}


@pytest.mark.parametrize(
    ("old", "new"), [("/bin/sh", "/gone"), ("createContainer", "poststop"), ("options:", "type: tmpfs, options:")]
)
def test_an_edit_that_cannot_be_made_fails_the_launch(
    described: DevicesIsolator, host: Host, old: str, new: str
) -> None:
    host.write("var/run/cdi/newer.yaml", CDI.replace(old, new))

    with pytest.raises(IsolatorError, match=r"newer\.yaml"):
        described.prepare(launch(A, 1, IMAGE), "/box")


@pytest.mark.parametrize("text", ["", "{", CDI + "  intelRdt: {}"])
def test_an_image_is_told_of_a_file_that_cannot_be_used(described: DevicesIsolator, host: Host, text: str) -> None:
    host.write("etc/cdi/nvidia.yaml", text)

    assert "nvidia.yaml cannot be used" in described.prepare(launch(A, 1, IMAGE), "/box").confine["warning"]


def test_a_hook_gets_the_state_and_its_failure_is_reported(tmp_path: Path) -> None:
    hook = {"path": "/bin/sh", "args": ["sh", "-c", "cat >state; echo $A; exit 3"], "env": {"A": "b"}, "timeout_s": 600}

    with pytest.raises(SpawnError, match="exits with 3: b"):
        run_hook(hook, str(tmp_path))
    assert json.loads((tmp_path / "state").read_text())["bundle"] == str(tmp_path)


def test_allowed_devices_pass_the_filter_and_enter_images(kernel: Recorder, tmp_path: Path) -> None:
    isolator = DevicesIsolator(str, tmp_path, allowed_nodes(["/dev/full"]), attach_filter=kernel.attach)
    isolator.start(kernel)

    assert isolator.prepare(launch(A), "/box") == Contribution()
    assert kernel.attached[A] == (*DEFAULT_RULES, DeviceRule("c", 1, 7, "rw"), FUSE_RULE)
    assert isolator.prepare(launch(B, 0, IMAGE), "/box").confine == {"devices": [["/dev/full", "c", 1, 7, 0o666]]}
    assert FUSE_RULE not in kernel.attached[B]
    for path in ("/dev", "/dev/missing", "/etc/passwd"):
        with pytest.raises(ConfigError, match=f"allowed_devices: {path} is neither"):
            allowed_nodes([path])


def test_docker_engine_refuses_gpus() -> None:
    with pytest.raises(CommandError, match="gpus: a container of Docker Engine gets no GPU"):
        engine_limits(Resources.of(gpus=1), NO_LIMITS)
