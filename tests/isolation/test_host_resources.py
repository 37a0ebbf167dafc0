"""What an agent offers when nobody says: Mesos' rules, with every measured value passed in."""

import os
from pathlib import Path

import psutil
import pytest

from mesos_actor.isolation.allotment import Allotment, find_allotment
from mesos_actor.isolation.host_resources import Measured, detect, measure
from mesos_actor.protocol.resources.bundle import MIB, Resources

GB = 1_024 * MIB


def measured(
    mem_bytes: int | None = 16 * GB,
    disk_bytes: int | None = 100 * GB,
) -> Measured:
    return Measured(allotment=Allotment(8_000), mem_bytes=mem_bytes, disk_bytes=disk_bytes)


def test_a_host_keeps_one_gb_of_memory_and_five_of_disk() -> None:
    found = detect(Resources(), measured())

    assert str(found.resources) == "cpus:8;disk:97280;mem:15360;ports:[31000-32000]"
    assert found.warnings == ()


@pytest.mark.parametrize(
    ("mem_bytes", "mem_mb"),
    [(2 * GB, 1_024), (2 * GB - 1, 1_023), (GB, 512), (3 * GB + MIB // 2, 2_048), (3 * MIB, 1)],
)
def test_memory_below_two_gb_is_halved(mem_bytes: int, mem_mb: int) -> None:
    assert detect(Resources(), measured(mem_bytes=mem_bytes)).resources.scalar("mem") == mem_mb * 1_000


@pytest.mark.parametrize(("disk_bytes", "disk_mb"), [(10 * GB, 5_120), (10 * GB - MIB, 5_119), (4 * GB, 2_048)])
def test_disk_below_ten_gb_is_halved(disk_bytes: int, disk_mb: int) -> None:
    assert detect(Resources(), measured(disk_bytes=disk_bytes)).resources.scalar("disk") == disk_mb * 1_000


def test_what_is_declared_for_any_role_is_not_detected() -> None:
    declared = Resources.parse("cpus(eng):2;mem:1GB;ports:[80-80];licences:3")

    found = detect(declared, measured())

    assert str(found.resources) == "cpus(eng):2;disk:97280;licences:3;mem:1024;ports:[80-80]"


def test_what_is_declared_absent_is_not_detected() -> None:
    found = detect(Resources.of(cpus=1), measured(), without=["ports", "disk"])

    assert str(found.resources) == "cpus:1;mem:15360"


def test_what_cannot_be_measured_has_a_default_and_a_warning() -> None:
    found = detect(Resources(), measured(None, None))

    assert str(found.resources) == "cpus:8;disk:10240;mem:1024;ports:[31000-32000]"
    assert [warning.partition(":")[0] for warning in found.warnings] == ["mem", "disk"]
    assert "declare mem in --resources" in found.warnings[0]


def test_this_host_can_be_measured_even_before_the_work_directory_exists(tmp_path: Path) -> None:
    found = measure(tmp_path / "not" / "there" / "yet")

    assert found.allotment.millicpus > 0
    assert found.mem_bytes == psutil.virtual_memory().total
    assert found.disk_bytes == psutil.disk_usage(str(tmp_path)).total
    assert detect(Resources(), found).resources.error() is None


def test_a_host_that_cannot_be_measured_raises_nothing(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def refuse(*_: object, **_options: object) -> None:
        raise OSError("no /proc here")

    monkeypatch.setattr(Path, "read_text", refuse)
    monkeypatch.setattr(os, "statvfs", refuse)

    found = measure(tmp_path)

    assert found.mem_bytes is None
    assert found.disk_bytes is None
    assert detect(Resources(), found).resources.mem_bytes() == GB


@pytest.mark.parametrize(
    ("environ", "files", "expected"),
    [
        ({}, {"job/cpu.max": "max 100000", "job/memory.max": "max"}, (4_000, 0)),
        ({"SLURM_CPUS_ON_NODE": "2", "SLURM_MEM_PER_CPU": "100"}, {}, (2_000, 200 << 20)),
        ({"SLURM_CPUS_ON_NODE": "9", "SLURM_MEM_PER_NODE": "0"}, {}, (4_000, 0)),
        ({"SLURM_MEM_PER_NODE": "500"}, {"job/memory.max": "7", "job/step/memory.max": "9"}, (4_000, 7)),
        ({}, {"job/memory.high": "7", "job/memory.max": "9", "job/cpuset.cpus.effective": "0-1,3"}, (3_000, 7)),
        ({}, {"cpu.max": "150000 100000"}, (1_500, 0)),
        ({}, {"cpu,cpuacct/job/cpu.cfs_quota_us": "50", "cpu,cpuacct/job/cpu.cfs_period_us": "100"}, (500, 0)),
        ({}, {"memory/job/memory.limit_in_bytes": "7"}, (4_000, 7)),
    ],
)
def test_an_allotment_is_the_least_of_affinity_cgroups_and_slurm(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    environ: dict[str, str],
    files: dict[str, str],
    expected: tuple[int, int],
) -> None:
    monkeypatch.setattr("os.sched_getaffinity", lambda _: {0, 1, 2, 3})
    texts = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    texts["proc/self/cgroup"] = "2:memory:/job\n1:cpu,cpuacct:/job\n0::/job/step"
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")

    assert find_allotment(environ, tmp_path) == expected


@pytest.mark.parametrize(("tasks_cgroup", "offered"), [("", (500, 896)), ("slice/tasks", (750, 384))])
def test_an_agent_offers_the_limits_of_the_cgroup_in_which_its_tasks_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tasks_cgroup: str, offered: tuple[int, int]
) -> None:
    for name, quota_us, mem_bytes in (("agent", 50, GB), ("slice", 75, GB // 2)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "cpu.max").write_text(f"{quota_us} 100")
        (tmp_path / name / "memory.max").write_text(str(mem_bytes))
    monkeypatch.setattr("mesos_actor.isolation.allotment._cgroups", lambda _: [tmp_path / "agent"])

    found = detect(Resources(), measure(tmp_path, tasks_cgroup and str(tmp_path / tasks_cgroup))).resources

    assert (found.millicpus(), found.scalar("mem") // 1_000) == offered
