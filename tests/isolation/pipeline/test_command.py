"""Limits of a command's processes: what the launcher is handed, and what an agent without privileges refuses."""

import resource
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.disk.homes import Homes
from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.pipeline.command import (
    CommandError,
    check_personal_account,
    limits_of,
    may_raise,
    secret_variables,
)
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES
from mesos_actor.isolation.pipeline.isolator import Contribution, Isolation, IsolatorError
from mesos_actor.isolation.pipeline.preparation import Preparation, Sandbox
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerFailed, LaunchContainer
from mesos_actor.protocol.messages.values import UNLIMITED, Command, RLimit, SecretUse
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import launch
from tests.isolation.container_ids import own_id
from tests.saved_text import SAVED_FORMS

type RealBench = Any

A = own_id("a")


def own(number: int) -> tuple[int, int]:
    return (10, resource.RLIM_INFINITY) if number == resource.RLIMIT_CORE else (10, 100)


def test_rlimits_within_the_agents_own_need_no_privilege() -> None:
    rlimits = (RLimit("nofile", 1, 100), RLimit("core", UNLIMITED, UNLIMITED), RLimit("nproc", 0, 0))

    assert limits_of(rlimits, own, privileged=False) == {"nofile": (1, 100), "core": (-1, -1), "nproc": (0, 0)}
    assert limits_of((), own, privileged=False) == {}


@pytest.mark.parametrize(("hard", "shown"), [(101, "101"), (UNLIMITED, "unlimited")])
def test_raising_needs_a_privilege(hard: int, shown: str) -> None:
    limit = RLimit("nofile", 5, hard)

    with pytest.raises(
        CommandError,
        match=f"rlimits: 'nofile' has a hard limit of {shown}, above this agent's own of 100, and it is not",
    ):
        limits_of((limit,), own, privileged=False)
    assert limits_of((limit,), own, privileged=True) == {"nofile": (5, hard)}


def test_impossible_rlimits_are_refused() -> None:
    with pytest.raises(CommandError, match="rlimits: there is no resource limit 'wisdom'"):
        limits_of((RLimit("wisdom", 1, 1),))


@pytest.mark.parametrize(
    ("content", "found"),
    [("Name:\tx\nCapEff:\t0000000001000000\n", True), ("CapEff:\t00000000feffffff\n", False), ("", False)],
)
def test_privilege_is_a_capability(tmp_path: Path, content: str, found: bool) -> None:
    (tmp_path / "status").write_text(content)

    assert may_raise(str(tmp_path / "status")) is found
    assert may_raise(str(tmp_path / "none")) is False


def program(added: Contribution, *rlimits: RLimit) -> Program:
    launch = LaunchContainer(A, FrameworkId("f"), Command(("true",), rlimits=rlimits), Resources())
    return Preparation(
        Path("/w"), Isolation(), None, DEFAULT_SOURCES, Homes(Path("/w"), ContainerSettings(), tuple)
    ).program(launch, Sandbox("/s", None), added)


def test_rlimits_are_passed_to_the_launcher() -> None:
    """In a confined child they are set last: what makes its namespaces must not run into them."""
    core = RLimit("core", 0, 0)
    plain = program(Contribution(), core)
    confined = program(Contribution(confine={"root": "/r"}), core)

    assert plain.limits == {"core": (0, 0)}
    assert plain.confine == {}
    assert confined.confine == {"root": "/r", "rlimits": {"core": (0, 0)}}
    assert confined.limits == {}
    assert program(Contribution()).sets_only({"argv", "env", "cwd", "output_capacity_bytes"})
    with pytest.raises(IsolatorError, match="rlimits: there is no resource limit 'x'"):
        program(Contribution(), RLimit("x", 0, 0))


@pytest.mark.cluster
def test_command_sees_its_limits(real: RealBench) -> None:
    command = Command(
        ("ulimit -n; ulimit -Hn; ulimit -c",), shell=True, rlimits=(RLimit("nofile", 64, 65), RLimit("core", 0, 0))
    )
    real.send(LaunchContainer(A, FrameworkId("c1-0001"), command, Resources()))

    assert real.expect(ContainerExited, A).exit_status == 0
    assert (real.sandbox(A) / "stdout").read_text().split() == ["64", "65", "0"]


@pytest.mark.cluster
@pytest.mark.parametrize("umask", [0, 0o077])
def test_command_has_its_umask_and_its_output_stays_readable(real: RealBench, umask: int) -> None:
    real.send(LaunchContainer(A, FrameworkId("c1-0001"), Command(("umask",), shell=True, umask=umask), Resources()))

    assert real.expect(ContainerExited, A).exit_status == 0
    stdout = real.sandbox(A) / "stdout"
    assert int(stdout.read_text(), 8) == umask
    assert stdout.stat().st_mode & 0o777 == 0o644


@pytest.mark.cluster
def test_launch_with_limits_that_cannot_be_had_fails_with_the_reason(real: RealBench) -> None:
    """Whoever refuses it: the agent that may not raise it, or the kernel, which has a bound of its own."""
    command = Command(("true",), rlimits=(RLimit("nofile", 1, 1 << 62),))
    real.send(LaunchContainer(A, FrameworkId("c1-0001"), command, Resources()))

    failed = real.expect(ContainerFailed, A)
    assert failed.reason == "spawn"
    assert "nofile" in failed.text


@pytest.mark.parametrize(
    ("user_id", "is_personal"),
    [(999, False), (1_000, True), (60_100, True), (61_184, False), (64_045, False), (65_534, False), (70_000, True)],
)
def test_own_accounts_exclude_the_ids_of_services(
    user_id: int, is_personal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner = Owner("ceph", user_id, user_id, (), "/")
    monkeypatch.setattr("mesos_actor.isolation.pipeline.command.last_account", lambda _: owner)
    launch = LaunchContainer(
        A, FrameworkId("f"), Command(("id",), user="ceph"), Resources(), needs_personal_account=True
    )

    with nullcontext() if is_personal else pytest.raises(CommandError, match="system account"):
        check_personal_account(launch)


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_a_secret_variable_is_the_password_however_its_file_was_saved(form: str) -> None:
    command = Command(("true",), secret_uses=(SecretUse("db", "PASSWORD"),))
    secret = SecretValue("db", SAVED_FORMS[form](" swordfish é \n"))

    assert secret_variables(replace(launch("c", command), secrets=(secret,))) == {"PASSWORD": " swordfish é "}


@pytest.mark.parametrize(("data", "value"), [(b"word\r\n\r\n", "word"), (b"a\nb\n\n", "a\nb\n")])
def test_only_a_secret_of_one_line_loses_its_empty_lines(data: bytes, value: str) -> None:
    command = Command(("true",), secret_uses=(SecretUse("db", "A"),))

    assert secret_variables(replace(launch("c", command), secrets=(SecretValue("db", data),))) == {"A": value}
