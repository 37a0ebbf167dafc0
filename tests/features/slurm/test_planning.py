"""From options and hosts to a job's shape and constraints."""

import pytest

from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.features.slurm.planning import batch_of
from mesos_actor.features.slurm.scheduler import SlurmJob
from mesos_actor.protocol.errors import InvalidInput
from tests.features.slurm.jobs import host, planned

HOSTS = [
    host("plain"),
    host("both", partition="main,long", features="ib,avx512"),
    host("long", partition="long", features="ib"),
    host("a100", 8, 4_096, 2, partition="gpu", gpu="a100"),
]


@pytest.mark.parametrize(
    ("line", "layout", "cpus", "mem_mib", "fits"),
    [
        ("", [1], 1, 256, True),
        ("-c 2 --mem-per-cpu 100", [1], 2, 200, True),
        ("-n 4", [4], 4, 1_024, True),
        ("-n 5", [3, 2], 3, 768, True),
        ("-n 4 -c 2 --mem 10", [2, 2], 4, 10, True),
        ("-N 2", [1, 1], 1, 256, True),
        ("-N 2 -n 1", [1], 1, 256, True),
        ("-N 1-2 -n 6", [3, 3], 3, 768, True),
        ("-n 4 --ntasks-per-node 2", [2, 2], 2, 512, True),
        ("-w n[1-2]", [1, 1], 1, 256, True),
        ("-N 3", [1, 1, 1], 1, 256, False),
        ("-c 9", [1], 9, 9_216, False),
    ],
)
def test_a_job_gets_the_fewest_nodes_that_hold_it(
    line: str, layout: list[int], cpus: int, mem_mib: int, fits: bool
) -> None:
    request, _, does_fit = planned(line)

    assert layout == request.layout
    assert cpus == request.cpus
    assert mem_mib == request.mem_mib
    assert fits == does_fit


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("", "plain both"),
        ("-p long", "both long"),
        ("-p main,gpu", "plain both a100"),
        ("-p long -C ib&avx512", "both"),
        ("-p long -x both", "long"),
        ("-p main,gpu --gres gpu:a100:2", "a100"),
    ],
)
def test_partitions_features_and_types_are_attributes(line: str, names: str) -> None:
    constraints = list(map(parse_constraint, planned(line, HOSTS).group["constraints"]))
    sites = ({**one.attributes, "hostname": one.name} for one in HOSTS)

    assert names.split() == [site["hostname"] for site in sites if all(one.holds_at(site) for one in constraints)]


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("-p short", "invalid partition specified: short; the partitions are main, gpu, long"),
        ("--partition=", "invalid partition"),
        ("-C fast", "Invalid feature"),
        ("-w other", "Invalid node name"),
        ("--mem 2G", "Memory specification can not be satisfied"),
        ("--gpus 1", "no host has more than 0 GPUs"),
        ("--gres license:1", "no host has the resource 'license'"),
        ("--exclusive=user", "not supported"),
        ("-N2 -n4 -m cyclic", "not supported"),
        ("-n 0", "Invalid numeric value"),
        ("-a 1-200000", "at most 100000 tasks"),
    ],
)
def test_unavailable_resources_are_refused(line: str, told: str) -> None:
    with pytest.raises(InvalidInput, match=told):
        planned(line, HOSTS)


@pytest.mark.parametrize(("signal", "before_s"), [("USR1", 60), ("B:USR1@0", 1), ("USR1@119", 119), ("USR1@120", 90)])
def test_a_warning_always_falls_within_the_time_limit(signal: str, before_s: int) -> None:
    request, group, _ = planned(f"-t 2 --signal {signal}")

    assert before_s == group["warn_before"]
    assert (10, signal.startswith("B:")) == request.warning


def test_a_name_is_never_taken_for_a_variable_of_job_files() -> None:
    request, group, _ = planned("-J {{host.ip}}/x")
    job = SlurmJob(batch_of(request, group, "*", ()))

    assert job.request.name == "{{host.ip}}/x"
    assert job.spec.task[0].to_command().expands is False


@pytest.mark.parametrize("kind", ["a100", "2080ti", "1g.10gb", "48gb", "3090", "A100-SXM4_80GB", "1g.5gb+me"])
@pytest.mark.parametrize("option", ["--gres=gpu:", "--gpus=", "--gpus-per-node=", "--gpus-per-task="])
def test_a_gpu_may_have_any_type(option: str, kind: str) -> None:
    line = f"{option}{kind}:2"

    assert planned(line, [host("n1", gpus=2, gpu=kind)]).request.gpus == 2
    with pytest.raises(InvalidInput, match="configuration is not available"):
        planned(line, [host("n1", gpus=2, gpu="other")])


def test_generic_resources_and_temporary_disk_are_reserved() -> None:
    hosts = [host("n1", gpus=1, fpga="u250")._replace(disk_mib=2_048, gres={"fpga": 2, "scratch": 4_096})]
    group = planned("--gres=gpu,fpga:u250:2,scratch:1K --tmp=2G", hosts).group

    assert group["gpus"] == 1
    assert group["disk"] == 2_048
    assert group["custom_resources"] == {"fpga": 2, "scratch": 1_024}
    for line in ("--gres=fpga:3", "--gres=fpga:u50:1", "--gres=fpga,fpga", "--gres=gpu:0.5", "--tmp=3G"):
        with pytest.raises(InvalidInput):
            planned(line, hosts)


@pytest.mark.parametrize(
    ("line", "layout", "gpus"),
    [("-n 4", [4], 2), ("-G 1", [2], 1), ("-G 4", [4, 4], 2), ("-N 2 --gres gpu:1", [2, 2], 1)],
)
def test_tasks_per_gpu_give_the_tasks_or_the_gpus(line: str, layout: list[int], gpus: int) -> None:
    request = planned(f"--ntasks-per-gpu 2 {line}", [host("n1", gpus=2), host("n2", gpus=2)]).request

    assert request.layout == layout
    assert request.gpus == gpus
