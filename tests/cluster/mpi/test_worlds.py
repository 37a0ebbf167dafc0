"""A member's steps and gangs form MPI worlds. The ranks are a shell script; libraries.py tries real ones."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster
from tests.patience import PATIENCE_S

RANK = ("bash", "-c", Path(__file__).with_name("rank.sh").read_text(), "rank")


@pytest.fixture(scope="module")
def two_hosts(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("mpi") / "cluster", cluster_keys)
    try:
        cluster.start_master()
        for name in ("n1", "n2"):
            ports = ",".join(f"{port}-{port}" for port in free_ports(2))
            cluster.start_agent(name, resources=f"cpus:2;mem:4096;disk:1024;ports:[{ports}]")
        cluster.ok("slurm", "install", str(cluster.directory / "bin"))
        become_member(cluster)
        yield cluster
    finally:
        cluster.close()


def srun(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(cluster.directory / "bin/srun"), "--chdir=/", *arguments]
    env = cluster.environment() | {"MESOS_ACTOR_LIBPMIX": "/missing/libpmix.so.2"}
    return subprocess.run(command, env=env, input="", capture_output=True, text=True, timeout=PATIENCE_S, check=False)


def test_the_tasks_of_a_step_on_uneven_nodes_are_one_world(two_hosts: Cluster) -> None:
    ended = srun(two_hosts, "-N2", "-n3", *RANK)

    assert ended.returncode == 0, ended.stderr
    assert sorted(ended.stdout.splitlines()) == [f"{rank}/3 3 (vector,(0,1,2),(1,1,1))" for rank in range(3)]


@pytest.mark.parametrize(
    ("nodes", "fault", "status", "reason"),
    [
        (2, "abort", 7, "rank 1 called MPI_Abort"),
        (1, "pmix", 1, "has no libpmix 4.2 or later (/missing/"),
        pytest.param(2, "absent", 5, "rank 1 ended without MPI_Init", marks=pytest.mark.thorough),
        pytest.param(1, "absent", 5, "rank 1 ended without MPI_Init", marks=pytest.mark.thorough),
        pytest.param(2, "leave", 1, "rank 1 ended without MPI_Finalize", marks=pytest.mark.thorough),
    ],
)
def test_a_rank_that_fails_ends_the_step(two_hosts: Cluster, nodes: int, fault: str, status: int, reason: str) -> None:
    ended = srun(two_hosts, f"-N{nodes}", "-n2", *RANK, fault)

    assert ended.returncode == status, ended.stderr
    assert ended.stdout == "", ended.stderr
    assert reason in ended.stderr
    assert "Traceback" not in ended.stderr


def test_a_step_without_mpi_does_not_inherit_the_world_around_it_and_mpirun_binds_nothing(two_hosts: Cluster) -> None:
    line = "echo ${PMI_FD-no} ${PMIX_NAMESPACE-no} $OMPI_MCA_hwloc_base_binding_policy"

    assert srun(two_hosts, "--mpi=pmix", "srun", "--mpi=none", "sh", "-c", line).stdout == "no no none\n"


@pytest.mark.thorough
def test_two_nodes_on_one_host_keep_their_shared_memory_apart(two_hosts: Cluster) -> None:
    directories = srun(two_hosts, "-N2", "-n4", "printenv", "OMPI_MCA_btl_vader_backing_directory").stdout.split()

    assert len(directories) == 4
    assert len(set(directories)) == 2


def test_the_ranks_of_a_gang_are_one_world(two_hosts: Cluster) -> None:
    ended = two_hosts.cli("run", "--gang", "--instances", "3", "--", *RANK)

    assert ended.status == 0, ended
    lines = sorted(line.partition("] ")[2] for line in ended.out.splitlines())
    assert lines == [f"{rank}/3 3 (vector,(0,3,1))" for rank in range(3)]
    assert "still running" not in ended.err


@pytest.mark.thorough
def test_a_rank_of_a_gang_differs_only_by_the_variables_of_pmi(two_hosts: Cluster) -> None:
    report = "grep -E 'Sig(Ign|Blk)' /proc/self/status; wc -w </proc/$$/task/$$/children; env | cut -d= -f1"

    def describe(choice: str) -> set[str]:
        options = ("--gang", "--env", "LANG=C", "--env", f"MESOS_ACTOR_MPI={choice}")
        return set(two_hosts.ok("run", *options, "--", "sh", "-c", report).splitlines())

    difference = describe("") ^ describe("none")

    assert "PMI_FD" in difference
    assert [line for line in difference if not line.startswith(("PMI", "OMPI_", "MPIR_"))] == []


@pytest.mark.thorough
@pytest.mark.parametrize(("fault", "status"), [("desert", 143), ("hurry", 0)])
def test_the_last_rank_of_a_gang_may_leave_first_only_if_it_has_finalized(
    two_hosts: Cluster, fault: str, status: int
) -> None:
    ended = two_hosts.cli("run", "--gang", "--instances", "2", "--", *RANK, fault)

    assert ended.status == status, ended


@pytest.mark.thorough
@pytest.mark.parametrize("limit", ["nofile:8", "nofile:16", "as:10000000", f"as:{64 << 20}", f"data:{32 << 20}"])
def test_a_gang_without_mpi_runs_under_low_limits(two_hosts: Cluster, limit: str) -> None:
    assert two_hosts.ok("run", "--gang", "--rlimit", limit, "--", "echo", "ran").strip() == "ran"


@pytest.mark.parametrize(
    ("options", "fails"),
    [
        ("--instances 2 --rlimit nofile:12", True),
        ("--instances 2", False),
        ("--instances 1 --rlimit nofile:12", False),
        ("--instances 2 --rlimit nofile:12 --env MESOS_ACTOR_MPI=none", False),
    ],
)
def test_mpi_is_made_to_fail_only_where_ranks_would_run_alone(two_hosts: Cluster, options: str, fails: bool) -> None:
    output = two_hosts.ok("run", "--gang", *options.split(), "--", "env")

    assert ("PMI_PORT=this-gang-has-no-MPI-world" in output) == fails
    assert ("OMPI_MCA_allocator=this-gang-has-no-MPI-world" in output) == fails


@pytest.mark.thorough
@pytest.mark.parametrize("shebang", ["#!/missing", "#!/bin/sh\r", "#! /bin/sh\t-e", ""])
def test_a_script_ends_in_a_gang_as_it_does_alone(two_hosts: Cluster, shebang: str) -> None:
    script = two_hosts.directory / "script"
    script.write_text(f'{shebang}\n[ "$PMI_RANK" = "$RANK" ] && exit 3\n')
    script.chmod(0o755)
    command = ("--uri", "script", "--", "./script")

    alone = two_hosts.cli("run", *command)

    assert alone.status in (3, 125), alone
    assert two_hosts.cli("run", "--gang", *command).status == alone.status
